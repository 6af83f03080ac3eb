//! Compares hits, scores and the values of expressions with recorded answers of Redis 8.8.
//! `tests/modules/search_hits.py` records them. CAIRN_SEARCH_HITS can name a file to use instead of the fixture.

use std::collections::BTreeMap;
use std::sync::Arc;

use cairn_json::{Limits, Parsed};
use cairn_search::{
    Definition, Dialect, Expression, Index, KeyType, Order, Query, QueryOptions, Row, Scalar, Scorer, SearchOptions,
};
use serde_json::Value;

type Documents = BTreeMap<Vec<u8>, Value>;

fn strings(list: &Value) -> Vec<&[u8]> {
    list.as_array().unwrap().iter().map(|text| text.as_str().unwrap().as_bytes()).collect()
}

fn put(index: &Index, key: &str, document: &Value) {
    let mut row = Row::default();
    let outcome = match index.definition().key_type {
        KeyType::Hash => row.read_hash(index.definition(), |name| document[str::from_utf8(name).unwrap()].as_str()),
        KeyType::Json => {
            let parsed = Parsed::new(document.to_string().as_bytes(), &Limits::CLIENT).unwrap();
            row.read_json(index.definition(), parsed.value())
        }
    };
    if outcome.is_ok() {
        let _ = index.put(key.parse().unwrap(), key.as_bytes(), &row);
    }
}

/// Runs the arguments of FT.SEARCH, and returns the keys with their scores.
fn search(index: &Index, arguments: &[&[u8]]) -> Result<Vec<(Vec<u8>, f64)>, String> {
    let mut parsing = QueryOptions::default();
    let mut options = SearchOptions {
        order: Order::Score,
        count: 100,
        scorer: Some(Scorer::Bm25),
        filter: None,
        must_stop: &|| false,
    };
    for (at, word) in arguments.iter().enumerate().skip(1) {
        match (*word, &arguments[at + 1..]) {
            (b"DIALECT", [b"2"]) => parsing.dialect = Dialect::Second,
            (b"VERBATIM", _) => parsing.is_verbatim = true,
            (b"INFIELDS", rest) => parsing.text_fields = &rest[1..2],
            (b"PARAMS", rest) => parsing.parameters = rest[1..7].as_chunks().0,
            (b"DOCSCORE", _) => options.scorer = Some(Scorer::Document),
            (b"BM25STD.NORM", _) => options.scorer = Some(Scorer::Normalized),
            (b"SORTBY", [name, direction, ..]) => {
                options.order = Order::Field {
                    field: index.definition().find_field(name).unwrap(),
                    is_descending: *direction == b"DESC",
                };
            }
            _ => {}
        }
    }
    let query = Query::parse(arguments[0], index.definition(), &parsing).map_err(|error| error.to_string())?;
    let (snapshot, _) = index.snapshot();
    Ok(snapshot.search(&query, &options).unwrap().hits.iter().map(|hit| (hit.key.to_vec(), hit.score)).collect())
}

/// Redis puts equal hits of SORTBY in the order of their writes. Returns its keys with each such run in the order of Cairn.
fn with_ties_by_key<'k>(keys: &[&'k [u8]], arguments: &[&[u8]], documents: &Documents) -> Vec<&'k [u8]> {
    let at = arguments.iter().position(|word| *word == b"SORTBY").unwrap();
    let value = |key: &[u8]| {
        let value = &documents[key][str::from_utf8(arguments[at + 1]).unwrap()];
        let first = value.as_array().map_or(Some(value), |all| all.first()).filter(|it| !it.is_null());
        first.map(|it| it.as_str().map_or(it.to_string(), str::to_lowercase))
    };
    let mut keys = keys.to_vec();
    for equal in keys.chunk_by_mut(|one, other| value(one) == value(other)) {
        equal.sort_by(|one, other| if arguments[at + 2] == b"DESC" { other.cmp(one) } else { one.cmp(other) });
    }
    keys
}

fn difference(index: &Index, documents: &Documents, line: &Value) -> Option<String> {
    let (arguments, keys, query) = (strings(&line[1]), strings(&line[2]), line[1][0].as_str().unwrap());
    let found = match search(index, &arguments) {
        Ok(found) => found,
        Err(error) => return Some(error),
    };
    let scores: BTreeMap<&[u8], f64> = found.iter().map(|(key, score)| (&key[..], *score)).collect();
    let expected: BTreeMap<&[u8], f64> =
        keys.iter().copied().zip(line[3].as_array().unwrap().iter().map(|score| score.as_f64().unwrap())).collect();
    let has_expected_scores = |hits: &[(Vec<u8>, f64)]| {
        let is_close = |score: &f64, other: &f64| (score - other).abs() <= score.abs() / 5000.0;
        hits.len() == expected.len()
            && hits.iter().all(|(key, other)| expected.get(&key[..]).is_some_and(|score| is_close(score, other)))
    };
    // Redis reads `a ((b c)=>{$weight:3})` as `((a b c)=>{$weight:3})`. Its scores must be those of this query.
    let has_scores_of_moved_operand = || {
        let moved = query.rsplit_once(" ((").filter(|_| query.ends_with("$weight:3})"));
        let moved = moved.map(|(operand, group)| format!("(({operand} {group}"));
        moved.is_some_and(|moved| {
            search(index, &[&[moved.as_bytes()], &arguments[1..]].concat()).is_ok_and(|hits| has_expected_scores(&hits))
        })
    };
    // Redis scores a pattern by any of its words. In an optional part, it ignores some weights and scores some filters.
    let has_odd_option =
        query.split_once('~').is_some_and(|(_, rest)| rest.contains(['~', '$', '-']) || rest.contains("ismissing"));
    // It applies the weight of several tags twice, can drop that of a group, or extend it to later words.
    let has_odd_weight = query.contains("$weight:3") && (query.contains(['|', '-']) || !query.ends_with("3})"));
    let has_same_scores = query == "*" || !query.contains(['*', '%']) && !has_odd_option && !has_odd_weight;
    let is_sorted = arguments.contains(&&b"SORTBY"[..]);
    let is_same = scores.keys().eq(expected.keys())
        && (!is_sorted || found.iter().map(|(key, _)| key).eq(&with_ties_by_key(&keys, &arguments, documents)))
        && (!has_same_scores || has_expected_scores(&found) || has_scores_of_moved_operand());
    (!is_same).then(|| found.iter().map(|(key, score)| format!("{}: {score:.4} ", key.escape_ascii())).collect())
}

/// Redis counts the two bytes of `é`, and keeps their case. Cairn does so only for bytes that are no UTF-8.
fn other_result(line: &Value) -> Option<String> {
    other_result_for("Héllo".as_bytes(), line).filter(|_| other_result_for(b"H\xfe\xffllo", line).is_some())
}

fn other_result_for(greeting: &[u8], line: &Value) -> Option<String> {
    let expression = Expression::parse(format!("format('%s',{})", line[1].as_str().unwrap()).as_bytes()).unwrap();
    let value = |name: &Vec<u8>| match &name[..] {
        b"n" => Some(Scalar::from(7.0)),
        b"s" => Some(Scalar::Text(greeting.into())),
        _ => None,
    };
    let values: Vec<_> = expression.properties().iter().map(value).collect();
    let restore = |byte: &u8| byte.checked_sub(0xfe).map_or(*byte, |at| "é".as_bytes()[usize::from(at)]);
    let found = expression.evaluate(&values).map_or_else(
        |error| error.to_string(),
        |text| String::from_utf8_lossy(&Vec::from_iter(text.to_text().iter().map(restore))).into(),
    );
    (found != line[2].as_str().unwrap().replace("-nan", "nan")).then_some(found)
}

#[test]
fn answers_are_those_that_redis_has_given() {
    let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/redis-8.8-hits.jsonl");
    let lines = std::fs::read_to_string(std::env::var("CAIRN_SEARCH_HITS").unwrap_or(fixture.into())).unwrap();
    let (mut index, mut search_count, mut differences) = (None, 0, Vec::new());
    let mut documents = Documents::new();
    for (number, text) in lines.lines().enumerate() {
        let line: Value = serde_json::from_str(text).unwrap();
        match line[0].as_str().unwrap() {
            "create" => {
                let definition = Definition::parse(strings(&line[1]).into_iter().map(<[u8]>::to_vec).collect());
                index = Some(Index::new(Arc::new(definition.unwrap()), 3, 7));
            }
            "put" => {
                put(index.as_ref().unwrap(), line[1].as_str().unwrap(), &line[2]);
                documents.insert(line[1].as_str().unwrap().into(), line[2].clone());
            }
            kind => {
                search_count += 1;
                let found = if kind == "search" {
                    difference(index.as_ref().unwrap(), &documents, &line)
                } else {
                    other_result(&line)
                };
                differences.extend(found.map(|found| {
                    (line[1].to_string().len(), format!("line {}: {text}\n  Cairn: {found}\n", number + 1))
                }));
            }
        }
    }
    differences.sort();
    let shortest: String = differences.iter().take(20).map(|(_, text)| &text[..]).collect();
    assert!(
        search_count > 500 && differences.is_empty(),
        "{} of {search_count} differ:\n{shortest}",
        differences.len()
    );
}
