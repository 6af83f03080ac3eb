//! Handlers of list commands with several keys: LMOVE, RPOPLPUSH, LMPOP, their blocking variants, LMOVEM, BLPOP and
//! BRPOP.
//!
//! The effects of these commands are LPOP, RPOP, LPUSH and RPUSH. Each effect uses one key, because the keys can be in
//! different slots.

use smallvec::SmallVec;

use super::{pop_event, push_event};
use crate::base::clock;
use crate::base::number::{DecimalText, parse_i64};
use crate::commands::arguments::{ArgumentReader, is_word};
use crate::engine::messages::notify;
use crate::execution::blocking::{BlockRequest, deadline_from_seconds};
use crate::execution::context::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::ValueType;
use crate::store::encoding_limits::EncodingLimits;
use crate::store::list::{ListMut, ListRef, Side};

fn pop_command(side: Side) -> &'static [u8] {
    match side {
        Side::Head => b"LPOP",
        Side::Tail => b"RPOP",
    }
}

fn push_command(side: Side) -> &'static [u8] {
    match side {
        Side::Head => b"LPUSH",
        Side::Tail => b"RPUSH",
    }
}

fn parse_side(word: &[u8]) -> Result<Side, ReplyError> {
    if word.eq_ignore_ascii_case(b"left") {
        Ok(Side::Head)
    } else if word.eq_ignore_ascii_case(b"right") {
        Ok(Side::Tail)
    } else {
        Err(ReplyError::Syntax)
    }
}

// ---- LMOVE and its variants ---------------------------------------------------------------------------------------

/// Move of elements from an end of `source` to an end of `destination`. The two keys can be the same.
struct ListMove<'a> {
    source: &'a [u8],
    destination: &'a [u8],
    from: Side,
    to: Side,
}

impl<'a> ListMove<'a> {
    fn parse(args: &[&'a [u8]]) -> Result<ListMove<'a>, ReplyError> {
        Ok(ListMove { source: args[1], destination: args[2], from: parse_side(args[3])?, to: parse_side(args[4])? })
    }

    fn tail_to_head(args: &[&'a [u8]]) -> ListMove<'a> {
        ListMove { source: args[1], destination: args[2], from: Side::Tail, to: Side::Head }
    }

    /// Returns the element to move, or `None` if the source does not exist. Fails if a key is not a list.
    fn source_element(&self, cx: &mut Cx<'_>) -> Result<Option<Vec<u8>>, ReplyError> {
        let Some(entry) = cx.keyspace.collection_for_change(self.source, ValueType::List)? else { return Ok(None) };
        let (list, mut element) = (ListRef::new(entry), Vec::new());
        let index = if self.from == Side::Head { 0 } else { list.count().saturating_sub(1) };
        list.range(index, 1, |found| found.append_to(&mut element));
        cx.keyspace.collection_for_change(self.destination, ValueType::List)?;
        Ok(Some(element))
    }

    /// Moves `element` and replies with it. The source must exist.
    fn run(&self, cx: &mut Cx<'_>, element: &[u8]) -> CommandResult {
        self.move_elements(cx, &[element])?;
        cx.reply.bulk(element);
        Ok(())
    }

    /// Pops as many elements as `pushed` has, and pushes these one after the other. The source must have enough.
    fn move_elements(&self, cx: &mut Cx<'_>, pushed: &[&[u8]]) -> CommandResult {
        let limits = EncodingLimits::from_config(cx.config());
        let (count, count_text) = (pushed.len(), DecimalText::new(pushed.len() as i64));
        let pop = &[pop_command(self.from), self.source, count_text.as_bytes()][..if count == 1 { 2 } else { 3 }];
        let mut push = SmallVec::<[&[u8]; 3]>::from_slice(&[push_command(self.to), self.destination]);
        push.extend_from_slice(pushed);
        let other_end = if self.to == Side::Head { Side::Tail } else { Side::Head };
        let pop_other_end = [pop_command(other_end), self.source, count_text.as_bytes()];
        let mut effects = [pop, &push];
        if self.source == self.destination {
            // Pops and pushes in a single edit. Otherwise the pop could delete the list.
            cx.keyspace.edit(self.source, ValueType::List, |entry| {
                if ListRef::new(entry.view()).count() == count {
                    // In a replay, the pop would delete the key with its expiry. After the push, the old elements are at
                    // the other end.
                    effects = [&push, if count == 1 { pop } else { &pop_other_end }];
                }
                let mut list = ListMut::new(entry, &limits);
                list.pop(self.from, count, |_| ());
                list.push(self.to, pushed);
                (1, ())
            })?;
            cx.keyspace.notify(notify::LIST, push_event(self.to), self.destination);
            cx.keyspace.notify(notify::LIST, pop_event(self.from), self.source);
        } else {
            cx.keyspace.edit_or_create(self.destination, ValueType::List, |entry| {
                ListMut::new(entry, &limits).push(self.to, pushed);
                (1, ())
            })?;
            cx.keyspace.notify(notify::LIST, push_event(self.to), self.destination);
            cx.keyspace.edit(self.source, ValueType::List, |entry| {
                ListMut::new(entry, &limits).pop(self.from, count, |_| ());
                (1, ())
            })?;
            cx.keyspace.notify_edit(notify::LIST, pop_event(self.from), self.source);
            // The two edits counted two changes, but a move is one change.
            cx.keyspace.changes -= 1;
        }
        let db = cx.keyspace.db;
        cx.keyspace.effect.set(db, effects[0]);
        cx.keyspace.effect.add(db, effects[1]);
        Ok(())
    }

    fn run_or_null(&self, cx: &mut Cx<'_>) -> CommandResult {
        match self.source_element(cx)? {
            Some(element) => self.run(cx, &element),
            None => {
                cx.reply.null();
                Ok(())
            }
        }
    }

    fn run_or_block(&self, cx: &mut Cx<'_>, args: &[&[u8]], timeout: &[u8]) -> CommandResult {
        let deadline_ms = deadline_from_seconds(clock::steady_ms(), timeout)?;
        match self.source_element(cx)? {
            Some(element) => self.run(cx, &element),
            None if cx.denies_blocking() => {
                cx.reply.null();
                Ok(())
            }
            None => block_on_lists(cx, args, &[self.source], deadline_ms),
        }
    }
}

fn block_on_lists(cx: &mut Cx<'_>, args: &[&[u8]], keys: &[&[u8]], deadline_ms: Option<u64>) -> CommandResult {
    cx.block_on_keys(&BlockRequest {
        retry_args: args,
        keys,
        value_type: ValueType::List,
        unblock_on_nokey: false,
        deadline_ms,
    })
}

/// LMOVE source destination LEFT | RIGHT LEFT | RIGHT
pub fn lmove(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    ListMove::parse(args)?.run_or_null(cx)
}

/// RPOPLPUSH source destination
pub fn rpoplpush(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    ListMove::tail_to_head(args).run_or_null(cx)
}

/// BLMOVE source destination LEFT | RIGHT LEFT | RIGHT timeout
pub fn blmove(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    ListMove::parse(args)?.run_or_block(cx, args, args[5])
}

/// BRPOPLPUSH source destination timeout
pub fn brpoplpush(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    ListMove::tail_to_head(args).run_or_block(cx, args, args[3])
}

/// The options of LMOVEM.
struct BatchOptions {
    count: usize,
    /// If true, nothing moves unless the source has `count` elements.
    is_exact: bool,
    /// If false, the elements are pushed in the order of their removal.
    keeps_order: bool,
}

impl BatchOptions {
    fn parse(args: &[&[u8]]) -> Result<BatchOptions, ReplyError> {
        let is_second = |word: &[u8], [first, second]: [&str; 2]| match () {
            () if is_word(word, first) => Ok(false),
            () if is_word(word, second) => Ok(true),
            () => Err(ReplyError::Syntax),
        };
        match args {
            [] => Ok(BatchOptions { count: 1, is_exact: false, keeps_order: false }),
            [mode, count, order] => {
                let is_exact = is_second(mode, ["COUNT", "EXACTLY"])?;
                let count = parse_i64(count).filter(|count| *count > 0);
                let count = count.ok_or(ReplyError::new("ERR count should be greater than 0"))? as usize;
                Ok(BatchOptions { count, is_exact, keeps_order: is_second(order, ["OBO", "BULK"])? })
            }
            _ => Err(ReplyError::Syntax),
        }
    }
}

/// LMOVEM source destination LEFT | RIGHT LEFT | RIGHT [COUNT | EXACTLY count OBO | BULK]
pub fn lmovem(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (list_move, options) = (ListMove::parse(args)?, BatchOptions::parse(&args[5..])?);
    let source = cx.keyspace.collection_for_change(list_move.source, ValueType::List)?.map(ListRef::new);
    let Some(source) = source.filter(|source| !options.is_exact || source.count() >= options.count) else {
        cx.reply.null_array();
        return Ok(());
    };
    let (count, mut elements) = (options.count.min(source.count()), Vec::new());
    let first = if list_move.from == Side::Head { 0 } else { source.count() - count };
    source.range(first, count, |element| elements.push(element.to_vec()));
    cx.keyspace.collection_for_change(list_move.destination, ValueType::List)?;
    let mut pushed: Vec<&[u8]> = elements.iter().map(Vec::as_slice).collect();
    if if options.keeps_order { list_move.to == Side::Head } else { list_move.from == Side::Tail } {
        pushed.reverse();
    }
    list_move.move_elements(cx, &pushed)?;
    // The reply has the order of the destination.
    if list_move.to == Side::Head {
        pushed.reverse();
    }
    cx.reply.array(count);
    pushed.iter().for_each(|element| cx.reply.bulk(element));
    Ok(())
}

// ---- LMPOP, BLPOP and their variants ------------------------------------------------------------------------------

/// Returns the first key that exists.
fn first_existing_list<'a>(cx: &mut Cx<'_>, keys: &[&'a [u8]]) -> Result<Option<&'a [u8]>, ReplyError> {
    for key in keys {
        if cx.keyspace.collection_for_change(key, ValueType::List)?.is_some() {
            return Ok(Some(key));
        }
    }
    Ok(None)
}

/// Pops elements from an existing list. Replies with the key and the elements. If `count` is given, the elements are in
/// an inner array.
fn pop_and_reply(cx: &mut Cx<'_>, key: &[u8], side: Side, count: Option<usize>) -> CommandResult {
    let limits = EncodingLimits::from_config(cx.config());
    let reply = &mut cx.reply;
    reply.array(2);
    reply.bulk(key);
    let popped = cx.keyspace.edit(key, ValueType::List, |entry| {
        let mut list = ListMut::new(entry, &limits);
        if let Some(count) = count {
            reply.array(count.min(list.count()));
        }
        let popped = list.pop(side, count.unwrap_or(1), |element| reply.bulk(&element.text()));
        (popped as u64, popped)
    })?;
    cx.keyspace.notify_edit(notify::LIST, pop_event(side), key);
    let db = cx.keyspace.db;
    match count {
        None => cx.keyspace.effect.set(db, &[pop_command(side), key]),
        Some(_) => {
            let number = DecimalText::new(popped.unwrap_or(0) as i64);
            cx.keyspace.effect.set(db, &[pop_command(side), key, number.as_bytes()]);
        }
    }
    Ok(())
}

/// BLPOP key [key ...] timeout
pub fn blpop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    pop_or_block(cx, args, Side::Head)
}

/// BRPOP key [key ...] timeout
pub fn brpop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    pop_or_block(cx, args, Side::Tail)
}

fn pop_or_block(cx: &mut Cx<'_>, args: &[&[u8]], side: Side) -> CommandResult {
    let (keys, timeout) = (&args[1..args.len() - 1], args[args.len() - 1]);
    let deadline_ms = deadline_from_seconds(clock::steady_ms(), timeout)?;
    match first_existing_list(cx, keys)? {
        Some(key) => pop_and_reply(cx, key, side, None),
        None => block_on_lists(cx, args, keys, deadline_ms),
    }
}

/// Parsed arguments of LMPOP and BLMPOP.
struct MultiPop<'a> {
    keys: &'a [&'a [u8]],
    side: Side,
    count: usize,
}

impl<'a> MultiPop<'a> {
    /// Parses the arguments from index `first` on. The argument at `first` is `numkeys`.
    fn parse(args: &'a [&'a [u8]], first: usize) -> Result<MultiPop<'a>, ReplyError> {
        let mut counted = ArgumentReader::from(&args[..=first], first);
        let number = next_positive(&mut counted, "ERR numkeys should be greater than 0");
        counted.finish()?;
        let keys = args[first + 1..].get(..number).ok_or(ReplyError::Syntax)?;
        let mut arguments = ArgumentReader::from(args, first + 1 + number);
        let side = if arguments.accept_word("left") {
            Side::Head
        } else if arguments.accept_word("right") {
            Side::Tail
        } else {
            arguments.fail(ReplyError::Syntax);
            Side::Head
        };
        let count = if arguments.accept_option("count") {
            next_positive(&mut arguments, "ERR count should be greater than 0")
        } else {
            1
        };
        arguments.finish()?;
        Ok(MultiPop { keys, side, count })
    }
}

fn next_positive(arguments: &mut ArgumentReader<'_>, error: &'static str) -> usize {
    let number = arguments.next_i64_or(ReplyError::new(error));
    usize::try_from(number).ok().filter(|number| *number > 0).unwrap_or_else(|| {
        arguments.fail(ReplyError::new(error));
        1
    })
}

/// LMPOP numkeys key [key ...] LEFT | RIGHT [COUNT count]
pub fn lmpop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let pop = MultiPop::parse(args, 1)?;
    match first_existing_list(cx, pop.keys)? {
        Some(key) => pop_and_reply(cx, key, pop.side, Some(pop.count)),
        None => {
            cx.reply.null_array();
            Ok(())
        }
    }
}

/// BLMPOP timeout numkeys key [key ...] LEFT | RIGHT [COUNT count]
pub fn blmpop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let pop = MultiPop::parse(args, 2)?;
    let deadline_ms = deadline_from_seconds(clock::steady_ms(), args[1])?;
    match first_existing_list(cx, pop.keys)? {
        Some(key) => pop_and_reply(cx, key, pop.side, Some(pop.count)),
        None => block_on_lists(cx, args, pop.keys, deadline_ms),
    }
}
