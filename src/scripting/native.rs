//! Arguments and errors of natives, the functions in Rust that scripts call.
//!
//! The first result of a native is its error, or nil on success. A Lua wrapper in `sandbox.lua` raises the error. Error
//! messages are the same as in Lua's own libraries.

use mlua::{Function, IntoLua, Lua, MultiValue, Table, Value};

/// The error of a native.
pub enum NativeError {
    /// A message. The sandbox adds the position in the script.
    Lua(String),
    /// A message that is raised as the table `{err = message}`, like the errors of redis.call.
    Redis(String),
}

impl From<String> for NativeError {
    fn from(text: String) -> NativeError {
        NativeError::Lua(text)
    }
}

impl From<&str> for NativeError {
    fn from(text: &str) -> NativeError {
        NativeError::Lua(text.to_owned())
    }
}

/// For errors of mlua itself.
impl From<mlua::Error> for NativeError {
    fn from(error: mlua::Error) -> NativeError {
        NativeError::Lua(error.to_string())
    }
}

pub type NativeResult = Result<MultiValue, NativeError>;

/// Wraps `run` as a Lua function. The Lua function returns the error, or nil followed by the results.
pub fn create_native(
    lua: &Lua,
    run: impl Fn(&Lua, &NativeArgs<'_>) -> NativeResult + 'static,
) -> mlua::Result<Function> {
    lua.create_function(move |lua, values: MultiValue| {
        let values: Vec<Value> = values.into_iter().collect();
        match run(lua, &NativeArgs(&values)) {
            Ok(mut results) => {
                results.push_front(Value::Nil);
                Ok(results)
            }
            Err(NativeError::Lua(text)) => Ok(MultiValue::from_iter([lua.create_string(text)?.into_lua(lua)?])),
            Err(NativeError::Redis(text)) => {
                Ok(MultiValue::from_iter([Value::Table(error_table(lua, text.as_bytes())?)]))
            }
        }
    })
}

/// Creates the table `{err = text}`, the error format of redis.call and redis.pcall. The table does not mark the error
/// as counted in the error statistics.
pub fn error_table(lua: &Lua, text: &[u8]) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    table.raw_set("err", lua.create_string(text)?)?;
    Ok(table)
}

pub fn single_value(lua: &Lua, value: impl IntoLua) -> NativeResult {
    Ok(MultiValue::from_iter([value.into_lua(lua)?]))
}

pub fn no_values() -> NativeResult {
    Ok(MultiValue::new())
}

/// The arguments of a native. Indexes start at 0, but error messages count from 1.
pub struct NativeArgs<'a>(pub &'a [Value]);

fn type_name_of(value: Option<&Value>) -> &'static str {
    match value {
        None => "no value",
        Some(Value::LightUserData(_)) => "userdata",
        Some(value) => value.type_name(),
    }
}

impl NativeArgs<'_> {
    pub fn len(&self) -> usize {
        self.0.len()
    }

    pub fn get(&self, index: usize) -> Option<&Value> {
        self.0.get(index)
    }

    /// Returns the total length of the arguments that are strings. If a script passes the same string many times, it
    /// counts each time.
    pub fn string_bytes(&self) -> usize {
        self.0.iter().filter_map(Value::as_string).map(|text| text.as_bytes().len()).sum()
    }

    pub fn type_error(&self, function: &str, index: usize, expected: &str) -> NativeError {
        let got = type_name_of(self.get(index));
        bad_argument(function, index, &format!("{expected} expected, got {got}"))
    }

    /// Returns an argument that is a number or the text of one.
    pub fn number(&self, function: &str, index: usize) -> Result<f64, NativeError> {
        self.get(index).and_then(as_number).ok_or_else(|| self.type_error(function, index, "number"))
    }

    pub fn integer(&self, function: &str, index: usize) -> Result<i64, NativeError> {
        self.number(function, index).map(|number| number as i64)
    }

    /// Returns an argument that is a string, or a number converted to one.
    pub fn bytes(&self, function: &str, index: usize) -> Result<Vec<u8>, NativeError> {
        self.get(index).and_then(as_bytes).ok_or_else(|| self.type_error(function, index, "string"))
    }
}

pub fn bad_argument(function: &str, index: usize, reason: &str) -> NativeError {
    NativeError::Lua(format!("bad argument #{} to '{function}' ({reason})", index + 1))
}

/// Converts a number, or the text of a number.
pub fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::String(text) => parse_number(&text.as_bytes()),
        _ => strict_number(value),
    }
}

/// Converts a number. Returns `None` for texts.
pub fn strict_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        _ => None,
    }
}

/// Parses a decimal or hexadecimal number like Lua. White space around it is allowed.
fn parse_number(text: &[u8]) -> Option<f64> {
    let text = std::str::from_utf8(text).ok()?.trim();
    let (sign, digits) = match text.strip_prefix('-') {
        Some(rest) => (-1.0, rest),
        None => (1.0, text.strip_prefix('+').unwrap_or(text)),
    };
    if let Some(hex) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        return u64::from_str_radix(hex, 16).ok().map(|number| sign * number as f64);
    }
    digits.starts_with(|first: char| first.is_ascii_digit() || first == '.').then(|| text.parse().ok()).flatten()
}

pub fn as_bytes(value: &Value) -> Option<Vec<u8>> {
    match value {
        Value::String(text) => Some(text.as_bytes().to_vec()),
        Value::Integer(_) | Value::Number(_) => Some(format_number(as_number(value)?, 14).into_bytes()),
        _ => None,
    }
}

/// Formats a number with up to `precision` significant digits, like `%.*g` in C.
pub fn format_number(number: f64, precision: usize) -> String {
    if number.is_nan() {
        return if number.is_sign_negative() { "-nan".into() } else { "nan".into() };
    }
    if number.is_infinite() {
        return if number < 0.0 { "-inf".into() } else { "inf".into() };
    }
    if number == number.trunc()
        && number.abs() < 1e15
        && (precision >= 15 || number.abs() < 10f64.powi(precision as i32))
    {
        return if number == 0.0 && number.is_sign_negative() { "-0".into() } else { format!("{}", number as i64) };
    }
    let precision = precision.max(1);
    let scientific = format!("{:.*e}", precision - 1, number);
    let (mantissa, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
    let exponent: i32 = exponent.parse().unwrap_or(0);
    let without_zeros = |text: &str| match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text.to_owned(),
    };
    if exponent < -4 || exponent >= precision as i32 {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{}e{sign}{:02}", without_zeros(mantissa), exponent.abs());
    }
    without_zeros(&format!("{:.*}", (precision as i32 - 1 - exponent).max(0) as usize, number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_formatted_as_in_c() {
        for (number, precision, text) in [
            (0.0, 14, "0"),
            (-0.0, 14, "-0"),
            (1.0, 14, "1"),
            (-17.0, 17, "-17"),
            (0.1, 14, "0.1"),
            (0.1, 17, "0.10000000000000001"),
            (1e15, 14, "1e+15"),
            (1e14, 14, "1e+14"),
            (123456.0, 3, "1.23e+05"),
            (9_007_199_254_740_991.0, 17, "9007199254740991"),
            (1.5e-7, 14, "1.5e-07"),
            (0.0001, 14, "0.0001"),
            (f64::INFINITY, 14, "inf"),
            (2.625, 3, "2.62"),
            (99.99, 2, "1e+02"),
        ] {
            assert_eq!(format_number(number, precision), text);
        }
    }

    #[test]
    fn numbers_are_parsed_as_in_lua() {
        for (text, number) in [
            ("10", Some(10.0)),
            (" -0x10 ", Some(-16.0)),
            ("1e3", Some(1000.0)),
            (".5", Some(0.5)),
            ("", None),
            ("nan", None),
            ("inf", None),
            ("1x", None),
        ] {
            assert_eq!(parse_number(text.as_bytes()), number, "{text}");
        }
    }
}
