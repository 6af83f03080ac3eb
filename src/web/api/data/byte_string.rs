//! Converts between bytes and the byte strings of the page, in which each character stands for one byte.

use serde_json::Value;

pub(super) fn to_json(bytes: &[u8]) -> Value {
    bytes.iter().copied().map(char::from).collect::<String>().into()
}

/// Returns `None` if the value is no text, or has a character above 255.
pub(super) fn from_json(value: &Value) -> Option<Vec<u8>> {
    value.as_str()?.chars().map(|character| u8::try_from(character).ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_byte_is_read_back_and_other_characters_are_refused() {
        let bytes: Vec<u8> = (0..=u8::MAX).collect();
        assert_eq!(from_json(&to_json(&bytes)), Some(bytes));
        assert_eq!((from_json(&"€".into()), from_json(&1.into())), (None, None));
    }
}
