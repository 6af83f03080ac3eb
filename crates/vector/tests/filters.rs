//! The filters of VSIM.

mod support;

use cairn_vector::{Filter, FilterError};
use support::Random;

const ATTRIBUTES: &str = r#" { "x": 2, "o": {"x": "}"}, "yes": true, "none": null, "list": [1, "b", true, null, [7]],
    "objects": [{}], "quote": "a\"b", "umlaut": "\u00e4\ud83d\ude00\n", "empty": "", "digits": " 12", "x": 3, "a-b": -1.5e1, "#;

fn accepts(text: &str) -> bool {
    Filter::parse(text.as_bytes()).unwrap().accepts(ATTRIBUTES.as_bytes())
}

#[test]
fn expressions_have_the_values_of_redis() {
    let accepted = r#".x == 2; .x+1*2 == 4; 2**3**2 == 512; -2**2 == 4; 7 % .x; 1 -1 == 0; (.x > 1) == 1; not .x == 0
        .yes == true; .none == null; !.none; !!.x; "b" in .list; null in .list; 1 in .list; .x in [1, '2',]; 'b' in "abc"
        .quote == "a\"b"; .quote == 'a"b'; .umlaut == "ä😀\n"; .empty == 0; .digits == 12; .a-b < -1e-3; .list; 0 or 1 and 1"#;
    accepted.split([';', '\n']).for_each(|text| assert!(accepts(text), "{text}"));
    let refused = r#".x == 3; .o; 1 or .o; 1 or .missing; .objects; .empty; .none == 0; 7 in .list; 2 in 2; .digits == "12"
        0/0 == 0/0; .x in []; 1 and 0 || 0"#;
    refused.split([';', '\n']).for_each(|text| assert!(!accepts(text), "{text}"));
}

#[test]
fn errors_have_their_place() {
    for (text, offset) in
        [("", 0), (".x ==", 5), (".x $ 2", 3), ("(1", 2), ("1)", 1), ("1 2", 2), ("'a", 0), ("[1 2]", 3)]
    {
        assert_eq!(Filter::parse(text.as_bytes()).err(), Some(FilterError::Syntax { offset }), "{text}");
    }
    assert!(accepts(&format!("{}1{}", "(".repeat(100_000), ")".repeat(100_000))));
    assert!(matches!(Filter::parse("1+".repeat(600_000).as_bytes()), Err(FilterError::TooLong { .. })));
    let names: String = (0..300).map(|number| format!(".n{number}+")).collect();
    assert!(matches!(Filter::parse(names.as_bytes()), Err(FilterError::TooManyNames { .. })));
}

#[test]
fn parentheses_and_a_double_negation_change_no_result() {
    let words =
        [".x", ".list", ".quote", "1", "'b'", "[1,'b']", "null", "(", ")", "!", "in", "==", "<", "-", "**", "or", "\\"];
    let (random, mut valid_count) = (&mut Random::all(1).next().unwrap(), 0);
    for _ in 0..100_000 {
        let text = (0..1 + random.below(6)).map(|_| random.pick(&words)).collect::<Vec<_>>().join(" ");
        if let Ok(filter) = Filter::parse(text.as_bytes()) {
            let mut attributes = ATTRIBUTES.as_bytes().to_vec();
            let at = random.below(attributes.len());
            attributes[at] = random.pick(b"\"\\[]{},:x1");
            let doubled = Filter::parse(format!("not !({text})").as_bytes()).unwrap();
            assert_eq!(doubled.accepts(&attributes), filter.accepts(&attributes), "{text}");
            valid_count += 1;
        }
    }
    assert!(valid_count > 5000);
}
