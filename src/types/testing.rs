//! A row of sample writes for each type of value. The disk simulation and `tests/server/conformance.rs` use them.

use super::ValueType;

/// Returns a write that creates an empty value for items with about this many bytes. Only sketches and series need one.
pub fn create(value_type: ValueType, key: &str, bytes: usize) -> Option<String> {
    Some(match value_type {
        ValueType::Bloom => format!("BF.RESERVE {key} 0.01 {}", 1 + bytes * 3 / 4),
        ValueType::Cuckoo => format!("CF.RESERVE {key} {}", 4 + bytes),
        ValueType::CountMin => format!("CMS.INITBYDIM {key} {} 4", 1 + bytes / 16),
        ValueType::TopK => format!("TOPK.RESERVE {key} 3 {} 4 0.9", 1 + bytes / 32),
        ValueType::TDigest => format!("TDIGEST.CREATE {key} COMPRESSION {}", 1 + bytes / 50),
        ValueType::TimeSeries => format!("TS.CREATE {key} DUPLICATE_POLICY LAST LABELS bytes {bytes}"),
        _ => return None,
    })
}

/// Returns a write that adds the item `number` with `text`. `text` has no spaces. Unless the type has a write in
/// [`create`], a missing key is created.
pub fn add_item(value_type: ValueType, key: &str, number: u64, text: &str) -> String {
    match value_type {
        ValueType::String => format!("APPEND {key} {text}{number}"),
        ValueType::List => format!("RPUSH {key} {text}{number}"),
        ValueType::Set => format!("SADD {key} {text}{number}"),
        ValueType::Zset => format!("ZADD {key} {number}.5 {text}{number}"),
        ValueType::Hash => format!("HSET {key} field{number} {text}"),
        ValueType::Stream => format!("XADD {key} 1-* field {text}"),
        ValueType::Array => format!("ARSET {key} {} {text}", 2 * number),
        ValueType::Json => format!(r#"JSON.MERGE {key} $ {{"m{number}":{{"text":"{text}","list":[{number},null]}}}}"#),
        ValueType::Suggestions => format!("FT.SUGADD {key} word{number} {number}.1 PAYLOAD {text}"),
        ValueType::VectorSet => {
            format!("VADD {key} VALUES 3 {number} {} -7 e{number} EF 16 SETATTR {text}", number % 13)
        }
        ValueType::Bloom => format!("BF.ADD {key} {text}{number}"),
        ValueType::Cuckoo => format!("CF.ADDNX {key} {text}{number}"),
        ValueType::CountMin => format!("CMS.INCRBY {key} {text}{number} {number}"),
        ValueType::TopK => format!("TOPK.ADD {key} {text}{number}"),
        ValueType::TimeSeries => {
            let sample = |at: u64| format!(" {key} {at} 0.{}", at.wrapping_mul(0x9e37_79b9_7f4a_7c15));
            (0..=text.len() as u64 / 6).fold("TS.MADD".into(), |line, at| line + &sample(1000 * number + at))
        }
        ValueType::TDigest => {
            (0..=text.len() / 16).fold(format!("TDIGEST.ADD {key}"), |line, at| format!("{line} {number}.{at}"))
        }
    }
}

/// Returns a write that changes or removes a part of the value, near the item `number`.
pub fn change_item(value_type: ValueType, key: &str, number: u64, text: &str) -> String {
    let choices = match value_type {
        ValueType::String => [format!("SETRANGE {key} {number} x"), format!("SETBIT {key} {number} 1")],
        ValueType::List => [format!("LPOP {key}"), format!("LREM {key} 1 {text}{number}")],
        ValueType::Set => [format!("SREM {key} {text}{number}"), format!("SADD {key} {number}")],
        ValueType::Zset => [format!("ZREM {key} {text}{number}"), format!("ZINCRBY {key} 7 {text}{number}")],
        ValueType::Hash => {
            [format!("HDEL {key} field{number}"), format!("HPEXPIREAT {key} 4000000000000 FIELDS 1 field{number}")]
        }
        ValueType::Stream => [format!("XDEL {key} 1-{number}"), format!("XTRIM {key} MINID 1-{}", number / 8)],
        ValueType::Array => [format!("ARDEL {key} {}", 2 * number), format!("ARINSERT {key} {text}")],
        ValueType::Json => {
            [format!("JSON.DEL {key} $.m{number}"), format!("JSON.ARRAPPEND {key} $.m{number}.list 0.1")]
        }
        ValueType::Suggestions => {
            [format!("FT.SUGDEL {key} word{number}"), format!("FT.SUGADD {key} word{number} -{number}.1 INCR")]
        }
        ValueType::VectorSet => {
            [format!("VREM {key} e{number}"), format!("VADD {key} VALUES 3 1 {number} 2 e{number} EF 16")]
        }
        ValueType::Bloom => {
            [format!("BF.MADD {key} a b c {number}"), format!("BF.INSERT {key} CAPACITY 1 ITEMS d {number}")]
        }
        ValueType::Cuckoo => {
            [format!("CF.DEL {key} {text}{number}"), format!("CF.INSERTNX {key} CAPACITY 4 ITEMS a b {number}")]
        }
        ValueType::CountMin => {
            [format!("CMS.INCRBY {key} a 1 b {number}"), format!("CMS.MERGE {key} 2 {key} {key} WEIGHTS 2 -1")]
        }
        ValueType::TimeSeries => {
            [format!("TS.DEL {key} {number}000 {number}003"), format!("TS.ADD {key} {number}002 1 ON_DUPLICATE SUM")]
        }
        ValueType::TopK => [format!("TOPK.ADD {key} a b {number}"), format!("TOPK.INCRBY {key} {number} 9")],
        ValueType::TDigest => [format!("TDIGEST.ADD {key} -{number}"), format!("TDIGEST.ADD {key} 1e300 {number}")],
    };
    choices[number as usize % 2].clone()
}
