//! Runs a read on the worker if it is short, and otherwise in the pool.
//!
//! A read begins on the worker. If it finds that it is long, it stops, and begins again in the pool with a copy of the
//! document. This copy shares the chunks of the document, so it is cheap, and later writes do not change it.

use cairn_json::{Document, Error, Limits, OwnedDocument, Path, Value};
use smallvec::SmallVec;

use super::{DEFAULT_PATH, limits, read_root};
use crate::execution::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};

/// Memory of the large values that one command may read on its worker. This takes about a millisecond.
const WORKER_BYTES_MAX: usize = 256 << 10;

/// A regular expression can be this many times slower than other steps of a path.
const PATTERN_FACTOR: usize = 16;

/// The reason why a read has stopped.
pub(super) enum Stop {
    Failed(ReplyError),
    TooLongForWorker,
}

impl From<ReplyError> for Stop {
    fn from(error: ReplyError) -> Stop {
        Stop::Failed(error)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error.into())
    }
}

impl Stop {
    /// Returns the error of a read in the pool.
    pub fn into_error(self) -> ReplyError {
        match self {
            Stop::Failed(error) => error,
            Stop::TooLongForWorker => unreachable!("the pool has no limit"),
        }
    }
}

/// How much of each selected value a command reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// Only its type or its length.
    Header,
    Content,
}

/// The document of a key, or `None` if the key is missing. The error is for a key of another type.
pub(super) type Root<'d> = Result<Option<Value<'d>>, ReplyError>;

/// The settings and the progress of one read.
#[derive(Clone, Copy)]
pub(super) struct Reading {
    pub limits: Limits,
    bytes_left: usize,
}

impl Reading {
    #[inline]
    pub fn on_worker(cx: &Cx<'_>) -> Reading {
        Reading { limits: limits(cx), bytes_left: if cx.can_use_pool() { WORKER_BYTES_MAX } else { usize::MAX } }
    }

    pub fn in_pool(self) -> Reading {
        Reading { bytes_left: usize::MAX, ..self }
    }

    #[inline]
    pub fn parse_path<'p>(&self, text: Option<&&'p [u8]>) -> Result<Path<'p>, Error> {
        Path::parse(text.copied().unwrap_or(DEFAULT_PATH), &self.limits)
    }

    #[inline]
    pub fn select<'d>(
        &mut self,
        root: Value<'d>,
        path: &Path<'_>,
        extent: Extent,
    ) -> Result<SmallVec<[Value<'d>; 4]>, Stop> {
        if matches!(root, Value::Packed(_)) && path.test_count() <= 1 {
            return Ok(path.select(root, &self.limits)?);
        }
        if !path.is_static() {
            let factor = path.test_count().max(1) * if path.has_pattern() { PATTERN_FACTOR } else { 1 };
            self.spend(root.memory_bytes().saturating_mul(factor))?;
        }
        let values = path.select(root, &self.limits)?;
        if extent == Extent::Content {
            self.spend(values.iter().map(|value| value.memory_bytes()).sum())?;
        }
        Ok(values)
    }

    fn spend(&mut self, bytes: usize) -> Result<(), Stop> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(Stop::TooLongForWorker)?;
        Ok(())
    }
}

/// Replies with `write_reply`, which gets the document of `key` and `args`. It runs again in the pool if the read
/// is too long for the worker.
#[inline(always)]
pub(super) fn read(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    key: &[u8],
    write_reply: impl Fn(&mut ReplyWriter<'_>, Root<'_>, &[&[u8]], &mut Reading) -> Result<(), Stop> + Send + 'static,
) -> CommandResult {
    let (mut reading, start) = (Reading::on_worker(cx), cx.reply.len());
    let root = read_root(&mut cx.keyspace, key);
    let found = root.as_ref().ok().copied().flatten();
    match write_reply(&mut cx.reply, root, args, &mut reading) {
        Ok(()) => Ok(()),
        Err(Stop::Failed(error)) => Err(error),
        Err(Stop::TooLongForWorker) => {
            let document = OwnedDocument::new(found.expect("only a document is long"));
            cx.reply.truncate(start);
            cx.reply_from_pool(args, move |reply, args| {
                write_reply(reply, Ok(Some(document.root())), args, &mut reading.in_pool()).map_err(Stop::into_error)
            });
            Ok(())
        }
    }
}
