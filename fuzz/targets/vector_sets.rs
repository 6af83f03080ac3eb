//! Fuzz target: the filters of VSIM, the stored changes of a vector set, and the saved graph of a field.
//!
//! - Nothing panics.
//! - After any changes, the graph is valid, a search finds all elements, and elements can be added and removed.
#![no_main]

use cairn_vector::{
    Changes, Coding, FieldSettings, FieldVectors, Filter, GraphSettings, LoadedGraph, Metric, NumberType,
    ParsedChanges, SetQuery, Settings, VectorSet,
};
use libfuzzer_sys::fuzz_target;

fn add(set: &mut VectorSet, number: u8) {
    let values = (0..set.settings().dimension).map(|at| (f32::from(number) * (at + 1) as f32).sin()).collect();
    let insertion = set.begin_insertion(&[number], set.settings().encode(values), 8);
    set.add(&[number], None, insertion, &mut Changes::default());
}

fn check_changes(changes: &ParsedChanges<'_>) {
    let usual = Settings { dimension: 1, coding: Coding::Bytes, m: 4, projection: None };
    let mut set = VectorSet::new(changes.creation.clone().unwrap_or(usual));
    if changes.creation.is_none() {
        (0..30).for_each(|number| add(&mut set, number));
    }
    changes.apply(&mut set);
    set.assert_valid();
    add(&mut set, 200);
    for count in [1, set.len()] {
        let query = SetQuery { code: set.element(0).code(), count, ef: Some(1), filter: None };
        assert_eq!(set.view().search(query, &|| false).map(|found| found.len()), Ok(count));
    }
    while !set.is_empty() {
        let name = set.element(0).name().to_vec();
        assert!(set.remove(&name, &mut Changes::default()));
        set.assert_valid();
    }
}

fn check_saved_graph(nodes: &[u8]) {
    let graph = Some(GraphSettings { m: 2, ef: 8 });
    let settings = FieldSettings { numbers: NumberType::ALL[4], dimension: 1, metric: Metric::Euclidean, graph };
    let Some(graph) = LoadedGraph::of_nodes(settings, nodes) else { return };
    let mut field = FieldVectors::new(settings);
    field.load(graph);
    field.assert_valid();
    (0..20).for_each(|number| field.add(number.into(), 0, &[number]));
    // A node can be linked to orphans, whose codes are unknown.
    while let Some(mut linking) = field.begin_linking() {
        linking.find_neighbors();
        field.end_linking(linking);
    }
    while field.remove_orphan() {
        field.assert_valid();
    }
}

fuzz_target!(|input: &[u8]| {
    let (text, attributes) = input.split_at(input.iter().position(|byte| *byte == b'\n').unwrap_or(input.len()));
    if let Ok(filter) = Filter::parse(text) {
        filter.accepts(attributes);
    }
    ParsedChanges::parse(input).iter().for_each(check_changes);
    check_saved_graph(input);
});
