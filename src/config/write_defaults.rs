//! *Write defaults* are the directives that decide what a write stores, such as the size of a new Bloom filter.
//!
//! Cairn puts their values into its effects. Redis replicates such a write as the client has sent it. So a replica
//! needs the values of the primary to store the same data.

use std::path::PathBuf;

use super::directive::{Directive, ParseState, WRITE_DEFAULT};
use super::live::assign_value;
use super::table::{Config, DIRECTIVES};

/// Pairs of name and value.
pub type Words = Vec<Vec<u8>>;

pub fn directives() -> impl Iterator<Item = &'static Directive> {
    DIRECTIVES.iter().filter(|directive| directive.has_flag(WRITE_DEFAULT))
}

/// Returns all write defaults.
pub fn words(config: &Config) -> Words {
    words_of(directives(), config)
}

/// Returns the write defaults that differ from those of the default configuration.
pub fn changed_words(config: &Config) -> Words {
    let default = Config::default();
    words_of(directives().filter(|directive| directive.differs(config, &default)), config)
}

fn words_of(directives: impl Iterator<Item = &'static Directive>, config: &Config) -> Words {
    directives.flat_map(|directive| [directive.name.into(), directive.value(config)]).collect()
}

/// Returns a copy of `own` with the values from `words`, which has pairs of name and value. Skips other directives and
/// invalid values.
pub fn replace(own: &Config, words: &[Vec<u8>]) -> Config {
    let mut state = ParseState { from_file: false, has_save_line: false, base_directory: PathBuf::new() };
    let mut config = own.clone();
    for [name, value] in words.as_chunks().0 {
        let Some(directive) = directives().find(|directive| directive.name.as_bytes() == name) else { continue };
        if is_rounded(value, &directive.value_text(own)) {
            continue;
        }
        let mut changed = config.clone();
        match assign_value(directive, &mut changed, value, &mut state) {
            Ok(()) => config = changed,
            Err(reason) => tracing::warn!("The {} of the primary cannot be used: {reason}", directive.name),
        }
    }
    config
}

/// Returns true if `shown` is `own` rounded to six decimals, as Redis shows it. Then `own` is probably the exact value.
fn is_rounded(shown: &[u8], own: &str) -> bool {
    own.parse::<f64>().is_ok_and(|own| format!("{own:.6}").as_bytes() == shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_write_defaults_are_replaced() {
        let words = "bf-initial-size 7 port 1 cf-bucket-size 0 ts-duplicate-policy sum bf-error-rate";
        let config = replace(&Config::default(), &words.split(' ').map(Vec::from).collect::<Vec<_>>());
        let changed = DIRECTIVES.iter().filter(|directive| directive.differs(&config, &Config::default()));
        let changed: Vec<_> = changed.map(|directive| (directive.name, directive.value_text(&config))).collect();
        assert_eq!(changed, [("bf-initial-size", "7".into()), ("ts-duplicate-policy", "sum".into())]);
    }

    #[test]
    fn a_rounded_value_does_not_replace_the_exact_one() {
        let own = Config { ts_ignore_max_val_diff: "1.9999999".into(), ..Config::default() };
        for (shown, expected) in [("2.000000", "1.9999999"), ("2.500000", "2.500000")] {
            let config = replace(&own, &["ts-ignore-max-val-diff".into(), shown.into()]);
            assert_eq!(config.ts_ignore_max_val_diff, expected);
        }
    }
}
