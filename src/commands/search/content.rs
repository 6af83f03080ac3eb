//! Copies the values that a reply needs out of a hash or a JSON document.

use cairn_json::{Document, Limits, OwnedDocument, Path, Value, View, text};
use cairn_search::{Definition, Field, FieldKind, Sorting, parse_number};

use super::request::{Content, Request, Returned};
use crate::base::number::{format_double, parse_i64};
use crate::resp::ReplyWriter;
use crate::store::hash::HashRef;
use crate::store::{EntryRef, ValueType};
use crate::types::json::root_of;

pub(super) const REPLY_BYTES_MAX: usize = 1 << 30;

/// The value of a key in a locked slot, or a copy of a JSON document.
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Hash { hash: HashRef<'a>, now_ms: u64 },
    Json(Value<'a>),
}

impl<'a> Source<'a> {
    /// Returns `None` for a key that has expired, or whose type no index covers.
    pub fn of(entry: EntryRef<'a>, now_ms: u64) -> Option<Source<'a>> {
        match entry.value_type() {
            _ if entry.is_expired(now_ms) => None,
            ValueType::Hash => Some(Source::Hash { hash: HashRef::new(entry), now_ms }),
            ValueType::Json => Some(Source::Json(root_of(entry))),
            _ => None,
        }
    }

    pub fn of_copy(document: &'a OwnedDocument) -> Source<'a> {
        Source::Json(document.root())
    }

    /// Returns a copy of a large document. It shares the chunks, so the slot can be unlocked before they are read.
    pub fn cheap_copy(self) -> Option<OwnedDocument> {
        if let Source::Json(root @ Value::Large(_)) = self { Some(OwnedDocument::new(root)) } else { None }
    }

    /// Returns the value of a hash field, or the first value of a path. The inner `None` is the null of JSON.
    pub fn first(self, identifier: &[u8]) -> Option<Option<Vec<u8>>> {
        match self {
            Source::Hash { hash, now_ms } => {
                hash.get(identifier).filter(|field| !field.is_expired(now_ms)).map(|field| Some(field.value.to_vec()))
            }
            Source::Json(root) => select(root, identifier).first().map(|value| match value.view() {
                View::Null => None,
                View::Bool(flag) => Some(vec![b'0' + u8::from(flag)]),
                View::String(string) => Some(string.to_vec()),
                View::Number(_) | View::Array(_) | View::Object(_) => Some(text::of(*value)),
            }),
        }
    }

    /// As in Redis, the only value of a sortable field is never wrapped in an array.
    fn value_of_field(self, field: &Field, returns_arrays: bool) -> Option<Option<Vec<u8>>> {
        let has_one_value = |root| matches!(select(root, &field.identifier)[..], [only] if only.as_array().is_none());
        let is_plain = field.sorting != Sorting::None && matches!(self, Source::Json(root) if has_one_value(root));
        self.value(&field.identifier, returns_arrays && !is_plain)
    }

    /// Like [`Source::first`]. With `returns_arrays`, a path gives the text of an array with all its values.
    fn value(self, identifier: &[u8], returns_arrays: bool) -> Option<Option<Vec<u8>>> {
        let (Source::Json(root), true) = (self, returns_arrays) else { return self.first(identifier) };
        let texts: Vec<Vec<u8>> = select(root, identifier).into_iter().map(text::of).collect();
        (!texts.is_empty()).then(|| Some([b"[", &texts.join(&b',')[..], b"]"].concat()))
    }
}

fn select<'a>(root: Value<'a>, path: &[u8]) -> Vec<Value<'a>> {
    let values = Path::parse(path, &Limits::CLIENT).and_then(|path| path.select(root, &Limits::CLIENT));
    values.map(|values| values.into_vec()).unwrap_or_default()
}

/// Writes the map with the fields of a hit.
pub(super) fn write_fields(
    reply: &mut ReplyWriter<'_>,
    source: Source<'_>,
    definition: &Definition,
    request: &Request<'_>,
) {
    let (start, mut count) = (reply.len(), 0);
    let mut add = |reply: &mut ReplyWriter<'_>, name: &[u8], value: Option<&[u8]>| {
        reply.bulk(name);
        reply.bulk_or_null(value);
        count += 1;
    };
    match &request.content {
        Content::Nothing => {}
        Content::Whole => add_whole(source, definition, request, &mut |name, value| add(reply, name, value)),
        Content::Fields(fields) => {
            for Returned { source: name, name: shown_name } in fields {
                // A request can name a large value many times. The caller refuses this reply.
                if reply.len() > REPLY_BYTES_MAX {
                    break;
                }
                let value = returned_value(source, definition, name, request.returns_arrays);
                value.inspect(|value| add(reply, shown_name, value.as_deref()));
            }
        }
    }
    reply.wrap_in_map(start, count);
}

/// As in Redis, the field of SORTBY comes first.
fn add_whole(
    source: Source<'_>,
    definition: &Definition,
    request: &Request<'_>,
    add: &mut impl FnMut(&[u8], Option<&[u8]>),
) {
    let sort_name = request.sort.map(|sort| sort.field);
    if let Some(field) = sort_name.and_then(|name| definition.find_field(name)).map(|at| &definition.fields[at]) {
        source.value_of_field(field, request.returns_arrays).inspect(|value| add(&field.name, value.as_deref()));
    }
    match source {
        Source::Json(root) => {
            let text = text::of(root);
            add(b"$", Some(&if request.returns_arrays { [b"[", &text[..], b"]"].concat() } else { text }));
        }
        Source::Hash { hash, now_ms } => hash.for_each(|field| {
            let name = field.name.text();
            let is_shown = sort_name != Some(name.as_ref()) && !is_hidden(definition, name.as_ref());
            if is_shown && !field.is_expired(now_ms) {
                add(name.as_ref(), Some(field.value.text().as_ref()));
            }
        }),
    }
}

/// The fields with the language, the score and the payload of a hash are left out of the reply.
fn is_hidden(definition: &Definition, name: &[u8]) -> bool {
    let special = [&definition.language_field, &definition.score_field, &definition.payload_field];
    special.into_iter().flatten().any(|special| special == name)
}

fn returned_value(
    source: Source<'_>,
    definition: &Definition,
    name: &[u8],
    returns_arrays: bool,
) -> Option<Option<Vec<u8>>> {
    let field = definition.find_field(name).map(|at| &definition.fields[at]);
    match (source, field) {
        // As in Redis, `1.50` becomes `1.5`.
        (Source::Hash { .. }, Some(field)) if field.kind == FieldKind::Numeric => {
            let text = source.first(&field.identifier)??;
            // A float would change an integer with more than 15 digits.
            let is_integer = parse_i64(&text).is_some();
            Some(Some(if is_integer { text } else { format_double(parse_number(&text)?).into_bytes() }))
        }
        (_, Some(field)) => source.value_of_field(field, returns_arrays),
        (Source::Hash { .. }, None) if is_hidden(definition, name) => None,
        (Source::Json(_), None) if !name.starts_with(b"$") => None,
        (_, None) => source.value(name, returns_arrays),
    }
}
