//! The library `cjson`: converts values to JSON and back. Its options apply to all later scripts.
//! Source: RFC 8259.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{IntoLua, Lua, Table, Value};

use super::json_reader;
use super::native::{
    NativeArgs, NativeError, as_bytes, bad_argument, create_native, format_number, single_value, strict_number,
};
use super::output::{self, Output};
use super::settings::RunSettings;

/// How to encode NaN and infinity, which are not valid in JSON.
#[derive(Clone, Copy, PartialEq, Eq)]
enum InvalidNumbers {
    Reject,
    Write,
    WriteNull,
}

/// Maximum nesting depth of tables, even if a script allows more. Each level uses stack space of the thread.
pub const DEPTH_MAX: usize = 1000;
/// An empty table is encoded as an array if this field of its metatable is true.
pub const ARRAY_MARK: &str = "__is_cjson_array";

#[derive(Clone, PartialEq)]
pub struct JsonOptions {
    encode_depth: Cell<usize>,
    pub decode_depth: Cell<usize>,
    precision: Cell<usize>,
    encode_invalid: Cell<InvalidNumbers>,
    pub decode_invalid: Cell<bool>,
    /// If true, a decoded array gets a metatable with [`ARRAY_MARK`].
    pub marks_arrays: Cell<bool>,
    keep_buffer: Cell<bool>,
    /// If true, a sparse array is encoded as an object. If false, encoding fails. An array is sparse if its highest
    /// index exceeds both `sparse_length_min` and `sparse_ratio * element count`.
    convert_sparse: Cell<bool>,
    sparse_ratio: Cell<usize>,
    sparse_length_min: Cell<usize>,
}

impl Default for JsonOptions {
    fn default() -> JsonOptions {
        JsonOptions {
            encode_depth: Cell::new(DEPTH_MAX),
            decode_depth: Cell::new(DEPTH_MAX),
            precision: Cell::new(14),
            encode_invalid: Cell::new(InvalidNumbers::Reject),
            decode_invalid: Cell::new(true),
            marks_arrays: Cell::new(false),
            keep_buffer: Cell::new(true),
            convert_sparse: Cell::new(false),
            sparse_ratio: Cell::new(2),
            sparse_length_min: Cell::new(10),
        }
    }
}

impl JsonOptions {
    /// Sets the options in which `after` differs from `before`.
    pub fn apply_changes(&self, before: &JsonOptions, after: &JsonOptions) {
        fn apply<T: Copy + PartialEq>([target, before, after]: [&Cell<T>; 3]) {
            if before != after {
                target.set(after.get());
            }
        }
        let all = [self, before, after];
        apply(all.map(|options| &options.encode_depth));
        apply(all.map(|options| &options.decode_depth));
        apply(all.map(|options| &options.precision));
        apply(all.map(|options| &options.encode_invalid));
        apply(all.map(|options| &options.decode_invalid));
        apply(all.map(|options| &options.marks_arrays));
        apply(all.map(|options| &options.keep_buffer));
        apply(all.map(|options| &options.convert_sparse));
        apply(all.map(|options| &options.sparse_ratio));
        apply(all.map(|options| &options.sparse_length_min));
    }
}

pub fn create_library(lua: &Lua, settings: &Rc<RunSettings>) -> mlua::Result<Table> {
    let table = lua.create_table()?;
    let add = |name: &'static str, run: fn(&Lua, &NativeArgs<'_>, &JsonOptions) -> Result<Value, NativeError>| {
        let settings = settings.clone();
        table.set(
            name,
            create_native(lua, move |lua, args| single_value(lua, run(lua, args, &settings.json_options())?))?,
        )
    };
    add("encode", |lua, args, options| {
        let [value] = args.0 else { return Err(bad_argument("encode", 0, "expected 1 argument")) };
        output::build_string(lua, |out| encode(out, value, 0, options))
    })?;
    add("decode", |lua, args, options| {
        if args.len() != 1 {
            return Err(bad_argument("decode", 0, "expected 1 argument"));
        }
        json_reader::decode(lua, &args.bytes("decode", 0)?, options)
    })?;
    add("encode_max_depth", |_, args, options| set_number(args, "encode_max_depth", 0, 1, &options.encode_depth))?;
    add("decode_max_depth", |_, args, options| set_number(args, "decode_max_depth", 0, 1, &options.decode_depth))?;
    add("encode_number_precision", |_, args, options| {
        if args.get(0).is_some() && !(1..=14).contains(&args.integer("encode_number_precision", 0)?) {
            return Err(bad_argument("encode_number_precision", 0, "expected integer between 1 and 14"));
        }
        set_number(args, "encode_number_precision", 0, 1, &options.precision)
    })?;
    add("encode_keep_buffer", |_, args, options| {
        if let Some(keep) = parse_switch(args, "encode_keep_buffer", &["off", "on"])? {
            options.keep_buffer.set(keep == 1);
        }
        Ok(Value::Boolean(options.keep_buffer.get()))
    })?;
    add("encode_invalid_numbers", |lua, args, options| {
        match parse_switch(args, "encode_invalid_numbers", &["off", "on", "null"])? {
            Some(0) => options.encode_invalid.set(InvalidNumbers::Reject),
            Some(1) => options.encode_invalid.set(InvalidNumbers::Write),
            Some(_) => options.encode_invalid.set(InvalidNumbers::WriteNull),
            None => {}
        }
        Ok(match options.encode_invalid.get() {
            InvalidNumbers::WriteNull => lua.create_string("null")?.into_lua(lua)?,
            other => Value::Boolean(other == InvalidNumbers::Write),
        })
    })?;
    add("decode_invalid_numbers", |_, args, options| {
        if let Some(on) = parse_switch(args, "decode_invalid_numbers", &["off", "on"])? {
            options.decode_invalid.set(on == 1);
        }
        Ok(Value::Boolean(options.decode_invalid.get()))
    })?;
    add("decode_array_with_array_mt", |_, args, options| {
        if let Some(on) = parse_switch(args, "decode_array_with_array_mt", &["off", "on"])? {
            options.marks_arrays.set(on == 1);
        }
        Ok(Value::Boolean(options.marks_arrays.get()))
    })?;
    table.set("encode_sparse_array", {
        let settings = settings.clone();
        create_native(lua, move |lua, args| {
            let options = settings.json_options();
            if let Some(convert) = parse_switch(args, "encode_sparse_array", &["off", "on"])? {
                options.convert_sparse.set(convert == 1);
            }
            set_number(args, "encode_sparse_array", 1, 0, &options.sparse_ratio)?;
            set_number(args, "encode_sparse_array", 2, 0, &options.sparse_length_min)?;
            let mut results = mlua::MultiValue::new();
            results.push_back(Value::Boolean(options.convert_sparse.get()));
            results.push_back(options.sparse_ratio.get().into_lua(lua)?);
            results.push_back(options.sparse_length_min.get().into_lua(lua)?);
            Ok(results)
        })?
    })?;
    Ok(table)
}

/// Sets an option if the argument exists. Returns the value of the option.
fn set_number(
    args: &NativeArgs<'_>,
    function: &str,
    index: usize,
    min: i64,
    option: &Cell<usize>,
) -> Result<Value, NativeError> {
    if !matches!(args.get(index), None | Some(Value::Nil)) {
        let number = args.integer(function, index)?;
        if number < min || number > i64::from(i32::MAX) {
            let reason = format!("expected integer between {min} and {}", i32::MAX);
            return Err(bad_argument(function, index, &reason));
        }
        option.set(number as usize);
    }
    Ok(Value::Number(option.get() as f64))
}

/// Parses the first argument. Returns its index in `words`, or 0 for `false` and 1 for `true`. Returns `None` if the
/// argument is missing.
fn parse_switch(args: &NativeArgs<'_>, function: &str, words: &[&str]) -> Result<Option<usize>, NativeError> {
    match args.get(0) {
        None | Some(Value::Nil) => Ok(None),
        Some(Value::Boolean(on)) => Ok(Some(usize::from(*on))),
        Some(value) => {
            let text = as_bytes(value).ok_or_else(|| args.type_error(function, 0, "string"))?;
            let found = words.iter().position(|word| word.as_bytes() == text);
            let text = String::from_utf8_lossy(&text);
            found.map(Some).ok_or_else(|| bad_argument(function, 0, &format!("invalid option '{text}'")))
        }
    }
}

fn encode_error(value: &Value, reason: &str) -> NativeError {
    format!("Cannot serialise {}: {reason}", if value.is_light_userdata() { "userdata" } else { value.type_name() })
        .into()
}

fn encode(out: &mut Output<'_>, value: &Value, depth: usize, options: &JsonOptions) -> Result<(), NativeError> {
    match value {
        Value::String(text) => encode_string(out, value, &text.as_bytes())?,
        Value::Integer(number) => encode_number(out, *number as f64, value, options)?,
        Value::Number(number) => encode_number(out, *number, value, options)?,
        Value::Boolean(value) => out.push(if *value { b"true" } else { b"false" }),
        Value::Nil => out.push(b"null"),
        null if null.is_null() => out.push(b"null"),
        Value::Table(table) => {
            let depth = depth + 1;
            if depth > options.encode_depth.get().min(DEPTH_MAX) {
                return Err(format!("Cannot serialise, excessive nesting ({depth})").into());
            }
            out.add_value(value, depth, |out| match array_size(table, value, options)? {
                Some(size) => encode_array(out, table, size, depth, options),
                None => encode_object(out, table, depth, options),
            })?;
        }
        _ => return Err(encode_error(value, "type not supported")),
    }
    Ok(())
}

struct ArraySize {
    /// The highest index.
    length: usize,
    items: usize,
}

/// Returns the size of a table that is an array. Returns `None` for other tables, and for empty ones without
/// [`ARRAY_MARK`].
fn array_size(table: &Table, value: &Value, options: &JsonOptions) -> Result<Option<ArraySize>, NativeError> {
    let (mut last_index, mut items) = (0.0_f64, 0);
    for pair in table.pairs::<Value, Value>() {
        let Some(index) = strict_number(&pair?.0) else { return Ok(None) };
        if index < 1.0 || index != index.floor() {
            return Ok(None);
        }
        last_index = last_index.max(index);
        items += 1;
    }
    let (ratio, length) = (options.sparse_ratio.get(), last_index as usize);
    let sparse = ratio > 0 && length > items * ratio && length > options.sparse_length_min.get();
    match sparse {
        true if options.convert_sparse.get() => Ok(None),
        true => Err(encode_error(value, "excessively sparse array")),
        false => Ok((length > 0 || has_array_mark(table)).then_some(ArraySize { length, items })),
    }
}

fn has_array_mark(table: &Table) -> bool {
    table.metatable().is_some_and(|metatable| metatable.raw_get(ARRAY_MARK).unwrap_or(false))
}

fn encode_array(
    out: &mut Output<'_>,
    table: &Table,
    size: ArraySize,
    depth: usize,
    options: &JsonOptions,
) -> Result<(), NativeError> {
    const GAP: &[u8] = b"null,";
    // The time to measure a sparse array must not depend on its length.
    let sparse_indexes = if size.items == size.length { Vec::new() } else { sorted_indexes(table)? };
    let mut previous = 0;
    out.push(b"[");
    for item in 0..size.items {
        let index = sparse_indexes.get(item).copied().unwrap_or(item + 1);
        let gaps = index.saturating_sub(previous).saturating_sub(1);
        out.push(if item == 0 { b"" } else { b"," });
        out.add(gaps.saturating_mul(GAP.len()), |bytes| (0..gaps).for_each(|_| bytes.extend_from_slice(GAP)));
        encode(out, &table.raw_get::<Value>(index as f64)?, depth, options)?;
        previous = index;
    }
    out.push(b"]");
    Ok(())
}

fn sorted_indexes(array: &Table) -> mlua::Result<Vec<usize>> {
    let indexes = array.pairs::<f64, Value>().map(|pair| pair.map(|(index, _)| index as usize));
    let mut indexes = indexes.collect::<mlua::Result<Vec<usize>>>()?;
    indexes.sort_unstable();
    Ok(indexes)
}

fn encode_object(out: &mut Output<'_>, table: &Table, depth: usize, options: &JsonOptions) -> Result<(), NativeError> {
    out.push(b"{");
    let mut first = true;
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        if !std::mem::take(&mut first) {
            out.push(b",");
        }
        match &key {
            Value::String(text) => encode_string(out, &key, &text.as_bytes())?,
            Value::Integer(_) | Value::Number(_) => {
                out.push(b"\"");
                encode_number(out, strict_number(&key).unwrap_or_default(), &key, options)?;
                out.push(b"\"");
            }
            _ => return Err(encode_error(&Value::Table(table.clone()), "table key must be a number or string")),
        }
        out.push(b":");
        encode(out, &value, depth, options)?;
    }
    out.push(b"}");
    Ok(())
}

fn encode_number(out: &mut Output<'_>, number: f64, value: &Value, options: &JsonOptions) -> Result<(), NativeError> {
    if !number.is_finite() {
        match options.encode_invalid.get() {
            InvalidNumbers::Reject => return Err(encode_error(value, "must not be NaN or Inf")),
            InvalidNumbers::WriteNull => {
                out.push(b"null");
                return Ok(());
            }
            InvalidNumbers::Write if number.is_nan() => {
                out.push(b"nan");
                return Ok(());
            }
            InvalidNumbers::Write => {}
        }
    }
    out.push(format_number(number, options.precision.get()).as_bytes());
    Ok(())
}

fn encode_string(out: &mut Output<'_>, value: &Value, text: &[u8]) -> Result<(), NativeError> {
    out.add_value(value, 0, |out| {
        out.push(b"\"");
        let mut rest = text;
        while let Some(at) = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | b'/' | 0..=31 | 127)) {
            out.push(&rest[..at]);
            let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
            match rest[at] {
                8 => out.push(b"\\b"),
                b'\t' => out.push(b"\\t"),
                b'\n' => out.push(b"\\n"),
                12 => out.push(b"\\f"),
                b'\r' => out.push(b"\\r"),
                byte @ (b'"' | b'\\' | b'/') => out.push(&[b'\\', byte]),
                byte => out.push(&[b'\\', b'u', b'0', b'0', hex(byte >> 4), hex(byte & 0xf)]),
            }
            rest = &rest[at + 1..];
        }
        out.push(rest);
        out.push(b"\"");
        Ok(())
    })
}
