//! Copies the values that a reply needs out of a hash or a JSON document.

use cairn_json::{Document as _, Limits, OwnedDocument, Path, Value, View, text};
use cairn_search::{Cell, Definition, Field, FieldKind, Number, Original, Scalar, Sorting, Source};

use super::request::{Content, Request, Returned};
use crate::base::number::format_double;
use crate::commands::REPLY_BYTES_MAX;
use crate::engine::search::query_memory::QueryMemory;
use crate::resp::ReplyWriter;
use crate::store::hash::HashRef;
use crate::store::{EntryRef, ValueType};
use crate::types::json::root_of;

/// The value of a key in a locked slot, or a copy of a JSON document.
#[derive(Clone, Copy)]
pub(super) enum Document<'a> {
    Hash { hash: HashRef<'a>, now_ms: u64 },
    Json(Value<'a>),
}

impl<'a> Document<'a> {
    /// Returns `None` for a key that has expired, or whose type no index covers.
    pub fn of(entry: EntryRef<'a>, now_ms: u64) -> Option<Document<'a>> {
        match entry.value_type() {
            _ if entry.is_expired(now_ms) => None,
            ValueType::Hash => Some(Document::Hash { hash: HashRef::new(entry), now_ms }),
            ValueType::Json => Some(Document::Json(root_of(entry))),
            _ => None,
        }
    }

    pub fn of_copy(document: &'a OwnedDocument) -> Document<'a> {
        Document::Json(document.root())
    }

    /// Returns a copy of a large document. It shares the chunks, so the slot can be unlocked before they are read.
    pub fn cheap_copy(self) -> Option<OwnedDocument> {
        if let Document::Json(root @ Value::Large(_)) = self { Some(OwnedDocument::new(root)) } else { None }
    }

    /// Returns the value of a hash field, or the first value of a path. The inner `None` is the null of JSON.
    pub fn first(self, identifier: &[u8]) -> Option<Option<Vec<u8>>> {
        match self {
            Document::Hash { hash, now_ms } => {
                hash.get(identifier).filter(|field| !field.is_expired(now_ms)).map(|field| Some(field.value.to_vec()))
            }
            Document::Json(root) => select(root, identifier).first().map(|value| match value.view() {
                View::Null => None,
                View::Bool(flag) => Some(vec![b'0' + u8::from(flag)]),
                View::String(string) => Some(string.to_vec()),
                View::Number(_) | View::Array(_) | View::Object(_) => Some(text::of(*value)),
            }),
        }
    }

    /// Returns the value of a hash field, or the JSON text of all values of a path.
    pub fn all_text(self, identifier: &[u8]) -> Option<Vec<u8>> {
        self.value(identifier, true)?
    }

    /// Calls `visit` with the value that has the vectors of a field, unless a hash lacks it.
    pub fn visit_original(self, field: &Field, visit: &mut dyn FnMut(Original<'_>)) {
        match self {
            Document::Json(root) => visit(Original::Json(root)),
            Document::Hash { hash, now_ms } => {
                if let Some(found) = hash.get(&field.identifier).filter(|found| !found.is_expired(now_ms)) {
                    visit(Original::Bytes(found.value.text().as_ref()));
                }
            }
        }
    }

    /// Returns a value for a row of FT.AGGREGATE.
    pub fn load(self, source: &Source, definition: &Definition, returns_arrays: bool) -> Cell<'static> {
        let is_blank = |value: &Scalar<'_>| {
            let (Source::First(identifier), Scalar::Text(text)) = (source, value) else { return false };
            definition.fields.iter().any(|field| field.kind.is_blank(text) && field.identifier == *identifier)
        };
        self.load_as_stored(source, definition, returns_arrays).filter(|value| !is_blank(value))
    }

    fn load_as_stored(self, source: &Source, definition: &Definition, returns_arrays: bool) -> Cell<'static> {
        match (source, self) {
            (Source::Whole, _) => {
                let mut list = Vec::new();
                self.for_each_field(definition, returns_arrays, |name, value| {
                    list.extend([name, value].map(|text| Scalar::from(text.to_vec())));
                });
                Some(Scalar::List(list))
            }
            (Source::First(path), Document::Json(root)) => select(root, path).first().map(|value| match value.view() {
                View::Null => Scalar::Null,
                View::Bool(flag) => flag.into(),
                View::String(string) => string.to_vec().into(),
                View::Number(number) => Scalar::Number(Number::of_json(number)),
                View::Array(_) | View::Object(_) => text::of(*value).into(),
            }),
            (Source::First(name), Document::Hash { .. }) => Some(self.first(name)??.into()),
            (Source::All(path), _) => Some(self.value(path, true)??.into()),
        }
    }

    /// Visits the fields of a hash, or the text of a JSON document with the name `$`.
    fn for_each_field(self, definition: &Definition, returns_arrays: bool, mut visit: impl FnMut(&[u8], &[u8])) {
        match self {
            Document::Json(root) => {
                let text = text::of(root);
                visit(b"$", &if returns_arrays { [b"[", &text[..], b"]"].concat() } else { text });
            }
            Document::Hash { hash, now_ms } => hash.for_each(|field| {
                let name = field.name.text();
                if !is_hidden(definition, name.as_ref()) && !field.is_expired(now_ms) {
                    visit(name.as_ref(), field.value.text().as_ref());
                }
            }),
        }
    }

    /// As in Redis, the only value of a sortable field is never wrapped in an array.
    fn value_of_field(self, field: &Field, returns_arrays: bool) -> Option<Option<Vec<u8>>> {
        let has_one_value = |root| matches!(select(root, &field.identifier)[..], [only] if only.as_array().is_none());
        let is_plain = field.sorting != Sorting::None && matches!(self, Document::Json(root) if has_one_value(root));
        self.value(&field.identifier, returns_arrays && !is_plain)
    }

    /// Like [`Document::first`]. With `returns_arrays`, a path gives the text of an array with all its values.
    fn value(self, identifier: &[u8], returns_arrays: bool) -> Option<Option<Vec<u8>>> {
        let (Document::Json(root), true) = (self, returns_arrays) else { return self.first(identifier) };
        let texts: Vec<Vec<u8>> = select(root, identifier).into_iter().map(text::of).collect();
        (!texts.is_empty()).then(|| Some([b"[", &texts.join(&b',')[..], b"]"].concat()))
    }
}

fn select<'a>(root: Value<'a>, path: &[u8]) -> Vec<Value<'a>> {
    let values = Path::parse(path, &Limits::CLIENT).and_then(|path| path.select(root, &Limits::CLIENT));
    values.map(|values| values.into_vec()).unwrap_or_default()
}

/// Gets a text field of the index with its value. Returns the value for the reply, or `None` to leave it unchanged.
pub(super) type Mark<'m> = &'m mut dyn FnMut(&Field, &[u8]) -> Option<Vec<u8>>;

/// Writes the map with the fields of a hit. As in Redis, its named distances come first.
pub(super) fn write_fields(
    reply: &mut ReplyWriter<'_>,
    (document, distances): (Document<'_>, &[(&[u8], f64)]),
    (definition, request): (&Definition, &Request<'_>),
    mut mark: Option<Mark<'_>>,
    memory: &QueryMemory<'_>,
) {
    let (start, mut count, returns_arrays) = (reply.len(), 0, request.selection.returns_arrays());
    let mut add = |reply: &mut ReplyWriter<'_>, source: &[u8], name: &[u8], value: Option<&[u8]>| {
        let is_source =
            |it: &&Field| matches!(it.kind, FieldKind::Text(_)) && (it.name == source || it.identifier == source);
        let marked = mark.as_mut().and_then(|mark| mark(definition.fields.iter().find(is_source)?, value?));
        reply.bulk(name);
        reply.bulk_or_null(marked.as_deref().or(value));
        count += 1;
    };
    let distance = |name: &[u8]| distances.iter().find(|(known, _)| *known == name).map(|(_, it)| Scalar::from(*it));
    match &request.content {
        Content::Nothing => {}
        Content::Whole => {
            distances.iter().for_each(|(name, it)| add(reply, name, name, Some(&Scalar::from(*it).to_text())));
            // As in Redis, the field of SORTBY comes first.
            let sort_name = request.sort.map(|sort| sort.field);
            if let Some(field) = sort_name.and_then(|name| definition.find_field(name)).map(|at| &definition.fields[at])
            {
                let value = document.value_of_field(field, returns_arrays);
                value.inspect(|value| add(reply, &field.name, &field.name, value.as_deref()));
            }
            document.for_each_field(definition, returns_arrays, |name, value| {
                if sort_name != Some(name) && distance(name).is_none() || matches!(document, Document::Json(_)) {
                    add(reply, name, name, Some(value));
                }
            });
        }
        Content::Fields(fields) => {
            for Returned { source, name } in fields {
                distance(source).inspect(|distance| add(reply, source, name, Some(&distance.to_text())));
            }
            for Returned { source, name } in fields.iter().filter(|field| distance(field.source).is_none()) {
                // A request can name a large value many times. The caller refuses this reply.
                if reply.len() > REPLY_BYTES_MAX || !memory.fits(0) {
                    break;
                }
                let value = returned_value(document, definition, source, returns_arrays);
                value.inspect(|value| add(reply, source, name, value.as_deref()));
            }
        }
    }
    reply.wrap_in_map(start, count);
}

/// The fields with the language, the score and the payload of a hash are left out of the reply.
fn is_hidden(definition: &Definition, name: &[u8]) -> bool {
    let special = [&definition.language_field, &definition.score_field, &definition.payload_field];
    special.into_iter().flatten().any(|special| special == name)
}

pub(super) fn number_text(number: Number) -> String {
    number.large_integer().map_or_else(|| format_double(number.to_f64()), |integer| integer.to_string())
}

fn returned_value(
    document: Document<'_>,
    definition: &Definition,
    name: &[u8],
    returns_arrays: bool,
) -> Option<Option<Vec<u8>>> {
    let field = definition.find_field(name).map(|at| &definition.fields[at]);
    match (document, field) {
        // As in Redis, `1.50` becomes `1.5`.
        (Document::Hash { .. }, Some(field)) if field.kind == FieldKind::Numeric => {
            let text = document.first(&field.identifier)??;
            // A float can change a number with more digits.
            let is_long = text.iter().filter(|byte| byte.is_ascii_digit()).count() > f64::DIGITS as usize;
            Some(Some(match Number::parse(&text) {
                Some(_) if is_long => text.trim_ascii().to_vec(),
                Some(number) => number_text(number).into_bytes(),
                None => text,
            }))
        }
        (_, Some(field)) => document.value_of_field(field, returns_arrays),
        (Document::Hash { .. }, None) if is_hidden(definition, name) => None,
        (Document::Json(_), None) if !name.starts_with(b"$") => None,
        (_, None) => document.value(name, returns_arrays),
    }
}
