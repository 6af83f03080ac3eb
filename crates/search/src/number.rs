//! Numbers in hash fields, queries and arguments.

/// Parses a decimal number, a hexadecimal integer or infinity. Returns `None` for NaN and on overflow.
pub fn parse_number(text: &[u8]) -> Option<f64> {
    let text = str::from_utf8(text).ok()?;
    let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
    if let Some(digits) =
        unsigned.strip_prefix("0x").or(unsigned.strip_prefix("0X")).filter(|rest| !rest.starts_with('+'))
    {
        let size = u64::from_str_radix(digits, 16).ok()? as f64;
        return Some(if text.starts_with('-') { -size } else { size });
    }
    text.parse().ok().filter(|number: &f64| number.is_finite() || unsigned.starts_with(['i', 'I']))
}

pub fn parse_count(text: &[u8]) -> Option<usize> {
    str::from_utf8(text).ok()?.parse().ok()
}
