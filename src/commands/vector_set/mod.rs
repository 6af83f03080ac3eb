//! Handlers of the commands for vector sets. The texts of their errors are those of Redis.

mod read;
mod search;
mod write;

use cairn_vector::{EF_MAX, NumberType, Projection, Settings, VectorSet};

pub use self::read::*;
pub use self::search::vsim;
pub use self::write::*;
use crate::base::double::parse_double;
use crate::base::number::parse_i64;
use crate::commands::arguments::is_word;
use crate::execution::Cx;
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::vector_set::vector_set_of;

const INVALID_VECTOR: ReplyError = ReplyError::new("ERR invalid vector specification");
const INVALID_EF: ReplyError = ReplyError::new("ERR invalid EF");

fn read_set<'k>(cx: &'k mut Cx<'_>, key: &[u8]) -> Result<Option<&'k VectorSet>, ReplyError> {
    Ok(cx.keyspace.read_collection(key, ValueType::VectorSet)?.map(vector_set_of))
}

/// Parses an integer from 1 to `max`.
fn parse_positive(text: &[u8], max: usize) -> Option<usize> {
    usize::try_from(parse_i64(text)?).ok().filter(|number| (1..=max).contains(number))
}

/// Takes `FP32 bytes` or `VALUES count number ...` from the start of the arguments.
fn take_vector(arguments: &mut &[&[u8]]) -> Result<Vec<f32>, ReplyError> {
    let dimension_max = *Settings::DIMENSIONS.end();
    let values = match arguments.split_off(..2) {
        Some([form, bytes]) if is_word(form, "FP32") => {
            let is_valid = bytes.len().is_multiple_of(4) && Settings::DIMENSIONS.contains(&(bytes.len() / 4));
            is_valid.then(|| NumberType::Float32.to_floats(bytes))
        }
        Some([form, count]) if is_word(form, "VALUES") => {
            let texts = parse_positive(count, dimension_max).and_then(|count| arguments.split_off(..count));
            texts.and_then(|texts| texts.iter().map(|text| Some(parse_double(text)? as f32)).collect())
        }
        _ => None,
    };
    values.ok_or(INVALID_VECTOR)
}

fn wrong_dimension(found: usize, settings: &Settings) -> ReplyError {
    ReplyError::Text(format!("ERR Vector dimension mismatch - got {found} but set has {}", settings.dimension).into())
}

fn project(projection: &Projection, values: &[f32]) -> Result<Vec<f32>, ReplyError> {
    let (found, expected) = (values.len(), projection.inputs());
    let error =
        || format!("ERR Input dimension mismatch for projection - got {found} but projection expects {expected}");
    if found == expected { Ok(projection.apply(values)) } else { Err(ReplyError::Text(error().into())) }
}
