//! Numbers with their nouns, for the messages of the tool.

use std::fmt::Display;

/// Returns a text such as "1 key" or "2 keys".
pub(super) fn counted(count: impl Display, singular: &str, plural: &str) -> String {
    let count = count.to_string();
    format!("{count} {}", if count == "1" { singular } else { plural })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_one_has_the_singular() {
        assert_eq!([0, 1, 21].map(|count| counted(count, "key", "keys")), ["0 keys", "1 key", "21 keys"]);
    }
}
