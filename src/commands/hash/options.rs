//! Parses the arguments of HEXPIRE, HGETEX and HSETEX: a list of fields, and options before or after it.

use crate::commands::arguments::{ArgumentReader, parse_integer};
use crate::resp::ReplyError;

/// How a command writes its list: `FIELDS count item ...`.
pub(super) struct FieldList {
    /// 2 if each field has a value, otherwise 1.
    pub arguments_per_field: usize,
    pub invalid_count: &'static str,
}

impl FieldList {
    /// Returns the list. Calls `parse_option` with each other word, and with a reader for the arguments after that word.
    /// `parse_option` returns false for an unknown option. `check_rest` checks the number of arguments after FIELDS.
    pub fn parse<'a>(
        &self,
        mut rest: &'a [&'a [u8]],
        check_rest: impl Fn(usize) -> Result<(), ReplyError>,
        mut parse_option: impl FnMut(&[u8], &mut ArgumentReader<'a>) -> Result<bool, ReplyError>,
    ) -> Result<&'a [&'a [u8]], ReplyError> {
        let mut list = None;
        while let [word, more @ ..] = rest {
            if !word.eq_ignore_ascii_case(b"FIELDS") {
                let mut reader = ArgumentReader::from(more, 0);
                if !parse_option(word, &mut reader)? {
                    return Err(ReplyError::with_quoted_bytes("ERR unknown argument: ", word, ""));
                }
                rest = reader.remaining();
                continue;
            }
            if list.is_some() {
                return Err(ReplyError::new("ERR FIELDS keyword specified multiple times"));
            }
            check_rest(more.len())?;
            let (count, items) = more.split_first().ok_or(ReplyError::Syntax)?;
            let count = parse_integer(count).ok().filter(|count| (1..=i64::from(i32::MAX)).contains(count));
            let length = count.ok_or(ReplyError::new(self.invalid_count))? as usize * self.arguments_per_field;
            let (items, after) =
                items.split_at_checked(length).ok_or(ReplyError::new("ERR wrong number of arguments"))?;
            (list, rest) = (Some(items), after);
        }
        list.ok_or(ReplyError::new("ERR missing FIELDS argument"))
    }
}
