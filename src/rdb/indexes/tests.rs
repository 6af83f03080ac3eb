//! Definitions must come back from an RDB file with the same meaning.

use std::sync::Arc;

use cairn_search::{Definition, Dictionary, Item, NamedDefinition, Synonyms};

use crate::base::random::Rng;
use crate::rdb::{RdbEvent, RdbReadOptions, RdbReader, RdbWriteOptions, RdbWriter};

const DEFINITIONS: [&str; 6] = [
    "SCHEMA t TEXT SORTABLE weight TEXT SCHEMA ADD nostem TAG SCHEMA ADD separator GEOSHAPE SCHEMA ADD flat GEO",
    "SCHEMA a TEXT",
    "TEMPORARY 90 LANGUAGE tagalog SCHEMA a TEXT PHONETIC dm:en b GEOSHAPE FLAT c GEOSHAPE INDEXMISSING",
    "PREFIX 2 a: b: NOOFFSETS NOFREQS STOPWORDS 2 x y SCHEMA t AS title TEXT WEIGHT 2.5 NOSTEM WITHSUFFIXTRIE SORTABLE \
     g TAG SEPARATOR ; CASESENSITIVE INDEXEMPTY INDEXMISSING n NUMERIC SORTABLE UNF NOINDEX place GEO",
    "ON JSON FILTER @n>1 LANGUAGE yiddish LANGUAGE_FIELD $.l SCORE 0.3 SCORE_FIELD $.s PAYLOAD_FIELD $.p NOHL NOFIELDS \
     MAXTEXTFIELDS SKIPINITIALSCAN STOPWORDS 0 SCHEMA $.n AS n NUMERIC $.tags[*] TAG SORTABLE",
    "SCHEMA a VECTOR FLAT 6 TYPE INT8 DIM 3 DISTANCE_METRIC IP INDEXMISSING \
     b VECTOR HNSW 12 TYPE FLOAT16 DIM 9 DISTANCE_METRIC COSINE M 5 EF_CONSTRUCTION 6 EF_RUNTIME 7",
];

fn samples() -> Vec<Item> {
    let index = |(number, text): (u8, &str)| {
        let mut synonyms = Synonyms::default();
        (0..2 * number).for_each(|word| synonyms.add(&[b'g', word % 3], &[b'w', word / 2]));
        Item::Index(NamedDefinition {
            name: vec![b'i', number],
            aliases: (0..number).map(|alias| vec![number, alias]).collect(),
            definition: Arc::new(
                Definition::parse_stored(&text.split(' ').map(Vec::from).collect::<Vec<_>>()).unwrap(),
            ),
            synonyms: Arc::new(synonyms),
        })
    };
    let dictionary = Dictionary { name: b"d".to_vec(), words: ["One", "two"].map(Vec::from).into_iter().collect() };
    (0..).zip(DEFINITIONS).map(index).chain([Item::Dictionary(dictionary)]).collect()
}

fn file_of(indexes: &[Item]) -> Vec<u8> {
    let options = RdbWriteOptions { checksum: false, compression: false, ..RdbWriteOptions::default() };
    let (mut writer, entries) = (RdbWriter::new(Vec::new(), options).unwrap(), indexes.iter().map(Item::encode));
    writer.write_catalog(entries.collect::<Vec<_>>().iter().map(Vec::as_slice)).unwrap();
    writer.finish().unwrap()
}

fn read(file: &[u8]) -> Option<Vec<Item>> {
    let (mut reader, mut indexes) = (RdbReader::new(file, RdbReadOptions::default()).ok()?, Vec::new());
    while let RdbEvent::CatalogItem(entry) = reader.next().ok()? {
        indexes.extend(Item::decode(entry));
    }
    Some(indexes)
}

#[test]
fn definitions_keep_all_options() {
    let without_arguments = |item: &Item| {
        let mut item = item.clone();
        if let Item::Index(index) = &mut item {
            let definition = Arc::make_mut(&mut index.definition);
            (definition.arguments, definition.places) = Default::default();
        }
        item
    };
    let (written, found) = (samples(), read(&file_of(&samples())).unwrap());
    assert!(written.iter().map(without_arguments).eq(found.iter().map(without_arguments)), "{found:#?}");
}

#[test]
fn a_damaged_definition_is_refused_or_can_be_written_again() {
    let (mut random, file, mut accepted_count) = (Rng::from_seed(1), file_of(&samples()), 0);
    for _ in 0..5000 {
        let mut damaged = file.clone();
        damaged[random.below(file.len() as u64) as usize] = random.below(8) as u8;
        if let Some(indexes) = read(&damaged) {
            assert_eq!(read(&file_of(&indexes)).map(|again| again.len()), Some(indexes.len()));
            accepted_count += 1;
        }
    }
    assert!((100..4900).contains(&accepted_count), "{accepted_count}");
}
