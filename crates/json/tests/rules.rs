//! The results that differ from those of Redis, and their translation for the log and the replicas.

use cairn_json::update::{self, Assignment, Condition};
use cairn_json::{Document, Error, Limits, Number, Operator, OwnedDocument, Parsed, Path, text};

const CLIENT: &Limits = &Limits::CLIENT;
const REPLAY: &Limits = &Limits::ACCEPTED;

fn document(text: &str) -> OwnedDocument {
    OwnedDocument::new(Parsed::new(text.as_bytes(), CLIENT).unwrap().value())
}

fn text_of(document: &OwnedDocument) -> String {
    String::from_utf8(text::of(document.root())).unwrap()
}

fn selected(document: &OwnedDocument, path: &Path<'_>, limits: &Limits) -> Result<String, Error> {
    let texts: Vec<_> = path.select(document.root(), limits)?.into_iter().map(text::of).collect();
    Ok(String::from_utf8(texts.join(&b',')).unwrap())
}

fn select(document: &OwnedDocument, path: &str, limits: &Limits) -> Result<String, Error> {
    selected(document, &Path::parse(path.as_bytes(), limits)?, limits)
}

const SAMPLE: &str = r#"{" a":1,"a":2,"größe":3,"😀":4,"x\ny":5,"it's \"so\"":6,"list":[7,8],"small":[0.00001,1000],
    "ids":[18446744073709551614,18446744073709551615,9223372036854775807],"texts":["B7"," B7","it's","a.b"]}"#;

#[test]
fn a_path_selects_what_it_names_and_a_replay_keeps_the_meaning_of_redis() {
    let sample = document(SAMPLE);
    for (path, for_client, for_replay) in [
        ("$[' a']", "1", Some("2")),
        ("$.texts[?@==' B7']", r#"" B7""#, Some(r#""B7""#)),
        ("$.list[-3]", "", Some("7")),
        ("$.list[-9,-2]", "7", Some("7,7")),
        ("$.list[-9:1]", "7", Some("7")),
        ("$[?@[-3]==7]", "", Some("[7,8]")),
        ("$.ids[?@==18446744073709551615]", "18446744073709551615", Some("18446744073709551614,18446744073709551615")),
        ("$.ids[?@<9223372036854775808]", "9223372036854775807", Some("")),
        (r"$.texts[?@=~'^B\\d']", r#""B7""#, Some("")),
        (r"$.texts[?@=~'^a\.b\b']", r#""a.b""#, None),
        (r#"$.texts[?@=~"t's"]"#, r#""it's""#, Some("")),
        ("$.größe", "3", None),
        ("größe", "3", None),
        ("$..😀", "4", None),
        (r#"$["gr\u00f6\u00DFe","\ud83d\ude00",'x\ny']"#, "3,4,5", None),
        (r#"$["it\'s \"so\""]"#, "6", None),
        ("$.small[?(@==1e-05\n\t|| @==1E+3)]", "0.00001,1000", None),
    ] {
        assert_eq!(select(&sample, path, CLIENT).unwrap(), for_client, "{path}");
        assert_eq!(select(&sample, path, REPLAY).ok().as_deref(), for_replay, "{path}");
    }
    for invalid in [r"$['\q']", r"$['\u12']", "$[?@==1e]", "$[?@==1e999]", r"$['\"] {
        assert!(matches!(select(&sample, invalid, CLIENT), Err(Error::Path { .. })), "{invalid}");
    }
}

#[test]
fn a_portable_text_selects_the_same_values_by_the_rules_of_redis() {
    let lines = [
        r".größe|größe|..😀|.list|.ids|.texts|.*|[-3]|[-1]|[' a']|['\u0020a']|['\u0061']",
        r#"["x\ny"]|['it\u0027s "so"']|[?@|[?$.größe|[?@größe|==3]|>1e0]|>=18446744073709551615]"#,
        r#"=~'\d']|=~'\u0042']|=~"'"]|]"#,
        " |\t",
    ];
    let tokens: Vec<&str> = lines.iter().flat_map(|line| line.split('|')).collect();
    let (sample, mut counts) = (document(SAMPLE), [0; 2]);
    for number in 0..2 * tokens.len().pow(3) {
        let token = |place| tokens[number / 2 / tokens.len().pow(place) % tokens.len()];
        let given = [["$", ""][number % 2], token(0), token(1), token(2)].concat();
        let Ok(path) = Path::parse(given.as_bytes(), CLIENT) else { continue };
        let values = selected(&sample, &path, CLIENT).unwrap();
        counts[usize::from(path.portable_text().is_some())] += usize::from(!values.is_empty());
        if let Some(portable) = path.portable_text() {
            let replayed = Path::parse(portable, REPLAY).unwrap();
            assert_eq!(selected(&sample, &replayed, REPLAY).unwrap(), values, "{given}");
            assert_eq!((replayed.is_legacy(), replayed.is_plain()), (path.is_legacy(), path.is_plain()), "{given}");
        }
        if let Some((prefix, value)) = path.plain_prefix(sample.root()) {
            assert_eq!(select(&sample, str::from_utf8(&prefix).unwrap(), REPLAY).unwrap().as_bytes(), text::of(value));
        }
    }
    assert!(counts.iter().all(|count| *count > 20), "{counts:?}");
}

#[test]
fn a_byte_order_mark_and_half_an_emoji_are_repaired() {
    for (given, expected) in [
        ("\u{feff}[1]", "[1]"),
        (r#""so \ud83d""#, "\"so \u{fffd}\""),
        (r#"{"\ude00\ud83d\n":"\ud83d\ud83d\ude00\ud83d\u0041"}"#, "{\"\u{fffd}\u{fffd}\\n\":\"\u{fffd}😀\u{fffd}A\"}"),
    ] {
        assert_eq!(text_of(&document(given)), expected);
        assert!(Parsed::new(given.as_bytes(), CLIENT).unwrap().is_repaired());
        assert!(Parsed::new(given.as_bytes(), REPLAY).is_err());
    }
    assert!(!Parsed::new("\"\u{feff}\\ud83d\\ude00\"".as_bytes(), CLIENT).unwrap().is_repaired());
    assert!(["\u{feff}", r#""\ud83d\u12""#].iter().all(|text| Parsed::new(text.as_bytes(), CLIENT).is_err()));
}

#[test]
fn corrected_changes_have_no_portable_text() {
    type Change = fn(&mut OwnedDocument, &Path<'_>, &Limits);
    let trim: Change = |document, path, limits| drop(update::trim(document, path, 0, -5, limits).unwrap());
    let add: Change = |document, path, limits| {
        update::calculate::<Error>(document, path, Operator::Add, || Ok(Number::Integer(1)), limits).unwrap();
    };
    let set_twice: Change = |document, path, limits| {
        let [one, two] = [b"1", b"2"].map(|text| Parsed::new(text, limits).unwrap());
        *document = update::set_all(document.root(), &[(path, &one), (path, &two)], limits).unwrap().document;
    };
    for (change, path, before, after) in [
        (trim, "$", "[1,2]", ["[]", "[1]"]),
        (add, "$", "10000000000000000001", ["10000000000000000002", "1e19"]),
        (set_twice, "$.a", "{}", [r#"{"a":2}"#, r#"{"a":1}"#]),
    ] {
        for (limits, after) in [CLIENT, REPLAY].into_iter().zip(after) {
            let (mut document, path) = (document(before), Path::parse(path.as_bytes(), limits).unwrap());
            change(&mut document, &path, limits);
            assert_eq!(
                (text_of(&document), path.portable_text().is_none()),
                (after.into(), limits.rules == CLIENT.rules)
            );
        }
    }
    let (path, new) = (Path::parse(b"$[-3]", CLIENT).unwrap(), Parsed::new(b"0", CLIENT).unwrap());
    let found = Assignment::find(document("[1,2]").root(), &path, &new, Condition::Always, CLIENT).err();
    assert_eq!(found, Some(Error::NoSuchElement));
}

fn joined(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

#[test]
fn long_filters_are_answered() {
    let (rows, wanted) =
        (joined(20_000, ",", |n| format!(r#"{{"id":{n},"s":"t{n}"}}"#)), joined(100, ",", |n| n.to_string()));
    let table = document(&format!(r#"{{"rows":[{rows}],"wanted":[{wanted}]}}"#));
    for (filter, count) in [
        (joined(19_000, "||", |n| format!("@.id=={n}")), 19_000),
        (joined(19_900, "&&", |n| format!("@.s!='t{}'", n + 100)), 100),
        (joined(200, "||", |n| format!("(@.id>={n}&&@.s=='t{n}')")), 200),
        (joined(20, "||", |n| format!("@.s=~'^t{n}$'")), 20),
        ("@.id==$.wanted[*]".to_owned(), 100),
    ] {
        let found = select(&table, &format!("$.rows[?({filter})].id"), CLIENT);
        assert!(found == Ok(joined(count, ",", |n| n.to_string())), "{filter:.40}");
    }
}

#[test]
fn a_list_selects_the_same_values_as_its_single_tests() {
    let literals = [
        "null",
        "true",
        "false",
        "0",
        "-0.0",
        "1",
        "1.0",
        "\"1\"",
        "\"\"",
        "9007199254740993",
        "9007199254740992",
        "18446744073709551614",
        "18446744073709551615",
    ];
    let values = document(&format!("[{},[1],{{}}]", literals.join(",")));
    for subset in 1..1 << literals.len() {
        let chosen = literals.iter().enumerate().filter(|(bit, _)| subset >> bit & 1 == 1);
        for (relation, operator, neutral) in [("==", "||", "@.no"), ("!=", "&&", "@")] {
            let tests = chosen.clone().map(|(_, it)| format!("@{relation}{it}")).collect::<Vec<_>>().join(operator);
            for limits in [CLIENT, REPLAY] {
                let expected = select(&values, &format!("$[?{tests}{operator}{neutral}]"), limits);
                assert_eq!(select(&values, &format!("$[?{tests}]"), limits), expected, "{tests}");
            }
        }
    }
}
