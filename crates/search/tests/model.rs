//! Random changes and queries against a plain scan.

mod support;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};

use cairn_search::{Index, Order, SearchOptions, Snapshot};
use support::{BY_SCORE, Random, new_index, parse, row};

const DEFINITION: &str = "SCHEMA t TEXT NOSTEM u TEXT NOSTEM g TAG SORTABLE INDEXMISSING n NUMERIC";
const SLOT_COUNT: usize = 16;

/// Words and tags are numbers. Small ones are common.
#[derive(Clone, PartialEq)]
struct Document {
    texts: [Vec<usize>; 2],
    tags: Vec<usize>,
    number: Option<i64>,
}

/// For each key, its document and the number of the change that gave it these values.
type Model = BTreeMap<usize, (Document, usize)>;

fn term(random: &mut Random) -> usize {
    let bound = [2, 5, 30, 400][random.below(4)];
    random.below(bound)
}

fn names(letter: &str, terms: &[usize], separator: &str) -> String {
    terms.iter().map(|term| format!("{letter}{term}")).collect::<Vec<_>>().join(separator)
}

fn random_document(random: &mut Random) -> Document {
    let mut terms = |count_max| (0..random.below(count_max)).map(|_| term(random)).collect();
    let (texts, tags) = ([terms(8), terms(3)], terms(3));
    Document { texts, tags, number: (random.below(8) > 0).then(|| term(random) as i64 - 3) }
}

fn slot_of(key: usize) -> u16 {
    (key % SLOT_COUNT) as u16
}

fn put(index: &Index, key: usize, Document { texts: [t, u], tags, number }: &Document) {
    let values = [
        names("w", t, " "),
        names("w", u, " "),
        names("g", tags, ","),
        number.map(|n| n.to_string()).unwrap_or_default(),
    ];
    let fields: Vec<_> = ["t", "u", "g", "n"]
        .into_iter()
        .zip(&values)
        .filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| (name, &value[..]))
        .collect();
    let _ = index.put(slot_of(key), key.to_string().as_bytes(), &row(index, &fields));
}

enum Condition {
    /// A word in one text field, or in both.
    Word(usize, Option<usize>),
    Prefix(usize),
    Phrase(usize, usize),
    Near(usize, usize),
    Tags(Vec<usize>),
    Range(i64, i64),
    NoTags,
    And(Box<[Condition; 2]>),
    Or(Box<[Condition; 2]>),
    Not(Box<Condition>),
}

impl Condition {
    fn random(random: &mut Random, depth: usize) -> Condition {
        let (one, other) = (term(random), term(random));
        match random.below(if depth == 0 { 8 } else { 16 }) {
            0 | 1 => Condition::Word(one, [None, Some(0), Some(1)][random.below(3)]),
            2 => Condition::Prefix(one),
            3 => Condition::Phrase(one, other),
            4 => Condition::Near(one, other),
            5 => Condition::Tags(vec![one, other]),
            6 => Condition::Range(one.min(other) as i64 - 3, one.max(other) as i64),
            7 => Condition::NoTags,
            8..12 => Condition::And(Box::new([0, 1].map(|_| Condition::random(random, depth - 1)))),
            12..15 => Condition::Or(Box::new([0, 1].map(|_| Condition::random(random, depth - 1)))),
            _ => Condition::Not(Box::new(Condition::random(random, depth - 1))),
        }
    }

    fn text(&self) -> String {
        match self {
            Condition::Word(word, field) => format!("({}w{word})", field.map_or("", |field| ["@t:", "@u:"][field])),
            Condition::Prefix(start) => format!("(w{start}*)"),
            Condition::Phrase(one, other) => format!("\"w{one} w{other}\""),
            Condition::Near(one, other) => format!("((w{one} w{other})=>{{$slop:1}})"),
            Condition::Tags(tags) => format!("@g:{{{}}}", names("g", tags, "|")),
            Condition::Range(low, high) => format!("@n:[{low} ({high}]"),
            Condition::NoTags => "ismissing(@g)".into(),
            Condition::And(both) => format!("({} {})", both[0].text(), both[1].text()),
            Condition::Or(both) => format!("({}|{})", both[0].text(), both[1].text()),
            Condition::Not(inner) => format!("(-{})", inner.text()),
        }
    }

    fn holds(&self, document: &Document) -> bool {
        let words = || document.texts.iter().flatten().copied();
        let follows = |one, other, distance| words().zip(words().skip(distance)).any(|pair| pair == (one, other));
        match *self {
            Condition::Word(word, None) => words().any(|found| found == word),
            Condition::Word(word, Some(field)) => document.texts[field].contains(&word),
            Condition::Prefix(start) => words().any(|word| {
                [word, word / 10, word / 100]
                    .iter()
                    .zip([0, 10, 100])
                    .any(|(head, least)| *head == start && word >= least)
            }),
            Condition::Phrase(one, other) => follows(one, other, 1),
            Condition::Near(one, other) => {
                (1..=2).any(|distance| follows(one, other, distance) || follows(other, one, distance))
            }
            Condition::Tags(ref tags) => tags.iter().any(|tag| document.tags.contains(tag)),
            Condition::Range(low, high) => document.number.is_some_and(|number| (low..high).contains(&number)),
            Condition::NoTags => document.tags.is_empty(),
            Condition::And(ref both) => both.iter().all(|one| one.holds(document)),
            Condition::Or(ref both) => both.iter().any(|one| one.holds(document)),
            Condition::Not(ref inner) => !inner.holds(document),
        }
    }
}

fn search(index: &Index, snapshot: &Snapshot, text: &str, options: &SearchOptions<'_>) -> (usize, Vec<(usize, f64)>) {
    let found = snapshot.search(&parse(index, text).unwrap(), options).unwrap();
    (found.total, found.hits.iter().map(|hit| (str::from_utf8(hit.key).unwrap().parse().unwrap(), hit.score)).collect())
}

fn check_query(index: &Index, snapshot: &Snapshot, model: &Model, random: &mut Random) {
    let (condition, count, has_filter) =
        (Condition::random(random, 2), [0, 1, 10, 5000][random.below(4)], random.below(4) == 0);
    let (field, is_descending) = (random.below(3), random.below(2) == 0);
    let order = if field == 0 { Order::Age } else { Order::Field { field: field + 1, is_descending } };
    let mut expected: Vec<_> = model
        .iter()
        .filter(|(key, (document, _))| condition.holds(document) && (!has_filter || slot_of(**key) < 5))
        .collect();
    let value = |document: &Document| match field {
        0 => Some((0, String::new())),
        1 => (!document.tags.is_empty()).then(|| (0, names("g", &document.tags, ","))),
        _ => document.number.map(|number| (number, String::new())),
    };
    expected.sort_by_cached_key(|(key, (document, change))| {
        (value(document), (field == 0).then_some(*change), key.to_string())
    });
    if field > 0 && is_descending {
        expected.reverse();
    }
    expected.sort_by_cached_key(|(_, (document, _))| value(document).is_none());
    let options = SearchOptions { order, count, filter: has_filter.then_some(&|slot, _: &[u8]| slot < 5), ..BY_SCORE };
    let (total, hits) = search(index, snapshot, &condition.text(), &options);
    let keys: Vec<usize> = expected.iter().take(count).map(|(key, _)| **key).collect();
    assert_eq!(
        (total, hits.iter().map(|hit| hit.0).collect()),
        (expected.len(), keys),
        "{} {order:?}",
        condition.text()
    );
}

fn change(index: &Index, model: &mut Model, random: &mut Random, key_count: usize, number: usize) {
    let key = random.below(key_count);
    match random.below(1000) {
        0 => {
            let is_kept = |key: usize| key.is_multiple_of(3);
            let _ = index.retain_in_slot(slot_of(key), |key| is_kept(str::from_utf8(key).unwrap().parse().unwrap()));
            model.retain(|other, _| slot_of(*other) != slot_of(key) || is_kept(*other));
        }
        1..200 => {
            let _ = index.remove(slot_of(key), key.to_string().as_bytes());
            model.remove(&key);
        }
        200..300 if let Some((document, _)) = model.get(&key) => put(index, key, document),
        _ => {
            let document = random_document(random);
            put(index, key, &document);
            if model.get(&key).is_none_or(|(old, _)| *old != document) {
                model.insert(key, (document, number));
            }
        }
    }
}

#[test]
fn an_index_has_the_matches_of_a_scan() {
    compare_with_a_scan(4);
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn many_indexes_have_the_matches_of_a_scan() {
    compare_with_a_scan(40);
}

fn compare_with_a_scan(seed_count: u64) {
    for mut random in Random::all(seed_count) {
        let (index, mut model) = (new_index(DEFINITION, 1 + random.below(3)), Model::new());
        let (key_count, mut number) = ([20, 300, 3000][random.below(3)], 0);
        let mut earlier = (index.snapshot().0, Model::new());
        for _ in 0..40 {
            for _ in 0..[1, 1, 5, 30, key_count][random.below(5)] {
                number += 1;
                change(&index, &mut model, &mut random, key_count, number);
            }
            (0..random.below(6)).for_each(|_| _ = index.work());
            check_query(&index, &earlier.0, &earlier.1, &mut random);
            earlier = (index.snapshot().0, model.clone());
            assert_eq!((index.statistics().documents, earlier.0.document_count()), (model.len(), model.len()));
            (0..4).for_each(|_| check_query(&index, &earlier.0, &model, &mut random));
        }
    }
}

#[test]
fn scores_do_not_depend_on_the_history() {
    for mut random in Random::all(4) {
        let (used, new, mut model) = (new_index(DEFINITION, 2), new_index(DEFINITION, 1), Model::new());
        for number in 0..2000 {
            change(&used, &mut model, &mut random, 500, number);
            if random.below(40) == 0 {
                let _ = used.snapshot();
                (0..random.below(4)).for_each(|_| _ = used.work());
            }
        }
        model.iter().for_each(|(key, (document, _))| put(&new, *key, document));
        for _ in 0..30 {
            let text = Condition::random(&mut random, 2).text();
            let all = search(&new, &new.snapshot().0, &text, &SearchOptions { count: 500, ..BY_SCORE });
            assert!(all.1.is_sorted_by(|one, other| one.1 >= other.1), "{text}");
            let first = all.1.into_iter().take(BY_SCORE.count).collect();
            assert_eq!(search(&used, &used.snapshot().0, &text, &BY_SCORE), (all.0, first), "{text}");
        }
    }
}

#[test]
fn a_document_that_keeps_matching_counts_once_during_changes_and_merges() {
    const KEY_COUNT: usize = 600;
    let (index, is_done) = (new_index(DEFINITION, 2), AtomicBool::new(false));
    let version =
        |number| Document { texts: [vec![0, number], Vec::new()], tags: vec![0], number: Some(number as i64) };
    (0..KEY_COUNT).for_each(|key| put(&index, key, &version(1)));
    std::thread::scope(|scope| {
        scope.spawn(|| {
            (2..30).for_each(|round| (0..KEY_COUNT).for_each(|key| put(&index, key * 7 % KEY_COUNT, &version(round))));
            is_done.store(true, Ordering::Relaxed);
        });
        for _ in 0..2 {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    index.work();
                }
            });
        }
        while !is_done.load(Ordering::Relaxed) {
            assert_eq!(search(&index, &index.snapshot().0, "w0 @g:{g0}", &BY_SCORE).0, KEY_COUNT);
        }
    });
    assert_eq!(search(&index, &index.snapshot().0, "@n==29", &BY_SCORE).0, KEY_COUNT);
}

#[test]
fn merges_limit_the_segments_and_the_memory() {
    const KEY_COUNT: usize = 4000;
    let (index, mut random) = (new_index(DEFINITION, 1), Random::all(1).next().unwrap());
    let mut bytes = Vec::new();
    for round in 0..5 {
        for key in 0..KEY_COUNT {
            put(&index, if round == 0 { key } else { random.below(KEY_COUNT) }, &random_document(&mut random));
            // Queries between the writes make small segments.
            if random.below(50) == 0 || key + 1 == KEY_COUNT {
                let _ = index.snapshot();
                while index.work() {}
                assert!(index.statistics().segments < 30);
            }
        }
        bytes.push(index.statistics().memory_bytes);
    }
    assert!(bytes.iter().all(|later| *later < bytes[0] * 13 / 10), "{bytes:?}");
    (0..SLOT_COUNT as u16).for_each(|slot| _ = index.retain_in_slot(slot, |_| false));
    while index.work() {}
    assert_eq!(index.statistics(), Default::default());
}

#[test]
fn the_best_hits_are_the_first_of_all_scored_matches() {
    for mut random in Random::all(6) {
        let index = new_index(DEFINITION, 1 + random.below(3));
        for number in 0..6000 {
            put(&index, random.below(5000), &random_document(&mut random));
            if number % 700 == 0 {
                let _ = index.snapshot();
                while index.work() {}
            }
        }
        let snapshot = index.snapshot().0;
        let tags = ["*", "@g:{g0}", "@g:{g20}", "@g:{g0} @g:{g1} @n:[-3 9]", "@g:{g0|g1}", "@g:{g1} w0"];
        for text in tags.into_iter().chain(["w0|w1|w7", "@n:[-3 0]", "@n:[50 60]", "@n==9", "-w0"]) {
            let query = parse(&index, text).unwrap();
            let matches = snapshot.matches(&query, &BY_SCORE).unwrap();
            let mut all: Vec<_> = matches.iter().map(|found| (found.score, found.key())).collect();
            all.sort_by(|one, other| other.0.total_cmp(&one.0).then(one.1.cmp(other.1)));
            for count in [1, 10, 200] {
                let hits = snapshot.search(&query, &SearchOptions { count, ..BY_SCORE }).unwrap().hits;
                let found: Vec<_> = hits.iter().map(|hit| (hit.score, hit.key)).collect();
                assert_eq!(found, all[..count.min(all.len())], "{text}");
            }
        }
    }
}
