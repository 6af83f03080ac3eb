//! The value of `cluster-slot-stats-enabled`: the metrics that CLUSTER SLOT-STATS shows.

use super::directive::{Directive, ParseState};
use super::value::{DirectiveValue, invalid_word_error};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SlotMetrics {
    pub cpu: bool,
    pub net: bool,
    pub mem: bool,
}

impl SlotMetrics {
    pub const NAMES: &'static [&'static str] = &["no", "yes", "cpu", "net", "mem"];
    const ALL: SlotMetrics = SlotMetrics { cpu: true, net: true, mem: true };

    /// Returns true if each request must be counted for its slot.
    #[inline]
    pub fn counts_requests(self) -> bool {
        self.cpu | self.net
    }
}

impl DirectiveValue for SlotMetrics {
    fn assign(&mut self, _directive: &Directive, arguments: &[&str], _state: &mut ParseState) -> Result<(), String> {
        if arguments.is_empty() {
            return Err(invalid_word_error(Self::NAMES));
        }
        let mut metrics = SlotMetrics::default();
        for argument in arguments {
            match argument.to_ascii_lowercase().as_str() {
                "no" => {}
                "yes" => metrics = SlotMetrics::ALL,
                "cpu" => metrics.cpu = true,
                "net" => metrics.net = true,
                "mem" => metrics.mem = true,
                _ => return Err(invalid_word_error(Self::NAMES)),
            }
        }
        *self = metrics;
        Ok(())
    }

    fn to_text(&self, _directive: &Directive) -> String {
        let named = [(self.cpu, "cpu"), (self.net, "net"), (self.mem, "mem")];
        let set: Vec<&str> = named.iter().filter(|(is_set, _)| *is_set).map(|(_, name)| *name).collect();
        match set.len() {
            0 => "no".to_owned(),
            3 => "yes".to_owned(),
            _ => set.join(" "),
        }
    }
}
