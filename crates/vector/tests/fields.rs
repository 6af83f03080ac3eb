//! The saved graph of a field.

use cairn_vector::{FieldSettings, FieldVectors, GraphSettings, LoadedGraph, Metric, NumberType};

const SETTINGS: FieldSettings = FieldSettings {
    numbers: NumberType::Float32,
    dimension: 40,
    metric: Metric::Cosine,
    graph: Some(GraphSettings { m: 4, ef: 20 }),
};
/// The graph of the documents of `add_documents`.
const FIXTURE: &[u8] = include_bytes!("../../../tests/fixtures/vector-graph-v1");

fn add_documents(field: &mut FieldVectors) {
    for document in 0..100_u16 {
        let values = (1..=40_u32).map(|at| ((u32::from(document) + 1) * at * at % 101) as f32 - 50.0);
        field.add(document.into(), document, &values.flat_map(f32::to_le_bytes).collect::<Vec<_>>());
    }
}

#[test]
fn a_graph_of_version_1_needs_no_repair() {
    let mut field = FieldVectors::new(SETTINGS);
    field.load(LoadedGraph::decode(SETTINGS, FIXTURE).unwrap());
    add_documents(&mut field);
    field.assert_valid();
    assert_eq!((field.node_count(), field.backlog()), (100, 0));
    assert_eq!(field.save().encode(), FIXTURE);
}

#[test]
fn each_damaged_byte_is_noticed() {
    for at in 0..FIXTURE.len() {
        let mut damaged = FIXTURE.to_vec();
        damaged[at] ^= 1;
        assert!(LoadedGraph::decode(SETTINGS, &damaged).is_none());
        assert!(LoadedGraph::decode(SETTINGS, &FIXTURE[..at]).is_none());
    }
}
