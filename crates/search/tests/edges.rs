//! Errors, limits, and what differs from Redis.

mod support;

use std::cell::Cell;

use cairn_json::{Limits, Parsed};
use cairn_search::{
    Definition, DefinitionError, Dialect, Expression, Index, Item, NamedDefinition, Order, Query, QueryError,
    QueryOptions, Row, Scalar, SearchOptions,
};
use support::{BY_SCORE, Random, arguments, new_index, parse, row};

/// Returns an index whose keys are the texts of their field `t`.
fn index_of(definition: &str, texts: &[&str]) -> Index {
    let index = new_index(definition, 1);
    texts.iter().for_each(|text| _ = index.put(0, text.as_bytes(), &row(&index, &[("t", text)])));
    index
}

/// Returns the sorted keys of the hits with a slash between them, or the error.
fn find(index: &Index, text: &str) -> String {
    let (snapshot, _) = index.snapshot();
    match parse(index, text).and_then(|query| snapshot.search(&query, &BY_SCORE)) {
        Ok(mut found) => {
            found.hits.sort_by_key(|hit| hit.key);
            found.hits.iter().map(|hit| str::from_utf8(hit.key).unwrap()).collect::<Vec<_>>().join("/")
        }
        Err(error) => error.to_string(),
    }
}

#[test]
fn words_are_found_where_redis_misses_them() {
    let index = index_of("SCHEMA t TEXT", &["first\nsecond", "lord of the rings", "bye", "bye bye"]);
    for (query, expected) in [
        ("second", "first\nsecond"),
        ("\"lord of the rings\"", "lord of the rings"),
        ("\"bye bye\"", "bye bye"),
        ("l*", "lord of the rings"),
        ("*ing", ""),
        ("w'r?n*s'", "lord of the rings"),
        ("%%scnd%%", "first\nsecond"),
        ("%scnd%", ""),
    ] {
        assert_eq!(find(&index, query), expected, "{query}");
    }
}

#[test]
fn a_stopped_search_has_the_hits_of_its_first_segments() {
    let index = new_index("SCHEMA t TAG", 2);
    (0..20_000_u16).for_each(|key| _ = index.put(key, &key.to_le_bytes(), &row(&index, &[("t", "x")])));
    let (snapshot, query, calls) = (index.snapshot().0, parse(&index, "*").unwrap(), Cell::new(0));
    snapshot.search(&query, &BY_SCORE).unwrap();
    let options = SearchOptions { must_stop: &|| calls.replace(calls.get() + 1) > 0, ..BY_SCORE };
    let found = snapshot.search_until_stopped(&query, &options).unwrap();
    assert!(!found.is_complete && found.hits.len() == 10 && (10..20_000).contains(&found.total), "{}", found.total);
}

#[test]
fn a_stopped_search_with_an_order_gives_its_hits_their_scores() {
    let index = new_index("SCHEMA t TEXT NOSTEM SORTABLE", 4);
    (0..20_000_u16).for_each(|key| _ = index.put(key, &key.to_le_bytes(), &row(&index, &[("t", "x")])));
    let (snapshot, query, calls) = (index.snapshot().0, parse(&index, "x").unwrap(), Cell::new(0));
    let score = snapshot.search(&query, &BY_SCORE).unwrap().hits[0].score;
    // With so many hits, their scores need more work than is left until the next check.
    let options = SearchOptions {
        order: Order::Field { field: 0, is_descending: false },
        count: 20_000,
        must_stop: &|| calls.replace(calls.get() + 1) > 0,
        ..BY_SCORE
    };
    let found = snapshot.search_until_stopped(&query, &options).unwrap();
    assert!(!found.is_complete && found.hits.len() == found.total && (1..20_000).contains(&found.total));
    assert!(score > 0.0 && found.hits.iter().all(|hit| hit.score == score));
}

#[test]
fn many_unions_under_a_slop_are_refused() {
    let query = (0..9).fold("red".to_owned(), |inner, _| format!("((x|{inner}) red)=>{{$slop:1}}"));
    assert!(find(&index_of("SCHEMA t TEXT", &["red red"]), &query).contains("8 levels of unions"));
}

#[test]
fn options_of_the_definition_change_the_matches() {
    for (definition, text, query, is_found) in [
        ("LANGUAGE german SCHEMA t TEXT", "Häuser", "haus", true),
        ("SCHEMA t TEXT", "Häuser", "haus", false),
        ("LANGUAGE_FIELD t SCHEMA t TEXT", "french", "french", true),
        ("LANGUAGE chinese SCHEMA t TEXT", "Redis支持主从同步。数据可以", "同步数据 redis", true),
        ("LANGUAGE chinese SCHEMA t TEXT", "数据可以同步", "\"可以同步\" -\"同步数据\"", true),
        ("SCHEMA t TEXT", "数据可以同步", "数据", false),
        ("LANGUAGE tagalog SCHEMA t TEXT", "running", "run", false),
        ("SCHEMA t TEXT PHONETIC dm:en", "Jon Smyth", "john smith", true),
        ("SCHEMA t TEXT PHONETIC dm:en", "Jon", "(john)=>{$phonetic:false} | \"john\" | *n* -jon | ?JN*", false),
        ("SCHEMA t TEXT u TEXT PHONETIC dm:en", "Jon", "john", false),
        ("STOPWORDS 0 SCHEMA t TEXT", "the", "the", true),
        ("NOOFFSETS SCHEMA t TEXT", "one two three", "\"one three\"", true),
        ("SCHEMA t TEXT u TEXT INDEXMISSING", "one", "one | two (ismissing(@u)) | three @u:four", true),
        ("NOFIELDS SCHEMA t TEXT u TEXT", "one", "@u:one", true),
        ("SCHEMA t TEXT INDEXEMPTY", "", "@t:\"\"", true),
        ("SCHEMA t TAG INDEXEMPTY", "a,", "@t:{\"\"}", true),
        ("SCHEMA t AS g TAG SEPARATOR ;", "a,b; c", "@g:{a\\,b} @g:{C}", true),
        ("SCHEMA t NUMERIC SORTABLE NOINDEX", "1", "@t==1", false),
        ("SCHEMA t NUMERIC", "-0x10", "@t==-16", true),
        ("SCHEMA t GEO", "179.99,0", "@t:[-179.99 0 3 km]", true),
        ("SCHEMA t GEO", "0,85", "@t:[180 85 1200 km]", true),
        ("SCHEMA t GEO", "0,85", "@t:[180 85 1100 km]", false),
    ] {
        let (index, expected) = (index_of(definition, &[text]), usize::from(is_found));
        let total = index.snapshot().0.search(&parse(&index, query).unwrap(), &BY_SCORE).unwrap().total;
        assert_eq!(total, expected, "{definition}: {query}");
    }
}

#[test]
fn an_error_shows_the_place_and_what_to_escape() {
    let index = index_of("SCHEMA t TEXT g TAG n NUMERIC", &[]);
    for (query, expected) in [
        ("@g:{a-b}", r"Syntax error at offset 5 near -: expected | or }. To search for -, write \-"),
        ("@g:{ada@example}", r"Syntax error at offset 7 near @example: expected | or }. To search for @, write \@"),
        ("12:30", r"Syntax error at offset 2 near :: expected a word or an operator. To search for :, write \:"),
        ("(one", "Syntax error at offset 4: the query ends before a closing parenthesis"),
        ("@x:one", r"Unknown field at offset 0 near x. To search for @, write \@"),
        ("one @t:{a}", "Expected a TAG field at offset 4 near t"),
        ("@n:[2 1]", "Invalid value (2 1) at offset 0: expected the lower bound first"),
        ("ismissing(@n)", "The query at offset 10 needs a field with INDEXMISSING in FT.CREATE"),
        ("$word", "Parameter not found `word`"),
    ] {
        assert_eq!(find(&index, query), expected);
    }
}

#[test]
fn deep_queries_and_long_patterns_are_refused() {
    let index = index_of("SCHEMA t TEXT", &[]);
    for (query, expected) in [
        ("(a -".repeat(1 << 20), "1024 levels"),
        ("-".repeat(1 << 20), "1024 levels"),
        (format!("%{}%", "w".repeat(4097)), "4096 bytes"),
    ] {
        assert!(find(&index, &query).starts_with(&format!("The query has more than {expected}")), "{expected}");
    }
}

#[test]
#[ignore = "slow: make slow-tests runs it"]
fn queries_with_too_many_words_are_refused() {
    let index = index_of("SCHEMA t TEXT NOSTEM g TAG", &[]);
    for (query, expected) in [
        ("w1|".repeat(250_001), "250000 words"),
        (format!("\"{}\"", "w1 ".repeat(250_001)), "250000 words"),
        ("(*)".repeat(250_001), "250000 words"),
        (format!("@g:{{{}a}}", "a|".repeat(1_000_000)), "1000000 tags"),
    ] {
        assert!(find(&index, &query).starts_with(&format!("The query has more than {expected}")), "{expected}");
    }
    let options =
        QueryOptions { dialect: Dialect::Second, parameters: &[[b"p", &[b'w'; 1 << 20]]], ..Default::default() };
    let error = Query::parse("$p ".repeat(65).as_bytes(), index.definition(), &options).err();
    assert_eq!(error, Some(QueryError::TooMany(64 << 20, "bytes of words")));
}

#[test]
fn a_search_stops_while_it_compares_the_positions_of_one_document() {
    let index = index_of("SCHEMA t TEXT", &[&("w ".repeat(199) + "x ").repeat(100)]);
    let (query, checks) = (parse(&index, &format!("\"{}\"", "w ".repeat(200))).unwrap(), Cell::new(0));
    // Collecting the positions needs about 200 checks, and comparing them needs as many again.
    let options = SearchOptions { must_stop: &|| checks.replace(checks.get() + 1) == 300, ..BY_SCORE };
    assert_eq!(index.snapshot().0.search(&query, &options), Err(QueryError::Stopped));
}

#[test]
fn an_evaluation_that_reads_too_much_text_fails() {
    let text = vec![b'x'; 1 << 20];
    let sum = |count| {
        let expression = Expression::parse(vec!["strlen(@t)"; count].join("+").as_bytes()).unwrap();
        expression.evaluate(&[Some(Scalar::Text(text[..].into()))]).map(|_| ()).map_err(|error| error.to_string())
    };
    assert_eq!(sum(100), Ok(()));
    assert_eq!(sum(200).unwrap_err(), "The expression has more than 134217728 bytes in all its values");
}

#[test]
fn old_versions_of_a_large_document_are_freed_among_small_ones() {
    let index = new_index("SCHEMA t TEXT NOSTEM", 1);
    (0..5000_u32).for_each(|key| _ = index.put(0, &key.to_be_bytes(), &row(&index, &[("t", "small")])));
    let memory_after = |version: usize| {
        let words: String = (0..10_000).map(|number| format!("v{version}w{number} ")).collect();
        let _ = (index.put(0, b"large", &row(&index, &[("t", &words)])), index.snapshot());
        while index.work() {}
        index.statistics().memory_bytes
    };
    let sizes: Vec<usize> = (10..16).map(memory_after).collect();
    assert!(sizes.iter().all(|&bytes| bytes < sizes[0] * 3 / 2), "{sizes:?}");
}

#[test]
fn invalid_definitions_are_refused() {
    let many =
        |kind: &str, count| (0..count).fold("SCHEMA".to_owned(), |line, number| format!("{line} f{number} {kind}"));
    for (line, expected) in [
        ("PREFIX 1 a", "No schema found"),
        ("SCHEMA", "Fields arguments are missing"),
        ("PREFIX 9 a SCHEMA t TEXT", "PREFIX requires an argument"),
        ("SCORE 2 SCHEMA t TEXT", "Invalid value `2` for SCORE"),
        ("FILTER @a== SCHEMA t TEXT", "Syntax error at offset 4 of the expression: expected a value"),
        ("FILTER abs() SCHEMA t TEXT", "Function 'abs' cannot have 0 arguments"),
        (&format!("FILTER {} SCHEMA t TEXT", "(!2^".repeat(10_000)), "The expression has more than 1024 levels"),
        ("SCHEMA t TEXT WEIGHT", "WEIGHT requires an argument"),
        ("SCHEMA t TEXT t TAG", "Duplicate field in schema - t"),
        ("SCHEMA t TEXT UNF", "Field `UNF` does not have a type"),
        ("ON JSON SCHEMA $.a[ TEXT", "Invalid JSONPath `$.a[`"),
        (&many("TEXT", 129), "Schema is limited to 128 TEXT fields"),
        (&many("TAG", 1025), "Schema is limited to 1024 fields"),
    ] {
        assert_eq!(Definition::parse(arguments(line)).unwrap_err().to_string(), expected);
    }
    let definition = Definition::parse(arguments("SCHEMA t TEXT")).unwrap();
    assert_eq!(definition.with_fields(&[b"n", b"NUMERIC"]), Definition::parse(arguments("SCHEMA t TEXT n NUMERIC")));
}

#[test]
fn a_field_can_have_the_name_of_an_option() {
    let names = |definition: &Definition| definition.fields.iter().map(|it| it.name.clone()).collect::<Vec<_>>();
    let created = Definition::parse(arguments("SCHEMA t TEXT SORTABLE weight TAG NOINDEX separator TEXT")).unwrap();
    assert_eq!(names(&created), arguments("t weight separator"));
    let error = Definition::parse(arguments("SCHEMA t TEXT SORTABLE weight NUMERIC x WORDS")).unwrap_err();
    assert_eq!(error, DefinitionError::InvalidType(b"x"[..].into()));

    let options = "weight phonetic nostem separator casesensitive sortable unf noindex indexmissing indexempty \
                   withsuffixtrie flat spherical as SCHEMA";
    let vector = "VECTOR FLAT 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    for kind in ["TEXT", "TEXT SORTABLE", "TAG", "TAG NOINDEX", "NUMERIC", "GEO", "GEOSHAPE", vector] {
        for name in arguments(options) {
            let first = Definition::parse(arguments(&format!("SCHEMA f {kind}"))).unwrap();
            let altered = first.with_fields(&[&name, b"TAG"]).unwrap().with_fields(&[b"z", b"TEXT"]).unwrap();
            assert_eq!((&altered.fields[0], names(&altered)), (&first.fields[0], vec![b"f".into(), name, b"z".into()]));
            let item = Item::Index(NamedDefinition::new(b"i".into(), altered.clone().into()));
            assert_eq!(Item::decode(&item.encode()).as_ref(), Some(&item));
            let commands = item.commands("FT.CREATE");
            let created = Definition::parse(commands[0][2..].iter().map(|word| word.to_vec()).collect());
            let replayed = commands[1..].iter().try_fold(created.unwrap(), |old, alter| old.with_fields(&alter[4..]));
            assert_eq!(replayed, Ok(altered));
        }
    }
}

#[test]
fn a_value_of_the_wrong_type_names_its_field() {
    let definition = Definition::parse(arguments("ON JSON SCHEMA $.t TEXT $.n NUMERIC $.p GEO")).unwrap();
    for (text, field, expected) in [
        (r#"{"t":["a",1]}"#, 0, "Invalid JSON type: expected a string"),
        (r#"{"t":null,"n":"1"}"#, 1, "Invalid JSON type: expected a number"),
        (r#"{"p":"1,86"}"#, 2, "Invalid longitude and latitude: '1,86'"),
    ] {
        let parsed = Parsed::new(text.as_bytes(), &Limits::CLIENT).unwrap();
        let error = Row::default().read_json(&definition, parsed.value()).unwrap_err();
        assert_eq!((error.field(), &error.to_string()[..]), (field, expected));
    }
}

#[test]
fn a_filter_decides_which_keys_belong_to_the_index() {
    let document = Parsed::new(br#"{"n":7,"flag":true}"#, &Limits::CLIENT).unwrap();
    for (filter, of_hash, of_json) in [
        ("@price>5&&startswith(@__key,'k')", true, true),
        ("@price+1==9", false, false),
        ("@flag==1", true, false),
        ("@missing!=1", false, false),
        ("!(@missing==1)", true, true),
        ("@missing||!exists(@missing)", true, true),
        ("split('a,,b')==split('a;b',';')", true, true),
    ] {
        let definition =
            |line: &str| Definition::parse(arguments(&format!("FILTER {filter} {line} AS price NUMERIC"))).unwrap();
        let get = |name: &[u8]| {
            [("n", "7"), ("flag", "1")].into_iter().find(|(known, _)| known.as_bytes() == name).map(|(_, value)| value)
        };
        assert_eq!(definition("SCHEMA n").accepts_hash(b"key", get), of_hash, "{filter}");
        assert_eq!(definition("ON JSON SCHEMA $.n").accepts_json(b"key", document.value()), of_json, "{filter}");
    }
}

#[test]
fn a_key_is_listed_after_its_latest_expiry() {
    let index = new_index("SCHEMA t TAG", 2);
    for (slot, key, value, expiry_ms) in [
        (0, "a", "x", Some(5)),
        (1, "b", "x", Some(5)),
        (0, "a", "x", Some(9)),
        (1, "b", "y", None),
        (1, "c", "x", Some(7)),
    ] {
        let mut row = row(&index, &[("t", value)]);
        row.expiry_ms = expiry_ms;
        let _ = index.put(slot, key.as_bytes(), &row);
    }
    assert_eq!([7, 8, 10].map(|now_ms| index.expired_keys(now_ms, 10).concat()), [&b""[..], b"c", b"ac"]);
    let _ = index.remove(0, b"a");
    assert_eq!(index.expired_keys(10, 1), [b"c"]);
}

#[test]
fn random_texts_cause_no_panic() {
    const PIECES: &str = r#"ab cd 1 -1.5e3 inf é 數据 ’ 🇩 \ \\ " ' w' * ? % ( ) { } [ ] | - ~ : ; => $weight $slop $p @t @g @n @p == < km ismissing"#;
    const OPTIONS: &str =
        "ON JSON PREFIX 0 1 STOPWORDS SCHEMA SCHEMA t $.t AS TEXT TAG NUMERIC GEO SORTABLE WEIGHT SEPARATOR ;";
    let (pieces, options) = (arguments(PIECES), arguments(OPTIONS));
    for (mut random, language) in Random::all(4).zip(["english", "chinese"].repeat(2)) {
        let mut text = |count_max| -> Vec<u8> {
            let piece = |random: &mut Random| {
                [&pieces[random.below(pieces.len())][..], &b" \xff"[..random.below(8).saturating_sub(5)]].concat()
            };
            (0..random.below(count_max)).flat_map(|_| piece(&mut random)).collect()
        };
        let (index, mut row) = (
            new_index(&format!("LANGUAGE {language} SCHEMA t TEXT SORTABLE g TAG SORTABLE n NUMERIC p GEO"), 1),
            Row::default(),
        );
        for key in 0..50_u8 {
            row.read_hash(index.definition(), |name| b"tg".contains(&name[0]).then(|| text(20))).unwrap();
            let _ = index.put(0, &[key], &row);
        }
        let ((snapshot, _), mut valid_count) = (index.snapshot(), 0);
        for dialect in [Dialect::First, Dialect::Second].repeat(2000) {
            let options = QueryOptions { dialect, parameters: &[[b"p", b"\xff\\"]], ..QueryOptions::default() };
            if let Ok(query) = Query::parse(&text(8), index.definition(), &options) {
                assert!(snapshot.search(&query, &BY_SCORE).unwrap().total <= 50);
                valid_count += 1;
            }
        }
        for text in (0..4000).map(|_| text(6)) {
            Expression::parse(&text).iter().for_each(|parsed| _ = parsed.test(&vec![None; parsed.properties().len()]));
        }
        assert!(valid_count > 400, "{valid_count}");
        for _ in 0..2000 {
            let arguments = (0..random.below(9)).map(|_| options[random.below(options.len())].clone()).collect();
            if let Ok(definition) = Definition::parse(arguments) {
                assert_eq!(Definition::parse(definition.arguments.clone()), Ok(definition));
            }
        }
    }
}

#[test]
fn a_definition_keeps_its_arguments_in_the_order_of_redis() {
    let stored = |line: &str| new_index(line, 1).definition().arguments.join(&b' ');
    assert_eq!(
        stored("INDEXALL ENABLE TEMPORARY -1 SCHEMA t TEXT NOINDEX SORTABLE UNF NOSTEM g TAG SORTABLE SEPARATOR ;"),
        b"SCHEMA t TEXT NOSTEM SORTABLE UNF NOINDEX g TAG SEPARATOR ; SORTABLE"
    );
    let with_field_unf = support::arguments("SCHEMA t TEXT SORTABLE NOSTEM UNF TAG");
    assert!(cairn_search::Definition::parse(with_field_unf).is_err());
    assert_eq!(stored("TEMPORARY 99999999999 SCHEMA t TEXT"), b"TEMPORARY 4294967295 SCHEMA t TEXT");
    assert_eq!(stored("TEMPORARY 5 TEMPORARY 0 SCHEMA t TEXT"), b"SCHEMA t TEXT");
}
