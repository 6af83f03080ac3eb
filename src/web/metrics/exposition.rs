//! The text format of Prometheus. Samples can be added in any order.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
    Summary,
}

/// The lines of each metric, by its name.
#[derive(Default)]
pub(super) struct Exposition(BTreeMap<String, String>);

impl Exposition {
    /// Adds a counter if the name ends with `_total`, and otherwise a gauge.
    pub fn add(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let is_counter = name.ends_with("_total");
        self.add_part(if is_counter { Kind::Counter } else { Kind::Gauge }, name, "", labels, value);
    }

    /// `suffix` names the part of a histogram or summary, such as `_sum`.
    pub fn add_part(&mut self, kind: Kind, name: &str, suffix: &str, labels: &[(&str, &str)], value: impl Display) {
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
            Kind::Summary => "summary",
        };
        let text = self.0.entry(name.into()).or_insert_with(|| format!("# TYPE {name} {kind}\n"));
        text.extend([name, suffix]);
        for (at, (label, value)) in labels.iter().enumerate() {
            text.extend([if at == 0 { "{" } else { "," }, label, "=\""]);
            for character in value.chars() {
                match character {
                    '\\' | '"' => text.extend(['\\', character]),
                    '\n' => text.push_str("\\n"),
                    _ => text.push(character),
                }
            }
            text.push('"');
        }
        let _ = writeln!(text, "{} {value}", if labels.is_empty() { "" } else { "}" });
    }

    pub fn finish(self) -> String {
        self.0.into_values().collect()
    }
}
