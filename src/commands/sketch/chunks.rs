//! The common parts of SCANDUMP and LOADCHUNK.

use cairn_sketch::{Chunks, Error};

use super::{EXISTS, NOT_FOUND, find, room, store, try_edit};
use crate::execution::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};
use crate::store::sketch::TypedSketch;

/// `at_end` takes the place of the chunk after the last one.
pub(super) fn write_chunk(reply: &mut ReplyWriter<'_>, found: Option<(u64, Vec<u8>)>, at_end: Option<&[u8]>) {
    reply.array(2);
    reply.unsigned(found.as_ref().map_or(0, |(iterator, _)| *iterator));
    reply.bulk_or_null(found.as_ref().map(|(_, chunk)| &chunk[..]).or(at_end));
}

/// `errors` are for an invalid header, and for an invalid other chunk.
pub(super) fn load_chunk<F: TypedSketch + Chunks>(
    cx: &mut Cx<'_>,
    (key, iterator, chunk): (&[u8], u64, &[u8]),
    errors: [&'static str; 2],
) -> CommandResult {
    let explain = |text: &'static str, error: Error| {
        if error == Error::Invalid { ReplyError::new(text) } else { ReplyError::from(error) }
    };
    if iterator != 1 {
        let loaded = try_edit(cx, key, |filter: &mut F| filter.load_chunk(iterator, chunk))?;
        loaded.ok_or(NOT_FOUND)?.map_err(|error| explain(errors[1], error))?;
    } else if find::<F>(cx, key)?.is_some() {
        return Err(EXISTS);
    } else {
        store(cx, key, F::from_header(chunk, &room(cx)).map_err(|error| explain(errors[0], error))?)?;
    }
    cx.reply.ok();
    Ok(())
}
