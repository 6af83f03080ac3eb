//! The bytes of a string or a packed collection that are stored outside their entry.
//!
//! The entry has three words in place of the value: the address of the bytes, their length, and a word for their owner.
//!
//! | field for the value length | owner | third word |
//! |---|---|---|
//! | [`OWNED`] | a vector that begins at the address | its capacity |
//! | [`SHARED`] | the buffer of a [`SharedString`] | the pointer of its `Arc` |

#![allow(unsafe_code)]

use std::mem::ManuallyDrop;
use std::sync::Arc;

use super::{EXTERNAL, Entry, EntryRef, HEADER_BYTES, StringEncoding};
use crate::store::shared_string::SharedString;

const OWNED: u16 = 0;
const SHARED: u16 = 1;

impl<'a> EntryRef<'a> {
    /// Returns the three words. The value must be external.
    #[inline]
    fn external_words(self) -> [usize; 3] {
        debug_assert!(self.meta() & EXTERNAL != 0);
        let at = self.value_offset();
        [0, 8, 16].map(|offset| usize::from_ne_bytes(self.read(at + offset)))
    }

    #[inline]
    pub(super) fn external_value(self) -> &'a [u8] {
        let [address, len, _] = self.external_words();
        // SAFETY: the words describe initialised bytes, whose owner lives as long as the entry.
        unsafe { std::slice::from_raw_parts(address as *const u8, len) }
    }

    #[inline]
    pub(super) fn is_shared(self) -> bool {
        self.meta() & EXTERNAL != 0 && self.value_len_field() == SHARED
    }

    /// Returns the buffer of a shared string. The entry stays its owner.
    fn shared_buffer(self) -> Option<ManuallyDrop<Arc<Vec<u8>>>> {
        // SAFETY: with `SHARED`, the word comes from `Arc::into_raw`, and the entry owns one count of this `Arc`.
        let buffer = || unsafe { Arc::from_raw(self.external_words()[2] as *const Vec<u8>) };
        self.is_shared().then(|| ManuallyDrop::new(buffer()))
    }

    fn shared_string(self) -> Option<SharedString> {
        let (buffer, [address, len, _]) = (self.shared_buffer()?, self.external_words());
        let start = address - buffer.as_ptr().addr();
        Some(SharedString { buffer: Arc::clone(&buffer), range: start..start + len })
    }

    /// Returns the size of the external buffer, or 0 if there is none.
    #[inline]
    pub(super) fn external_capacity(self) -> usize {
        match self.meta() & EXTERNAL {
            0 => 0,
            _ => self.shared_buffer().map_or(self.external_words()[2], |buffer| buffer.capacity()),
        }
    }
}

impl Entry {
    /// Creates an entry with a string, without a copy of its bytes.
    pub fn new_shared(key: &[u8], value: SharedString, expiry_ms: Option<u64>, lru: u32) -> Entry {
        let mut entry = Entry::new_string(key, b"", expiry_ms, StringEncoding::Auto, lru);
        entry.convert_to_external(Vec::new());
        entry.set_shared(value);
        entry
    }

    /// Like [`Entry::set_value`], without a copy of the bytes.
    pub fn set_shared_value(&mut self, value: SharedString) {
        let view = self.view();
        self.replace(Entry::new_shared(view.key(), value, view.expiry_ms(), view.lru()));
    }

    /// Returns the string without a copy. Later changes of the entry do not change the result.
    ///
    /// # Panics
    /// If the value is not an external string.
    pub fn share_value(&mut self) -> SharedString {
        assert!(self.view().is_string() && self.view().meta() & EXTERNAL != 0, "only a long string can be shared");
        if !self.view().is_shared() {
            let value = self.take_external().into();
            self.set_shared(value);
        }
        self.view().shared_string().expect("the string is shared")
    }

    /// Stores `value` outside the entry. The present value must be inline and empty.
    pub(super) fn convert_to_external(&mut self, value: Vec<u8>) {
        let key_len = self.view().key_len_field();
        let mut moved = Entry::allocate(self.view().meta() | EXTERNAL, key_len, OWNED, self.view().lru());
        moved.write(HEADER_BYTES, self.view().slice(HEADER_BYTES, self.view().value_offset() - HEADER_BYTES));
        moved.set_external(value);
        // `moved` now owns the box of a long key. `free_shallow` does not free it.
        let old = std::mem::replace(self, moved);
        old.free_shallow();
    }

    /// Takes the external bytes out and leaves an empty vector. So a panic cannot free them twice.
    pub(super) fn take_external(&mut self) -> Vec<u8> {
        if let Some(shared) = self.view().shared_string() {
            self.drop_external();
            return shared.into_vec();
        }
        let [address, len, capacity] = self.view().external_words();
        self.set_external(Vec::new());
        // SAFETY: these are the parts of the vector that `set_external` stored. The entry no longer has them.
        unsafe { Vec::from_raw_parts(address as *mut u8, len, capacity) }
    }

    /// Frees the external bytes, unless they have another owner. Leaves an empty vector.
    pub(super) fn drop_external(&mut self) {
        let Some(buffer) = self.view().shared_buffer() else { return drop(self.take_external()) };
        self.set_external(Vec::new());
        drop(ManuallyDrop::into_inner(buffer));
    }

    /// Exchanges the external bytes of two entries.
    pub(super) fn swap_external(&mut self, other: &mut Entry) {
        let [own, others] = [self.view(), other.view()].map(|view| (view.value_len_field(), view.external_words()));
        self.write_external(others.0, others.1);
        other.write_external(own.0, own.1);
    }

    /// Stores an external vector. Does not free the bytes that were stored before.
    pub(super) fn set_external(&mut self, value: Vec<u8>) {
        let mut value = ManuallyDrop::new(value);
        self.write_external(OWNED, [value.as_mut_ptr() as usize, value.len(), value.capacity()]);
    }

    /// Like [`Entry::set_external`], for a shared string.
    fn set_shared(&mut self, value: SharedString) {
        let (address, len) = (value.as_ptr() as usize, value.len());
        self.write_external(SHARED, [address, len, Arc::into_raw(value.buffer) as usize]);
    }

    fn write_external(&mut self, owner: u16, [address, len, owner_word]: [usize; 3]) {
        assert!(self.view().meta() & EXTERNAL != 0, "the entry must have room for the three words");
        let at = self.view().value_offset();
        self.write(6, &owner.to_ne_bytes());
        self.write_pair(at, address, len);
        self.write(at + 16, &owner_word.to_ne_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::random::Rng;

    #[test]
    fn changes_of_an_entry_leave_its_shared_strings_unchanged() {
        let mut rng = Rng::from_seed(1);
        let mut buffers = Vec::new();
        let (mut entry, mut model) = (Entry::new_string(b"key", b"", None, StringEncoding::Auto, 0), Vec::new());
        let mut shared: Vec<(SharedString, Vec<u8>)> = Vec::new();
        for step in 0..3000 {
            let value = vec![step as u8; [10, 5000, 5001, 9000][rng.below(4) as usize]];
            match rng.below(8) {
                0 => {
                    entry.set_value(&value, StringEncoding::Auto);
                    model = value;
                }
                1 => {
                    let buffer = Arc::new([&b"head"[..], &value, b"tail"].concat());
                    entry.set_shared_value(SharedString { buffer, range: 4..4 + value.len() });
                    model = value;
                }
                2 => {
                    model.resize(value.len(), 0);
                    model[3] = step as u8;
                    entry.resize_value(value.len())[3] = step as u8;
                }
                3 => entry.set_expiry((step % 2 == 0).then_some(step)),
                4 => entry = entry.with_new_key(&vec![b'k'; [3, 300][step as usize % 2]]),
                5 => entry = entry.view().clone_with_key(b"copy", 0),
                6 if model.len() > 4096 => shared.push((entry.share_value(), model.clone())),
                _ => shared.clear(),
            }
            assert!(entry.view().value() == model && entry.view().memory_bytes() >= model.len());
            assert!(shared.iter().all(|(string, bytes)| **string == bytes[..]));
            buffers.extend(entry.view().shared_buffer().map(|buffer| Arc::downgrade(&buffer)));
        }
        drop((entry, shared));
        assert!(buffers.len() > 100 && buffers.iter().all(|buffer| buffer.strong_count() == 0));
    }
}
