//! Tests of entries.

use super::*;

#[test]
fn a_panic_while_a_value_grows_frees_it_once() {
    let mut entry = Entry::new_string(b"key", &[b'v'; 100_000], None, StringEncoding::Raw, 1);
    let grown = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| entry.resize_value(usize::MAX).len()));
    assert!(grown.is_err());
    assert_eq!((entry.view().key(), entry.view().value()), (&b"key"[..], &b""[..]));
}

#[test]
fn entries_of_all_sizes_keep_key_value_and_expiry() {
    for key_len in [0, 1, 16, 300, 65_535, 65_536, 100_000] {
        for value_len in [0, 1, 44, 45, 4096, 4097, 70_000] {
            let (key, value) = (vec![b'k'; key_len], vec![b'v'; value_len]);
            let mut entry = Entry::new_string(&key, &value, None, StringEncoding::Auto, 77);
            for expiry_ms in [None, Some(5), Some(6), None, Some(7)] {
                entry.set_expiry(expiry_ms);
                assert_eq!((entry.view().key(), entry.view().value()), (&key[..], &value[..]));
                assert_eq!((entry.view().expiry_ms(), entry.view().lru()), (expiry_ms, 77));
            }
            for new_len in [0, 3, 4096, 5000, 10] {
                entry.resize_value(new_len).fill(b'x');
                assert_eq!((entry.view().key(), entry.view().value()), (&key[..], &vec![b'x'; new_len][..]));
                assert_eq!(entry.view().expiry_ms(), Some(7));
                entry.set_value(&value, StringEncoding::Auto);
                assert_eq!(entry.view().value(), &value[..]);
            }
        }
    }
}

#[test]
fn a_longer_value_keeps_its_bytes_and_ends_with_zeros() {
    let mut entry = Entry::new_string(b"k", b"ab", None, StringEncoding::Auto, 0);
    assert_eq!(entry.resize_value(4), b"ab\0\0");
    assert_eq!(&entry.resize_value(5000)[..4], b"ab\0\0");
    assert_eq!(entry.resize_value(1), b"a");
}

#[test]
fn a_new_key_keeps_value_expiry_and_encoding() {
    let long = vec![b'k'; 70_000];
    for from in [&b"from"[..], &long] {
        for to in [&b"to"[..], &b"a longer key"[..], &long] {
            for value_len in [0, 10, 4096, 4097, 100_000] {
                for expiry_ms in [None, Some(9)] {
                    let value = vec![b'7'; value_len];
                    let entry = Entry::new_string(from, &value, expiry_ms, StringEncoding::Raw, 5);
                    let copied = entry.view().clone_with_key(to, 6);
                    let moved = entry.with_new_key(to);
                    for (entry, lru) in [(copied, 6), (moved, 5)] {
                        let view = entry.view();
                        assert_eq!((view.key(), view.value()), (to, &value[..]));
                        assert_eq!((view.expiry_ms(), view.lru()), (expiry_ms, lru));
                        assert_eq!(view.encoding_name(), "raw");
                    }
                }
            }
        }
    }
}

struct TestCollection(Vec<u64>);

// SAFETY: no other type in these tests is stored as a large sorted set.
unsafe impl LargeCollection for TestCollection {
    fn static_value_type() -> ValueType {
        ValueType::Zset
    }

    fn value_type(&self) -> ValueType {
        Self::static_value_type()
    }

    fn len(&self) -> usize {
        self.0.len()
    }

    fn memory_bytes(&self) -> usize {
        size_of::<TestCollection>() + self.0.capacity() * size_of::<u64>()
    }

    fn readers(&mut self) -> Option<&mut crate::store::value_reader::Readers> {
        None
    }

    fn clone_boxed(&self) -> Box<dyn LargeCollection> {
        Box::new(TestCollection(self.0.clone()))
    }

    fn defragment_part(&mut self, _: &mut DefragCursor, relocator: &mut Relocator) -> bool {
        relocator.relocate_vec(&mut self.0);
        false
    }
}

#[test]
fn parts_of_inline_and_external_collections_are_replaced() {
    let mut model: Vec<u8> = Vec::new();
    let mut entry = Entry::new_packed(b"key", ValueType::Hash, Encoding::PackedAlternative, b"", Some(9), 1);
    for round in 0..3000_usize {
        let (start, removed) = (round * 7 % (model.len() + 1), round * 13 % 60);
        let end = (start + removed).min(model.len());
        // The value grows beyond the inline limit and shrinks again.
        let insert = vec![round as u8; if round % 2000 < 1000 { 40 } else { 20 }];
        model.splice(start..end, insert.iter().copied());
        entry.splice(start..end, &insert);
        assert_eq!(entry.view().value(), &model[..], "round {round}");
    }
    model[0] = 1;
    entry.packed_mut()[0] = 1;
    let view = entry.view();
    assert_eq!((view.key(), view.value(), view.expiry_ms()), (&b"key"[..], &model[..], Some(9)));
    assert_eq!((view.value_type(), view.collection_encoding()), (ValueType::Hash, Encoding::PackedAlternative));
    entry.set_packed(Encoding::Packed, b"abc");
    assert_eq!((entry.view().value(), entry.view().collection_encoding()), (&b"abc"[..], Encoding::Packed));
}

#[test]
fn large_collections_move_with_their_entry_and_are_freed_once() {
    let mut entry = Entry::new_packed(b"key", ValueType::Zset, Encoding::Packed, b"xyz", Some(9), 1);
    entry.convert_to_large(Box::new(TestCollection(vec![1; 1000])));
    entry.set_expiry(None);
    entry.downcast_large_mut::<TestCollection>().0.push(2);
    let copied = entry.view().clone_with_key(b"copy", 2);
    entry.downcast_large_mut::<TestCollection>().0.clear();
    assert!(entry.view().is_empty_collection() && !copied.view().is_empty_collection());
    assert!(copied.view().memory_bytes() > 8000);
    let mut moved = copied.with_new_key(&[b'k'; 70_000]);
    assert_eq!(moved.view().downcast_large::<TestCollection>().0.len(), 1001);
    assert_eq!((moved.view().key().len(), moved.view().collection_encoding()), (70_000, Encoding::Large));
    moved.set_value(b"text", StringEncoding::Auto);
    assert_eq!((moved.view().value_type(), moved.view().value()), (ValueType::String, &b"text"[..]));
}

#[test]
fn encoding_depends_on_how_a_string_was_written() {
    let entry = |value: &[u8], encoding| Entry::new_string(b"k", value, None, encoding, 0).view().encoding_name();
    assert_eq!(entry(b"12", StringEncoding::Auto), "int");
    assert_eq!(entry(b"012", StringEncoding::Auto), "embstr");
    assert_eq!(entry(&[b'x'; 45], StringEncoding::Auto), "raw");
    assert_eq!(entry(b"12", StringEncoding::Raw), "raw");
    assert_eq!(entry(b"12", StringEncoding::NotInteger), "embstr");
}
