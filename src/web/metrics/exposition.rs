//! The text format of Prometheus. Samples can be added in any order.
//!
//! No series occurs twice, because Prometheus would drop samples. If the labels of a sample are taken, for example by
//! another replica with the same address, the sample also gets the label `occurrence`, which counts from 2.

use std::collections::BTreeMap;
use std::fmt::{Display, Write};

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Counter,
    Gauge,
    Histogram,
    Summary,
}

#[derive(Default)]
pub(super) struct Exposition {
    /// The lines of each metric, by its name.
    lines: BTreeMap<String, String>,
    /// Number of samples that were added with each name and labels.
    occurrences: BTreeMap<String, u32>,
}

impl Exposition {
    /// Adds a counter if the name ends with `_total`, and otherwise a gauge.
    pub fn add(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let is_counter = name.ends_with("_total") && !name.starts_with("redis_memory_");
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
        let mut series = series_text(name, suffix, labels);
        let count = self.occurrences.entry(series.clone()).or_default();
        *count += 1;
        if *count > 1 {
            series = series_text(name, suffix, &[labels, &[("occurrence", &count.to_string())]].concat());
        }
        let text = self.lines.entry(name.into()).or_insert_with(|| format!("# TYPE {name} {kind}\n"));
        let _ = writeln!(text, "{series} {value}");
    }

    pub fn finish(self) -> String {
        self.lines.into_values().collect()
    }
}

fn series_text(name: &str, suffix: &str, labels: &[(&str, &str)]) -> String {
    let mut text = [name, suffix].concat();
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
    text + if labels.is_empty() { "" } else { "}" }
}
