//! Fuzz target: JSON text, the CBOR of Redis, and paths. The input is a text, a line end and a path.
//!
//! - Nothing panics.
//! - The text of a value gives the same value and the same text again, also after each kind of change.
//! - A change that fails leaves the document as it was.
//! - The portable text of a path makes the same change by the rules of Redis.
#![no_main]

use cairn_json::update::{self, Assignment, Condition};
use cairn_json::{Document, Error, Limits, Number, Operator, OwnedDocument, Parsed, Path, Value, text, text_of_cbor};
use libfuzzer_sys::fuzz_target;

const LIMITS: &Limits = &Limits { bytes: 1 << 20, ..Limits::CLIENT };

fn check_text(value: Value<'_>) -> Vec<u8> {
    let written = text::of(value);
    let again = Parsed::new(&written, &Limits { depth: LIMITS.depth, ..Limits::ACCEPTED }).expect("the text is valid");
    assert!(again.value().equals(value) && text::of(again.value()) == written);
    written
}

fn change(document: &mut OwnedDocument, path: &Path<'_>, new: &Parsed, kind: usize) -> Result<(), Error> {
    match kind {
        0 | 1 => match Assignment::find(document.root(), path, new, Condition::Always, LIMITS)? {
            Some(found) if kind == 0 => found.set(document),
            Some(found) => found.merge(document, LIMITS)?,
            None => {}
        },
        2 => drop(update::insert(document, path, Some(-1), new, LIMITS)?),
        3 => drop(update::append_text::<Error>(document, path, || Ok(vec![b'\n'; 9000]), LIMITS)?),
        4 => drop(update::calculate::<Error>(document, path, Operator::Power, || Ok(Number::Integer(3)), LIMITS)?),
        5 => drop(update::trim(document, path, 1, -2, LIMITS)?),
        6 => drop(update::clear(document, path, LIMITS)?),
        _ if path.is_root() => {}
        _ => drop(update::delete(document, path, LIMITS)?),
    }
    Ok(())
}

fuzz_target!(|data: &[u8]| {
    if let Some(Ok(parsed)) = text_of_cbor(data).map(|text| Parsed::new(&text, LIMITS)) {
        check_text(parsed.value());
    }
    let (text, path) = data.split_at(data.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1));
    let usual =
        || Parsed::new(br#"{"a":[1,2.5,"b",{"a":null,"b":[true]}],"b":{"a":"x"}}"#, LIMITS).expect("it is valid");
    let parsed = Parsed::new(text, LIMITS).unwrap_or_else(|_| usual());
    let (mut document, mut before) = (OwnedDocument::new(parsed.value()), check_text(parsed.value()));
    let Ok(path) = Path::parse(path, LIMITS) else { return };
    for kind in [data.len() % 8, text.len() % 8] {
        let mut replayed = document.clone();
        let outcome = change(&mut document, &path, &parsed, kind);
        let after = check_text(document.root());
        if let (Ok(()), Some(portable)) = (outcome, path.portable_text()) {
            let portable = Path::parse(portable, &Limits::ACCEPTED).expect("the translation is valid");
            assert!(change(&mut replayed, &portable, &parsed, kind).is_ok() && text::of(replayed.root()) == after);
        }
        assert!(outcome.is_ok() || after == before);
        before = after;
    }
});
