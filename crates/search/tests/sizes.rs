//! The counts and sizes of an index.

#[allow(dead_code)]
mod support;

use support::{new_index, row};

#[test]
fn counts_are_the_same_before_and_after_merges() {
    let index = new_index("SCHEMA t TEXT NOSTEM g TAG SORTABLE n NUMERIC", 2);
    for key in 0..200_u16 {
        let text = format!("red red w{}", key % 50);
        let _ = index.put(key, &key.to_le_bytes(), &row(&index, &[("t", &text), ("g", "a,b"), ("n", "1")]));
        let _ = index.snapshot();
    }
    let raw = index.snapshot().0.sizes();
    assert!(raw.raw_bytes > 0 && raw.records == 0, "{raw:?}");
    for expected_terms in [400, 52] {
        let snapshot = index.snapshot().0;
        assert_eq!(snapshot.count_terms(&|| false), Ok(51));
        let sizes = snapshot.sizes();
        assert_eq!((sizes.records, sizes.positions, sizes.position_bytes, sizes.raw_bytes), (1000, 600, 600, 0));
        assert!((expected_terms..=400).contains(&sizes.terms) && sizes.key_bytes >= 400, "{sizes:?}");
        assert!(sizes.tag_bytes > 0 && sizes.number_bytes > 0 && sizes.sortable_bytes > 0, "{sizes:?}");
        while index.work() {}
    }
}
