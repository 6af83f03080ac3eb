//! Vector sets: recall against an exact scan, the invariants of the graph, and the replay of changes.

mod support;

use std::collections::BTreeSet;
use std::sync::Mutex;

use cairn_vector::{Changes, Coding, Content, Filter, ParsedChanges, Projection, SetQuery, Stopped, VectorSet};
use support::{Random, add, new_set};

const DIMENSION: usize = 24;

fn names(set: &VectorSet, query: SetQuery<'_>) -> Vec<Vec<u8>> {
    set.view().search(query, &|| false).unwrap().iter().map(|(element, _)| element.name().to_vec()).collect()
}

/// Also checks that each search has as many results as the scan.
fn recall(set: &VectorSet, filter: Option<&Filter>, random: &mut Random) -> f64 {
    let (mut hits, mut total) = (0, 0);
    for _ in 0..200 {
        let query = SetQuery { code: &set.settings().encode(random.clustered(DIMENSION)), count: 10, ef: None, filter };
        let (exact, found) = (names(set, query), names(set, SetQuery { ef: Some(40), ..query }));
        assert_eq!(found.len(), exact.len());
        (hits, total) = (hits + found.iter().filter(|name| exact.contains(name)).count(), total + exact.len());
    }
    hits as f64 / total as f64
}

fn filled(count: usize, coding: Coding, random: &mut Random) -> VectorSet {
    let mut set = new_set(DIMENSION, coding, 16);
    (0..count).for_each(|number| assert!(add(&mut set, number, random.clustered(DIMENSION), &mut Changes::default())));
    set
}

/// Returns the elements in their order, with their links.
fn described(content: &Content) -> Vec<String> {
    let describe = |node| {
        let element = content.element(node);
        let links = |layer| element.links(layer).map(|other| other.node()).collect::<BTreeSet<_>>();
        let layers: Vec<_> = (0..=element.level()).map(links).collect();
        format!("{:?} {:?} {:?} {layers:?}", element.name(), element.attributes(), element.code())
    };
    (0..content.len() as u32).map(describe).chain([content.highest_id().to_string()]).collect()
}

fn reachable_count(set: &VectorSet) -> usize {
    let (mut reached, mut open) = (BTreeSet::from([0]), vec![0]);
    while let Some(node) = open.pop() {
        open.extend(set.element(node).links(0).map(|other| other.node()).filter(|other| reached.insert(*other)));
    }
    reached.len()
}

#[test]
fn recall_and_memory_stay_after_each_vector_was_replaced_three_times() {
    let random = &mut Random::all(1).next().unwrap();
    let mut set = filled(3000, Coding::Bytes, random);
    let (first_recall, first_bytes) = (recall(&set, None, random), set.memory_bytes());
    for number in 0..9000 {
        assert!(!add(&mut set, number % 3000, random.clustered(DIMENSION), &mut Changes::default()));
    }
    set.assert_valid();
    assert!(first_recall > 0.97 && recall(&set, None, random) > first_recall - 0.015, "{first_recall}");
    assert_eq!((set.memory_bytes(), reachable_count(&set)), (first_bytes, 3000));
}

#[test]
fn removals_free_memory_and_keep_the_recall() {
    let random = &mut Random::all(1).next().unwrap();
    let mut set = filled(6000, Coding::Floats, random);
    let full_bytes = set.memory_bytes();
    for number in (0..6000).filter(|number| number % 4 > 0) {
        assert!(set.remove(format!("e{number}").as_bytes(), &mut Changes::default()));
    }
    set.assert_valid();
    assert!(recall(&set, None, random) > 0.97 && set.memory_bytes() < full_bytes / 3);
}

#[test]
fn filters_of_any_width_find_all_their_results() {
    let random = &mut Random::all(1).next().unwrap();
    let set = filled(4000, Coding::Bytes, random);
    for text in [".n % 2 == 0", ".n % 10 == 0", ".n % 100 == 0", ".n < 10", ".n == 3999"] {
        let found = recall(&set, Some(&Filter::parse(text.as_bytes()).unwrap()), random);
        assert!(found > 0.95, "{text}: {found}");
    }
    let query = SetQuery { code: set.element(0).code(), count: 10, ef: None, filter: None };
    assert_eq!(set.view().search(query, &|| true).err(), Some(Stopped));
}

#[test]
fn equal_and_invalid_vectors_hide_no_others() {
    let random = &mut Random::all(1).next().unwrap();
    for coding in [Coding::Bytes, Coding::Floats] {
        let mut set = new_set(DIMENSION, coding, 16);
        for number in 0..4000 {
            let odd = vec![random.pick(&[0.0, 0.0, 1.0, 1.0, f32::NAN, f32::INFINITY]); DIMENSION];
            let values = if number % 2 == 0 { odd } else { random.clustered(DIMENSION) };
            add(&mut set, number, values, &mut Changes::default());
        }
        set.assert_valid();
        let found = recall(&set, None, random);
        assert!(found > 0.93 && reachable_count(&set) == 4000, "{coding:?}: {found}");
    }
}

#[test]
fn a_replay_and_a_rebuild_give_the_same_graph() {
    for mut random in Random::all(12) {
        let (coding, m) = (random.pick(&[Coding::Bytes, Coding::Floats, Coding::Bits]), random.pick(&[4, 5, 40]));
        let [mut set, mut replayed] = [(); 2].map(|()| new_set(5, coding, m));
        let (mut frozen, name_count) = (None, random.pick(&[3, 300]));
        for step in 0..900 {
            let (number, mut changes) = (random.below(name_count), Changes::new());
            let name = format!("e{number}").into_bytes();
            match random.below(if step > 600 { 5 } else { 10 }) {
                0..3 => set.remove(&name, &mut changes),
                3 => set.set_attributes(&name, random.pick(&[b"", b"{}"]), &mut changes),
                _ => add(&mut set, number, random.vector(5), &mut changes),
            };
            ParsedChanges::parse(changes.bytes()).unwrap().apply(&mut replayed);
            frozen = frozen.or((step == 450).then(|| (Content::clone(&set), described(&set), set.view())));
        }
        set.assert_valid();
        assert_eq!(described(&replayed), described(&set));

        let ((content, expected, _), mut changes) = (frozen.unwrap(), Changes::new());
        changes.create(content.settings());
        (0..content.len() as u32).for_each(|node| changes.rebuild(&content, node));
        let parsed = ParsedChanges::parse(changes.bytes()).unwrap();
        let mut rebuilt = VectorSet::new(parsed.creation.clone().unwrap());
        parsed.apply(&mut rebuilt);
        assert_eq!(described(&rebuilt), expected);

        // Damaged changes are refused, or they leave a valid set.
        for _ in 0..100 {
            let mut bytes = changes.bytes().to_vec();
            let at = random.below(bytes.len());
            bytes[at] = random.below(256) as u8;
            let Some(parsed) = ParsedChanges::parse(&bytes) else { continue };
            let mut damaged = parsed.creation.clone().map_or_else(|| set.clone(), VectorSet::new);
            parsed.apply(&mut damaged);
            damaged.assert_valid();
        }
    }
}

#[test]
fn the_graph_stays_valid_under_concurrent_changes_and_searches() {
    let set = Mutex::new(new_set(DIMENSION, Coding::Bytes, 16));
    let work = |mut random: Random| {
        for _ in 0..2500 {
            let name = format!("e{}", random.below(2500)).into_bytes();
            let (view, code, mut insertion, count) = {
                let set = set.lock().unwrap();
                let code = set.settings().encode(random.clustered(DIMENSION));
                (set.view(), code.clone(), set.begin_insertion(&name, code, 64), set.len().min(10))
            };
            let found =
                view.search(SetQuery { code: &code, count: 10, ef: Some(10), filter: None }, &|| false).unwrap();
            assert_eq!(found.iter().map(|(element, _)| element.name()).collect::<BTreeSet<_>>().len(), count);
            insertion.find_neighbors(view);
            std::thread::yield_now();
            match random.below(4) {
                0 => set.lock().unwrap().remove(&name, &mut Changes::default()),
                _ => set.lock().unwrap().add(&name, None, insertion, &mut Changes::default()),
            };
        }
    };
    std::thread::scope(|scope| Random::all(4).for_each(|random| drop(scope.spawn(move || work(random)))));
    let set = set.into_inner().unwrap();
    set.assert_valid();
    assert!(recall(&set, None, &mut Random::all(1).next().unwrap()) > 0.97);
}

#[test]
fn a_projection_has_the_rows_of_a_hadamard_matrix() {
    let projection = Projection::standard(4, 3).unwrap();
    assert_eq!(projection.apply(&[1.0, 2.0, 4.0, 8.0]), [7.5, -2.5, -4.5]);
    assert_eq!(Projection::from_bytes(4, 3, &projection.to_bytes()), Some(projection));
    assert_eq!(Projection::standard(1 << 16, 1 << 9), None);
}
