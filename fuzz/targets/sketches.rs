//! Fuzz target: the stored forms of the sketches, and the headers of LOADCHUNK.
//!
//! - Nothing panics, and nothing allocates more than its room.
//! - A sketch that was accepted takes items, and its head is accepted again.
#![no_main]

use cairn_sketch::{Bloom, Chunks, CountMin, Cuckoo, Error, Room, Sketch, TDigest, TopK};
use libfuzzer_sys::fuzz_target;

const ROOM: Room<'_> = &|bytes| bytes < 1 << 16;

fn check<S: Sketch>(loaded: Result<S, Error>, content: &[u8], change: impl Fn(&mut S, u8)) {
    let Ok(mut sketch) = loaded else { return };
    let count = sketch.part(0).map_or(0, <[u8]>::len).min(content.len());
    let _ = sketch.load_part(0, &content[..count]);
    (0..8).for_each(|item| change(&mut sketch, item));
    assert!(S::from_head(&sketch.head(), &|_| true).is_ok());
}

fuzz_target!(|input: &[u8]| {
    for loaded in [Bloom::from_head(input, ROOM), Bloom::from_header(input, ROOM)] {
        check(loaded, input, |filter, item| assert!(filter.add(&[item], ROOM).is_err() || filter.contains(&[item])));
    }
    for loaded in [Cuckoo::from_head(input, ROOM), Cuckoo::from_header(input, ROOM)] {
        check(loaded, input, |filter, item| assert!(filter.add(&[item], ROOM).is_err() || filter.remove(&[item])));
    }
    check(CountMin::from_head(input, ROOM), input, |sketch, item| {
        assert_eq!(sketch.add(&[item], 1), sketch.count(&[item]))
    });
    check(TopK::from_head(input, ROOM), input, |sketch, item| drop((sketch.add(&[item], 2), sketch.list())));
    check(TDigest::from_head(input, ROOM), input, |digest, item| {
        if let (Ok(()), Some(values)) = (digest.add(&[item.into()]), digest.distribution()) {
            assert!((values.min..=values.max).contains(&values.quantile(f64::from(item) / 7.0)));
        }
    });
});
