//! Repeats the commands that `tests/modules/sketch_values.py` has recorded from RedisBloom. CAIRN_SKETCH_VALUES names
//! another file of this kind.

mod support;

use std::fmt::Debug;

use cairn_sketch::{Bloom, Chunks, CountMin, Cuckoo, CuckooSettings, Reader, Sketch, TDigest, TopK, TopKSettings};
use support::{ANY_ROOM, Stored, fields_of, load};

fn number<N: std::str::FromStr<Err: Debug>>(word: &str) -> N {
    word.parse().unwrap()
}

fn from_hex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

fn each<R: ToString>(words: &[&str], mut reply: impl FnMut(&str) -> R) -> Vec<String> {
    words.iter().map(|word| reply(word).to_string()).collect()
}

/// Another order of the operations, or another logarithm, changes the last digits.
fn is_near(one: f64, other: f64) -> bool {
    one == other || (one - other).abs() <= 1e-11 * one.abs().max(1.0) && one.is_finite()
}

/// Returns the sketch that Redis has stored.
fn check_fields<S: Sketch>(sketch: &S, expected: &[&str]) -> S {
    let field = |word: &&str| match word.split_at(1) {
        ("i", integer) => Stored::Integer(number(integer)),
        ("d", double) => Stored::Double(number(double)),
        (_, text) => Stored::Text(from_hex(text)),
    };
    let expected: Vec<Stored> = expected.iter().map(field).collect();
    let [found, wanted] = [fields_of(sketch, Reader::Redis), expected.clone()].map(|mut fields| {
        if let (TopK::NAME, Some(Stored::Text(heap))) = (S::NAME, fields.get_mut(5)) {
            // Redis has addresses here.
            heap.chunks_mut(24).for_each(|entry| entry[8..16].fill(0));
        }
        fields
    });
    let is_same = |pair| {
        if let (&Stored::Double(one), &Stored::Double(other)) = pair { is_near(one, other) } else { pair.0 == pair.1 }
    };
    assert!(found.len() == wanted.len() && found.iter().zip(&wanted).all(is_same), "{found:?}\n{wanted:?}");
    load(&expected, Reader::Redis).unwrap()
}

fn check_chunks<F: Chunks + PartialEq + Debug>(filter: &F, expected: &[&str]) {
    let expected: Vec<(u64, Vec<u8>)> = expected.chunks(2).map(|pair| (number(pair[0]), from_hex(pair[1]))).collect();
    // Redis gives no chunks for an empty cuckoo filter.
    let Some(((_, header), rest)) = expected.split_first() else { return };
    assert_eq!(
        std::iter::successors(filter.chunk_after(0), |(last, _)| filter.chunk_after(*last)).collect::<Vec<_>>(),
        expected
    );
    let mut loaded = F::from_header(header, ANY_ROOM).unwrap();
    rest.iter().for_each(|(iterator, chunk)| loaded.load_chunk(*iterator, chunk).unwrap());
    assert_eq!(&loaded, filter);
}

enum Value {
    Bloom(Bloom),
    Cuckoo(Cuckoo),
    CountMin(CountMin),
    TopK(TopK),
    TDigest(TDigest),
}

fn create(command: &[&str]) -> Option<Value> {
    Some(match *command {
        ["BF.RESERVE", error, capacity, _, ref growth @ ..] => Value::Bloom(
            Bloom::new(number(error), number(capacity), growth.first().copied().map(number), ANY_ROOM).unwrap(),
        ),
        ["CF.RESERVE", capacity, _, size, _, iterations, _, growth] => {
            let settings =
                CuckooSettings { bucket_size: number(size), iterations: number(iterations), growth: number(growth) };
            Value::Cuckoo(Cuckoo::new(number(capacity), settings, ANY_ROOM).unwrap())
        }
        ["CMS.INITBYPROB", error, probability] => {
            let (width, depth) = CountMin::size_for(number(error), number(probability));
            Value::CountMin(CountMin::new(width, depth, ANY_ROOM).unwrap())
        }
        ["TOPK.RESERVE", k, width, depth, decay] => {
            let settings =
                TopKSettings { k: number(k), width: number(width), depth: number(depth), decay: number(decay) };
            Value::TopK(TopK::new(settings, ANY_ROOM).unwrap())
        }
        ["TDIGEST.CREATE", _, compression] => Value::TDigest(TDigest::new(number(compression), ANY_ROOM).unwrap()),
        _ => return None,
    })
}

fn query(digest: &TDigest, name: &str, arguments: &[&str]) -> Vec<String> {
    let values = digest.distribution().unwrap();
    match name {
        "CDF" => each(arguments, |value| values.share_below(number(value))),
        "RANK" => each(arguments, |value| values.rank(number(value))),
        "REVRANK" => each(arguments, |value| values.reverse_rank(number(value))),
        "QUANTILE" => each(arguments, |share| values.quantile(number(share))),
        "BYRANK" => each(arguments, |rank| values.by_rank(number(rank))),
        "BYREVRANK" => each(arguments, |rank| values.by_reverse_rank(number(rank))),
        _ => vec![values.trimmed_mean(number(arguments[0]), number(arguments[1])).to_string()],
    }
}

fn run(value: &mut Value, name: &str, arguments: &[&str]) -> Vec<String> {
    let (flag, ok) = (u8::from, || vec!["OK".to_owned()]);
    let outcome = |result: Result<bool, _>| result.map_or("error".into(), |it| flag(it).to_string());
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    match (value, name) {
        (Value::Bloom(it), "ADD") => each(arguments, |item| outcome(it.add(item.as_bytes(), ANY_ROOM))),
        (Value::Bloom(it), _) => each(arguments, |item| flag(it.contains(item.as_bytes()))),
        (Value::Cuckoo(it), "ADD") => each(arguments, |item| outcome(it.add(item.as_bytes(), ANY_ROOM).map(|()| true))),
        (Value::Cuckoo(it), "DEL") => each(arguments, |item| flag(it.remove(item.as_bytes()))),
        (Value::Cuckoo(it), "COUNT") => each(arguments, |item| it.count(item.as_bytes())),
        (Value::Cuckoo(it), "EXISTS") => each(arguments, |item| flag(it.contains(item.as_bytes()))),
        (Value::Cuckoo(it), _) => {
            it.compact();
            ok()
        }
        (Value::CountMin(it), "INCRBY") => each(&arguments[..1], |item| it.add(item.as_bytes(), number(arguments[1]))),
        (Value::CountMin(it), _) => each(arguments, |item| it.count(item.as_bytes())),
        (Value::TopK(it), "INCRBY") => each(&arguments[..1], |item| {
            text(it.add(item.as_bytes(), number(arguments[1])).as_deref().unwrap_or(b"nil"))
        }),
        (Value::TopK(it), "QUERY") => each(arguments, |item| flag(it.contains(item.as_bytes()))),
        (Value::TopK(it), "COUNT") => each(arguments, |item| it.count(item.as_bytes())),
        (Value::TopK(it), _) => {
            it.list().into_iter().flat_map(|(item, count)| [text(item), count.to_string()]).collect()
        }
        (Value::TDigest(it), "ADD") => {
            arguments.iter().for_each(|value| it.add(&[number(value)]).unwrap());
            ok()
        }
        (Value::TDigest(it), _) => query(it, name, arguments),
    }
}

#[test]
fn replies_and_stored_values_equal_those_of_redis() {
    let path = std::env::var("CAIRN_SKETCH_VALUES").unwrap_or("tests/redis-8.8-values.txt".into());
    let (recording, mut current, mut count) = (std::fs::read_to_string(path).unwrap(), None, 0);
    for line in recording.lines() {
        let (command, reply) = line.split_once(" =>").unwrap();
        let [command, expected] = [command, reply].map(|text| text.split_whitespace().collect::<Vec<_>>());
        if let Some(new) = create(&command) {
            (current, count) = (Some(new), count + 1);
            continue;
        }
        match (current.as_mut().unwrap(), command[0].rsplit('.').next().unwrap()) {
            (Value::Bloom(it), "DUMP") => *it = check_fields(it, &expected),
            (Value::Cuckoo(it), "DUMP") => *it = check_fields(it, &expected),
            (Value::CountMin(it), "DUMP") => *it = check_fields(it, &expected),
            (Value::TopK(it), "DUMP") => *it = check_fields(it, &expected),
            (Value::TDigest(it), "DUMP") => *it = check_fields(it, &expected),
            (Value::Bloom(it), "SCANDUMP") => check_chunks(it, &expected),
            (Value::Cuckoo(it), "SCANDUMP") => check_chunks(it, &expected),
            (value, name) => {
                let found = run(value, name, &command[1..]);
                let is_same = |(one, other): (&String, &&str)| {
                    one == other || one.parse().is_ok_and(|one| other.parse().is_ok_and(|other| is_near(one, other)))
                };
                assert!(found.len() == expected.len() && found.iter().zip(&expected).all(is_same), "{line}\n{found:?}");
            }
        }
    }
    assert!(count >= 40);
}
