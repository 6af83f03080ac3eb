//! Compares random suggestions with a plain list, and compares scores with those of Redis.

#[allow(dead_code)]
mod support;

use std::collections::BTreeMap;

use cairn_search::{Completion, Suggestion, Suggestions};
use support::Random;

fn complete(all: &Suggestions, prefix: &str, is_fuzzy: bool, count: usize) -> Vec<(String, f32)> {
    let found = all.complete(Completion { prefix: prefix.as_bytes(), is_fuzzy, count }, &|| false).unwrap();
    found.iter().map(|one| (String::from_utf8(one.text.into()).unwrap(), one.score)).collect()
}

fn text(random: &mut Random, length_max: usize) -> String {
    (0..1 + random.below(length_max)).map(|_| ['a', 'b', 'B', 'ä', 'Ä', '字'][random.below(6)]).collect()
}

/// Returns true if at most one edit makes `typed` the start of `text`.
fn begins_near(text: &[char], typed: &[char]) -> bool {
    let same = text.iter().zip(typed).take_while(|(one, other)| one == other).count();
    let skips = |of_text: usize, of_typed: usize| {
        text.get(same + of_text..).is_some_and(|rest| rest.starts_with(&typed[same + of_typed..]))
    };
    same == typed.len() || skips(1, 1) || skips(0, 1) || skips(1, 0)
}

fn scan(model: &BTreeMap<String, f32>, prefix: &str, is_fuzzy: bool) -> Vec<(String, f32)> {
    let typed: Vec<char> = prefix.to_lowercase().chars().collect();
    let scored = |(text, score): (&String, &f32)| {
        let letters: Vec<char> = text.to_lowercase().chars().collect();
        let score = match letters.strip_prefix(&typed[..]) {
            Some([]) => i32::MAX as f32,
            Some(_) => *score,
            None if is_fuzzy && begins_near(&letters, &typed) => (f64::from(*score) * (-2_f64).exp()) as f32,
            None => return None,
        };
        Some((text.clone(), (f64::from(score) / (1.0 + letters.len().abs_diff(prefix.len()) as f64).sqrt()) as f32))
    };
    let mut all: Vec<_> = model.iter().filter_map(scored).collect();
    all.sort_by(|one, other| other.1.total_cmp(&one.1));
    all
}

#[test]
fn completions_are_those_of_a_scan() {
    for mut random in Random::all(2) {
        let (mut all, mut model) = (Suggestions::default(), BTreeMap::new());
        for step in 0..3000 {
            let (text, score) = (text(&mut random, 7), random.below(50) as f32 - 5.0);
            if random.below(4) == 0 {
                assert_eq!(all.remove(text.as_bytes()), model.remove(&text).is_some());
            } else {
                let payload = vec![b'p'; [0, 9, 3000][random.below(21) / 10]];
                all.insert(Suggestion { text: text.as_bytes(), score, payload: &payload });
                model.insert(text, score);
            }
            if step % 40 == 0 {
                let (prefix, is_fuzzy, count) =
                    (self::text(&mut random, 4), random.below(2) == 0, 1 + random.below(20));
                let expected = scan(&model, &prefix, is_fuzzy);
                assert_eq!(complete(&all, &prefix, is_fuzzy, count), expected[..count.min(expected.len())], "{prefix}");
            }
        }
        let copy = all.clone();
        model.keys().for_each(|text| assert!(all.remove(text.as_bytes())));
        assert_eq!((all.len(), copy.len(), copy.iter().count()), (0, model.len(), model.len()));
    }
}

#[test]
fn scores_are_those_of_redis() {
    let mut all = Suggestions::default();
    for (text, score) in [("hello", 3.0), ("Hello World", 1.0)] {
        all.insert(Suggestion { text: text.as_bytes(), score, payload: b"" });
    }
    for (prefix, expected) in [
        ("hel", [1.732_050_8, 0.333_333_34]),
        ("HELLO", [2_147_483_648.0, 0.377_964_47]),
        ("hal", [0.234_407_59, 0.045_111_76]),
    ] {
        assert!(complete(&all, prefix, true, 5).iter().map(|(_, score)| *score).eq(expected), "{prefix}");
    }
}
