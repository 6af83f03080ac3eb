//! A field of a large hash with its value and expiry, in one word and one allocation.
//!
//! ```text
//! short field   word: length of the name (8 bits, not 0), length of the value (8 bits), address (48 bits)
//!               allocation: name, value
//! other field   word: an `Entry`, whose key is the name. Its upper 16 bits are 0
//! ```
//! A short field has no expiry, and needs no header. So a name and a value of 16 bytes fit into an allocation of 32 bytes.

#![allow(unsafe_code)]

use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::{self, NonNull};

use crate::base::memory::size_class;
use crate::base::relocator::Relocator;
use crate::store::buckets::prefetch_two_lines;
use crate::store::member_table::TableItem;
use crate::store::{Entry, StringEncoding, member};

const ADDRESS_BITS: u32 = 48;
const ADDRESS_MASK: usize = (1 << ADDRESS_BITS) - 1;

/// A borrowed field of a large hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldRef<'a> {
    pub name: &'a [u8],
    pub value: &'a [u8],
    pub expiry_ms: Option<u64>,
}

/// The lengths of a short field, in bytes.
#[derive(Clone, Copy)]
struct Lengths {
    name: u8,
    value: u8,
}

impl Lengths {
    /// Returns `None` if the field is not short.
    #[inline]
    fn of(field: FieldRef<'_>) -> Option<Lengths> {
        let lengths = Lengths { name: field.name.len().try_into().ok()?, value: field.value.len().try_into().ok()? };
        (lengths.name > 0 && field.expiry_ms.is_none()).then_some(lengths)
    }

    /// The layout fills a size class, so that a value can change its length in place.
    #[inline]
    fn layout(self) -> Layout {
        let bytes = size_class(usize::from(self.name) + usize::from(self.value));
        Layout::from_size_align(bytes, 1).expect("a short field has a valid size")
    }

    #[inline]
    fn word(self, address: NonNull<u8>) -> NonNull<u8> {
        assert!(address.addr().get() <= ADDRESS_MASK, "an address must fit into {ADDRESS_BITS} bits");
        address.map_addr(|address| address | usize::from(u16::from_be_bytes([self.name, self.value])) << ADDRESS_BITS)
    }
}

#[repr(transparent)]
pub(super) struct StoredField(NonNull<u8>);

// SAFETY: only this value owns its memory, and entries are `Send`.
unsafe impl Send for StoredField {}

impl StoredField {
    pub fn new(field: FieldRef<'_>) -> StoredField {
        let Some(lengths) = Lengths::of(field) else {
            let entry = Entry::new_string(field.name, field.value, field.expiry_ms, StringEncoding::Auto, 0);
            // SAFETY: `Entry` is a transparent `NonNull<u8>`. The result owns the entry from now on.
            return StoredField(unsafe { std::mem::transmute::<Entry, NonNull<u8>>(entry) });
        };
        // SAFETY: a size class is not zero.
        let address = NonNull::new(unsafe { alloc(lengths.layout()) });
        let address = address.unwrap_or_else(|| handle_alloc_error(lengths.layout()));
        // SAFETY: the new allocation is large enough for the name and the value.
        unsafe {
            ptr::copy_nonoverlapping(field.name.as_ptr(), address.as_ptr(), field.name.len());
            ptr::copy_nonoverlapping(field.value.as_ptr(), address.as_ptr().add(field.name.len()), field.value.len());
        }
        StoredField(lengths.word(address))
    }

    /// Returns the lengths of a short field, or `None` if the field is stored as an `Entry`.
    #[inline]
    fn lengths(&self) -> Option<Lengths> {
        let [name, value, ..] = self.0.addr().get().to_be_bytes();
        (name > 0).then_some(Lengths { name, value })
    }

    #[inline]
    fn address(&self) -> NonNull<u8> {
        // SAFETY: the lower bits of each word are the address of an allocation, which is not null.
        unsafe { NonNull::new_unchecked(self.0.as_ptr().map_addr(|word| word & ADDRESS_MASK)) }
    }

    #[inline]
    fn entry(&self) -> &Entry {
        assert!(self.lengths().is_none());
        // SAFETY: the word is an entry, and both types are a transparent `NonNull<u8>`.
        unsafe { &*ptr::from_ref(self).cast() }
    }

    #[inline]
    fn entry_mut(&mut self) -> &mut Entry {
        assert!(self.lengths().is_none());
        // SAFETY: as in `entry`. The word stays an entry, because all addresses of entries have at most 48 bits.
        unsafe { &mut *ptr::from_mut(self).cast() }
    }

    #[inline]
    pub fn view(&self) -> FieldRef<'_> {
        let Some(Lengths { name, value }) = self.lengths() else {
            let entry = self.entry().view();
            return FieldRef { name: entry.key(), value: entry.value(), expiry_ms: entry.expiry_ms() };
        };
        // SAFETY: the allocation begins with the name and the value, and lives as long as the borrow of `self`.
        let bytes =
            unsafe { std::slice::from_raw_parts(self.address().as_ptr(), usize::from(name) + usize::from(value)) };
        let (name, value) = bytes.split_at(name.into());
        FieldRef { name, value, expiry_ms: None }
    }

    #[inline]
    pub fn hash(&self) -> u64 {
        member::hash(self.view().name)
    }

    /// Returns the allocated bytes outside the word.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.lengths().map_or_else(|| self.entry().view().memory_bytes(), |lengths| lengths.layout().size())
    }

    /// Replaces the value and the expiry. Allocates nothing if the size class stays the same.
    #[inline]
    pub fn set(&mut self, value: &[u8], expiry_ms: Option<u64>) {
        let Some(old) = self.lengths() else {
            self.entry_mut().set_value(value, StringEncoding::Auto);
            return self.set_expiry(expiry_ms);
        };
        let field = FieldRef { name: self.view().name, value, expiry_ms };
        match Lengths::of(field).filter(|new| new.layout() == old.layout()) {
            Some(new) => {
                let address = self.address();
                // SAFETY: the layout is that of the new lengths, too. `value` is not in the allocation, because `self` is
                // borrowed uniquely.
                unsafe { ptr::copy_nonoverlapping(value.as_ptr(), address.as_ptr().add(new.name.into()), value.len()) };
                self.0 = new.word(address);
            }
            None => *self = StoredField::new(field),
        }
    }

    pub fn set_expiry(&mut self, expiry_ms: Option<u64>) {
        let field = FieldRef { expiry_ms, ..self.view() };
        match (self.lengths(), Lengths::of(field)) {
            (Some(_), Some(_)) => {}
            (None, None) => self.entry_mut().set_expiry(expiry_ms),
            _ => *self = StoredField::new(field),
        }
    }

    pub fn defragment(&mut self, relocator: &mut Relocator) {
        match self.lengths() {
            // SAFETY: the field owns this memory, which has this layout. The word gets the new address.
            Some(lengths) => self.0 = lengths.word(unsafe { relocator.relocate(self.address(), lengths.layout()) }),
            None => self.entry_mut().defragment(relocator),
        }
    }
}

impl TableItem for StoredField {
    #[inline]
    fn prefetch(&self) {
        prefetch_two_lines(self.address().as_ptr());
    }
}

impl Clone for StoredField {
    fn clone(&self) -> StoredField {
        StoredField::new(self.view())
    }
}

impl Drop for StoredField {
    fn drop(&mut self) {
        match self.lengths() {
            // SAFETY: the field owns this memory, which has this layout. It is freed once.
            Some(lengths) => unsafe { dealloc(self.address().as_ptr(), lengths.layout()) },
            // SAFETY: the field owns the entry, and nothing uses it afterwards.
            None => unsafe { ptr::drop_in_place(self.entry_mut()) },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_change_between_all_forms() {
        let text: Vec<u8> = (0..5000).map(|at| (at % 251) as u8).collect();
        let forms = [0, 1, 15, 16, 17, 255, 256, 5000].map(|len| [(len, None), (len, Some(7))]).concat();
        for name in [0, 1, 16, 255, 256].map(|len| &text[3..3 + len]) {
            for (first, second) in forms.iter().flat_map(|first| forms.iter().map(move |second| (first, second))) {
                let old = FieldRef { name, value: &text[..first.0], expiry_ms: first.1 };
                let new = FieldRef { name, value: &text[5000 - second.0..], expiry_ms: second.1 };
                let mut field = StoredField::new(old);
                let mut copy = field.clone();
                field.set(new.value, new.expiry_ms);
                copy.set_expiry(new.expiry_ms);
                assert_eq!((field.view(), copy.view()), (new, FieldRef { expiry_ms: new.expiry_ms, ..old }));
                assert_eq!(field.memory_bytes(), StoredField::new(new).memory_bytes());
            }
        }
    }

    #[test]
    fn a_short_field_has_no_header() {
        let field = StoredField::new(FieldRef { name: &[1; 16], value: &[2; 16], expiry_ms: None });
        assert_eq!((field.memory_bytes(), size_of::<Option<StoredField>>()), (32, 8));
    }
}
