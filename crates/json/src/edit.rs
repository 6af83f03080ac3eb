//! The three edits that all changes consist of. An edit cannot fail.
//!
//! A packed value changes in place while it stays short. Otherwise it first becomes large, and so do its ancestors.

use std::ops::Range;

use smallvec::SmallVec;

use crate::packed::{self, BYTES_MAX, HEADER_BYTES, LARGE, OBJECT};
use crate::values::{Position, Values, resize};
use crate::{Large, Value};

/// The owner of the root value of a document.
pub trait Document {
    fn root(&self) -> Value<'_>;

    fn set_root(&mut self, value: Value<'_>);

    /// Returns `None` if the root is packed.
    fn large_mut(&mut self) -> Option<&mut Large>;

    /// Gives a range of the packed root a new length, and returns all its bytes.
    fn resize(&mut self, range: Range<usize>, length: usize) -> &mut [u8];
}

/// A document that belongs to no key.
#[derive(Clone)]
pub struct OwnedDocument(Values);

impl OwnedDocument {
    pub fn new(value: Value<'_>) -> OwnedDocument {
        let mut values = Values::default();
        values.push(value);
        OwnedDocument(values)
    }
}

impl Document for OwnedDocument {
    fn root(&self) -> Value<'_> {
        self.0.iter().next().expect("a document has a value")
    }

    fn set_root(&mut self, value: Value<'_>) {
        *self = OwnedDocument::new(value);
    }

    fn large_mut(&mut self) -> Option<&mut Large> {
        self.0.large.first_mut()
    }

    fn resize(&mut self, range: Range<usize>, length: usize) -> &mut [u8] {
        resize(&mut self.0.bytes, range, length);
        &mut self.0.bytes
    }
}

pub(crate) enum Edit<'a> {
    Replace(Value<'a>),
    /// Replaces a range of the items of a container by `count` other items.
    Splice {
        range: Range<usize>,
        items: &'a Values,
        count: usize,
    },
    /// Appends to a large string.
    Append(&'a [u8]),
}

impl Edit<'_> {
    /// Returns the new bytes if a packed value of this length stays within [`BYTES_MAX`] with them.
    #[inline]
    fn packed_bytes(&self, length: usize) -> Option<&[u8]> {
        let bytes = match self {
            Edit::Replace(Value::Packed(bytes)) => bytes,
            Edit::Splice { items, .. } if items.large.is_empty() => &items.bytes[..],
            Edit::Replace(Value::Large(_)) | Edit::Splice { .. } | Edit::Append(_) => return None,
        };
        (length + bytes.len() <= BYTES_MAX).then_some(bytes)
    }
}

/// Applies an edit to the value at `location`, which must exist.
pub(crate) fn edit_document(document: &mut dyn Document, location: &[u32], edit: &Edit<'_>) {
    if let ([], Edit::Replace(value)) = (location, edit) {
        return document.set_root(*value);
    }
    let Value::Packed(root) = document.root() else {
        return document.large_mut().expect("the root is large").edit(location, edit);
    };
    if let Some(new) = edit.packed_bytes(root.len()) {
        let patch = Patch::new(root, 0, location, edit);
        patch.apply(document.resize(patch.range.clone(), new.len()), new);
    } else {
        let mut large = Large::of_packed(Value::Packed(root));
        large.edit(location, edit);
        document.set_root(Value::Large(&large));
    }
}

/// Like [`edit_document`], with the value at `at` as the root.
pub(crate) fn edit_value(values: &mut Values, at: Position, location: &[u32], edit: &Edit<'_>) {
    let end = values.skip(at, 1);
    match (location, edit) {
        ([], Edit::Replace(Value::Packed(bytes))) => values.splice(at..end, bytes, &[]),
        ([], Edit::Replace(Value::Large(large))) => values.splice(at..end, &[LARGE], std::slice::from_ref(large)),
        _ if values.bytes[at.byte] == LARGE => values.large[at.large].edit(location, edit),
        _ => match edit.packed_bytes(end.byte - at.byte) {
            Some(new) => {
                let patch = Patch::new(&values.bytes, at.byte, location, edit);
                resize(&mut values.bytes, patch.range.clone(), new.len());
                patch.apply(&mut values.bytes, new);
            }
            None => {
                let mut large = Large::of_packed(Value::Packed(&values.bytes[at.byte..end.byte]));
                large.edit(location, edit);
                values.splice(at..end, &[LARGE], &[large]);
            }
        },
    }
}

/// The bytes that an edit replaces in a packed value.
struct Patch {
    range: Range<usize>,
    /// The offset of each container around `range`, and its new number of items.
    containers: SmallVec<[(usize, usize); 8]>,
}

impl Patch {
    #[inline]
    fn new(bytes: &[u8], mut at: usize, location: &[u32], edit: &Edit<'_>) -> Patch {
        let skip = |at: usize, count: usize| (0..count).fold(at, |at, _| at + packed::length(&bytes[at..]));
        let per_item = |at: usize| 1 + usize::from(bytes[at] == OBJECT);
        let mut containers = SmallVec::new();
        for index in location {
            containers.push((at, packed::count(&bytes[at..])));
            at = skip(at + HEADER_BYTES, (*index as usize + 1) * per_item(at) - 1);
        }
        let end = skip(at, 1);
        let Edit::Splice { range, count, .. } = edit else { return Patch { range: at..end, containers } };
        let len = packed::count(&bytes[at..]);
        containers.push((at, len - range.len() + count));
        let start = if range.start == len { end } else { skip(at + HEADER_BYTES, range.start * per_item(at)) };
        let end = if range.end == len { end } else { skip(start, range.len() * per_item(at)) };
        Patch { range: start..end, containers }
    }

    /// `range` must have the length of `new` already.
    #[inline]
    fn apply(&self, bytes: &mut [u8], new: &[u8]) {
        bytes[self.range.start..][..new.len()].copy_from_slice(new);
        for &(at, count) in &self.containers {
            let length = packed::length(&bytes[at..]) + new.len() - self.range.len();
            packed::set_header(&mut bytes[at..], length, count);
        }
    }
}
