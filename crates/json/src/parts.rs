//! Encodes a large value in parts of about 16 KB: as text, or as commands that each server with JSON can run.

use crate::text::{self, brackets};
use crate::tree::Tree;
use crate::{Container, Large, Value, View};

const PART_BYTES: usize = 16 << 10;
/// The work for an item besides its text, counted as bytes.
const ITEM_BYTES: usize = 16;
/// A value with a longer path is written whole, because many commands would repeat the path.
const PATH_BYTES_MAX: usize = 256;

/// Receiver of the name of a command, and of its arguments after the key.
type Emit<'a> = dyn FnMut(&'static str, &[&[u8]]) + 'a;

/// The progress in a value. Later changes of the value have no effect here. Use only one of the two methods.
pub struct Parts {
    /// The root, before the first part.
    root: Option<Large>,
    /// The values that are begun but not complete, from the outside in.
    open: Vec<OpenValue>,
}

struct OpenValue {
    value: Large,
    /// The index of the next item, or of the next byte of a string.
    next: usize,
    /// The path of the value. Only commands need it.
    path: Vec<u8>,
}

impl OpenValue {
    fn new(value: &Large, path: Vec<u8>) -> OpenValue {
        OpenValue { value: value.clone(), next: 0, path }
    }
}

/// What follows a step in an open value.
enum Next {
    Same,
    Inner(OpenValue),
    Outer,
}

impl Parts {
    pub fn new(root: &Large) -> Parts {
        Parts { root: Some(root.clone()), open: Vec::new() }
    }

    /// Gives up all shared memory. No parts follow.
    pub fn stop(&mut self) {
        (self.root, self.open) = (None, Vec::new());
    }

    /// Runs a step in the innermost open value.
    fn step(&mut self, step: impl FnOnce(&mut OpenValue) -> Next) {
        match self.open.last_mut().map(step) {
            None | Some(Next::Same) => {}
            Some(Next::Inner(inner)) => self.open.push(inner),
            Some(Next::Outer) => drop(self.open.pop()),
        }
    }

    /// Replaces the content of `out` by the next part of the text. Returns false if this was the last part.
    pub fn next_text(&mut self, out: &mut Vec<u8>) -> bool {
        out.clear();
        self.open.extend(self.root.take().map(|root| begin_text(&root, out)));
        while out.len() < PART_BYTES && !self.open.is_empty() {
            self.step(|open| continue_text(open, out));
        }
        !self.open.is_empty()
    }

    /// Emits the next commands. The first one creates the key. Returns false if these were the last commands.
    pub fn next_commands(&mut self, emit: &mut Emit<'_>) -> bool {
        if let Some(root) = self.root.take() {
            let (text, inner) = text_or_placeholder(Value::Large(&root), 0);
            emit("JSON.SET", &[b"$", &text]);
            self.open.extend(inner.map(|inner| OpenValue::new(inner, b"$".to_vec())));
        }
        self.step(|OpenValue { value, next, path }| match value.view() {
            View::Array(array) => emit_elements(array, next, path, emit),
            View::Object(object) => emit_members(object, next, path, emit),
            _ => {
                let (mut text, string) = (Vec::new(), string_of(value));
                text::write_string(&mut text, next_characters(string, next));
                emit("JSON.STRAPPEND", &[path, &text]);
                if *next < string.len() { Next::Same } else { Next::Outer }
            }
        });
        !self.open.is_empty()
    }
}

fn string_of(value: &Large) -> &[u8] {
    Value::Large(value).as_string().expect("a large value is a container or a string")
}

/// Returns the next part of a string. It ends between two characters.
fn next_characters<'a>(string: &'a [u8], next: &mut usize) -> &'a [u8] {
    let end = (*next + PART_BYTES..string.len()).find(|at| string[*at] & 0xc0 != 0x80).unwrap_or(string.len());
    &string[std::mem::replace(next, end)..end]
}

/// Returns the first and the last character of the text.
fn delimiters(value: &Large) -> [u8; 2] {
    value.tree().map_or(*b"\"\"", |tree| brackets(tree.is_object()))
}

fn begin_text(value: &Large, out: &mut Vec<u8>) -> OpenValue {
    out.push(delimiters(value)[0]);
    OpenValue::new(value, Vec::new())
}

fn continue_text(OpenValue { value, next, .. }: &mut OpenValue, out: &mut Vec<u8>) -> Next {
    if let Some(container) = Value::Large(value).as_container() {
        let mut items = container.sequence_from(*next);
        while *next < container.len() {
            if out.len() >= PART_BYTES {
                return Next::Same;
            }
            out.extend((*next > 0).then_some(b','));
            *next += 1;
            if container.is_object() {
                text::write(out, items.next().expect("the item exists"));
                out.push(b':');
            }
            match items.next().expect("the item exists") {
                Value::Large(inner) => return Next::Inner(begin_text(inner, out)),
                packed => text::write(out, packed),
            }
        }
    } else {
        text::write_escaped(out, next_characters(string_of(value), next));
        if *next < string_of(value).len() {
            return Next::Same;
        }
    }
    out.push(delimiters(value)[1]);
    Next::Outer
}

/// Returns the text of a value. If more commands must fill the value, returns it with the text of an empty one.
fn text_or_placeholder(value: Value<'_>, path_bytes: usize) -> (Vec<u8>, Option<&Large>) {
    let has_paths =
        |large: &Large| path_bytes <= PATH_BYTES_MAX && !large.tree().is_some_and(Tree::has_name_unfit_for_path);
    match value {
        Value::Large(large) if large.memory_bytes() > PART_BYTES && has_paths(large) => {
            (delimiters(large).to_vec(), Some(large))
        }
        Value::Large(_) | Value::Packed(_) => (text::of(value), None),
    }
}

fn emit_elements(array: Container<'_>, next: &mut usize, path: &[u8], emit: &mut Emit<'_>) -> Next {
    let (mut texts, mut bytes, mut then) = (Vec::new(), 0, Next::Outer);
    for element in array.values_from(*next) {
        if bytes >= PART_BYTES {
            then = Next::Same;
            break;
        }
        let (text, inner) = text_or_placeholder(element, path.len());
        (bytes, *next) = (bytes + text.len() + ITEM_BYTES, *next + 1);
        texts.push(text);
        if let Some(inner) = inner {
            then = Next::Inner(OpenValue::new(inner, [path, format!("[{}]", *next - 1).as_bytes()].concat()));
            break;
        }
    }
    if !texts.is_empty() {
        emit("JSON.ARRAPPEND", &[path].into_iter().chain(texts.iter().map(Vec::as_slice)).collect::<Vec<_>>());
    }
    then
}

/// Adds members by one JSON.MERGE. That command would drop null, so a member with null gets its own JSON.SET.
fn emit_members(object: Container<'_>, next: &mut usize, path: &[u8], emit: &mut Emit<'_>) -> Next {
    let (mut members, mut patch, mut bytes) = (object.sequence_from(*next), Vec::new(), 0);
    let flush = |patch: &mut Vec<u8>, emit: &mut Emit<'_>| {
        if !patch.is_empty() {
            patch.push(b'}');
            emit("JSON.MERGE", &[path, &std::mem::take(patch)]);
        }
    };
    let mut then = Next::Same;
    while bytes < PART_BYTES && matches!(then, Next::Same) {
        let Some((name, value)) = members.next_member() else {
            then = Next::Outer;
            break;
        };
        let (text, inner) = text_or_placeholder(value, path.len() + name.len());
        (bytes, *next) = (bytes + name.len() + text.len() + ITEM_BYTES, *next + 1);
        if inner.is_none() && value.removes_member() {
            flush(&mut patch, emit);
            emit("JSON.SET", &[&member_path(path, name), &text]);
            bytes += path.len();
        } else {
            patch.push(if patch.is_empty() { b'{' } else { b',' });
            text::write_string(&mut patch, name);
            patch.push(b':');
            patch.extend_from_slice(&text);
        }
        then = inner.map_or(Next::Same, |inner| Next::Inner(OpenValue::new(inner, member_path(path, name))));
    }
    flush(&mut patch, emit);
    then
}

fn member_path(object_path: &[u8], name: &[u8]) -> Vec<u8> {
    let escaped = name.iter().flat_map(|byte| matches!(byte, b'"' | b'\\').then_some(&b'\\').into_iter().chain([byte]));
    object_path.iter().chain(b"[\"").chain(escaped).chain(b"\"]").copied().collect()
}
