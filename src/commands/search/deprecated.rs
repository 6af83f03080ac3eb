//! The commands of RediSearch 1 that Redis 8 still has. They read and write the hash of a document.

use std::sync::Arc;

use cairn_search::{Definition, Expression, parse_number};

use super::selection::Arguments;
use super::{NO_INDEX, require_indexed_keys};
use crate::commands::hash::hmset;
use crate::config::special_values::KeyspaceEvents;
use crate::engine::search::LiveIndex;
use crate::engine::search::rows::read_row;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::hash::HashRef;
use crate::store::{StoredEntry, ValueType, lazyfree};

/// The hash fields for the score, the language and the payload, if the index names no others.
const SPECIAL_FIELDS: [&[u8]; 3] = [b"__score", b"__language", b"__payload"];

fn find(cx: &Cx<'_>, name: &[u8]) -> Result<Arc<LiveIndex>, ReplyError> {
    require_indexed_keys(cx)?;
    let catalog = cx.engine().catalog.current();
    catalog.indexes.find(name).and_then(|index| cx.engine().indexes.find(&index.name)).ok_or(NO_INDEX)
}

fn special_fields(definition: &Definition) -> [&[u8]; 3] {
    let named = [&definition.score_field, &definition.language_field, &definition.payload_field];
    std::array::from_fn(|at| named[at].as_deref().unwrap_or(SPECIAL_FIELDS[at]))
}

#[derive(Default)]
struct AddOptions<'a> {
    replaces: bool,
    is_partial: bool,
    must_exist: bool,
    condition: Option<Expression>,
    language: Option<&'a [u8]>,
    payload: Option<&'a [u8]>,
    pairs: &'a [&'a [u8]],
}

impl<'a> AddOptions<'a> {
    fn parse(words: &'a [&'a [u8]]) -> Result<AddOptions<'a>, ReplyError> {
        let (mut options, mut arguments) = (AddOptions::default(), Arguments::new(words));
        while arguments.next_option() {
            match arguments.option.as_str() {
                "REPLACE" => options.replaces = true,
                "PARTIAL" => options.is_partial = true,
                "NOCREATE" => options.must_exist = true,
                "LANGUAGE" => options.language = Some(arguments.take(1)?[0]),
                "PAYLOAD" => options.payload = Some(arguments.take(1)?[0]),
                "IF" => options.condition = Some(arguments.parse("an expression", |it| Expression::parse(it).ok())?),
                "FIELDS" if !arguments.rest.is_empty() && arguments.rest.len().is_multiple_of(2) => {
                    return Ok(AddOptions { pairs: arguments.rest, ..options });
                }
                "FIELDS" => return Err(ReplyError::new("Fields must be specified in FIELD VALUE pairs")),
                _ => return Err(arguments.unknown()),
            }
        }
        Err(ReplyError::new("No field list found"))
    }
}

/// FT.ADD index key score [REPLACE [PARTIAL] [NOCREATE] [IF condition]] [LANGUAGE language] [PAYLOAD payload]
/// FIELDS field value [field value ...]
pub fn document_add(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let score = parse_number(args[3]).ok_or(ReplyError::new("Could not parse document score"))?;
    if !(0.0..=1.0).contains(&score) {
        return Err(ReplyError::new("Score must be between 0 and 1"));
    }
    let (key, options, live, now_ms) =
        (args[2], AddOptions::parse(&args[4..])?, find(cx, args[1])?, cx.keyspace.now_ms());
    let old = cx.keyspace.collection_for_change(key, ValueType::Hash)?.map(HashRef::new);
    match (old, options.condition) {
        (None, _) if options.must_exist => return Err(ReplyError::new("Document does not exist")),
        (Some(_), _) if !options.replaces => return Err(ReplyError::new("Document already exists")),
        (Some(hash), filter @ Some(_)) => {
            let get = |name: &[u8]| hash.get(name).filter(|field| !field.is_expired(now_ms)).map(|it| it.value.text());
            if !(Definition { filter, ..Definition::clone(live.definition()) }).accepts_hash(key, get) {
                cx.reply.simple("NOADD");
                return Ok(());
            }
        }
        _ => {}
    }
    if !options.is_partial && remove(cx, key) {
        cx.keyspace.effect.add(cx.keyspace.db, &[b"DEL", key]);
    }
    let values = [(score != 1.0 || options.is_partial).then_some(args[3]), options.language, options.payload];
    let special = special_fields(live.definition()).into_iter().zip(values).filter_map(|(name, it)| Some([name, it?]));
    let command: Vec<&[u8]> =
        [b"HSET", key].into_iter().chain(options.pairs.iter().copied()).chain(special.flatten()).collect();
    cx.keyspace.effect.add(cx.keyspace.db, &command);
    hmset(cx, &command)
}

fn remove(cx: &mut Cx<'_>, key: &[u8]) -> bool {
    let is_removed = cx.keyspace.remove(key).map(lazyfree::free_entry).is_some();
    if is_removed {
        cx.keyspace.notify(KeyspaceEvents::GENERIC, "del", key);
    }
    is_removed
}

/// FT.DEL index key [DD]
pub fn document_del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    find(cx, args[1])?;
    let is_removed = remove(cx, args[2]);
    cx.keyspace.effect.set(cx.keyspace.db, &[b"DEL", args[2]]);
    cx.reply.integer(is_removed.into());
    Ok(())
}

/// Writes null unless the key is a hash that the index covers.
fn write_document(cx: &mut Cx<'_>, definition: &Definition, key: &[u8]) -> CommandResult {
    let (now_ms, start, mut count) = (cx.keyspace.now_ms(), cx.reply.len(), 0);
    let entry = cx.keyspace.read(key).filter(|entry| entry.has_type(ValueType::Hash) && definition.has_prefix_of(key));
    let has_row = entry.is_some_and(|entry| matches!(read_row(definition, entry, now_ms), Ok(Some(_))));
    let Some(entry) = entry.map(StoredEntry::load).transpose()?.filter(|_| has_row) else {
        cx.reply.null();
        return Ok(());
    };
    HashRef::new(entry).for_each(|field| {
        let name = field.name.text();
        if !field.is_expired(now_ms) && !special_fields(definition).contains(&name.as_ref()) {
            [name.as_ref(), field.value.text().as_ref()].iter().for_each(|text| cx.reply.bulk(text));
            count += 2;
        }
    });
    cx.reply.wrap_in_array(start, count);
    Ok(())
}

/// FT.GET index key
pub fn document_get(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    find(cx, args[1]).and_then(|live| write_document(cx, live.definition(), args[2]))
}

/// FT.MGET index key [key ...]
pub fn documents_get(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let live = find(cx, args[1])?;
    cx.reply.array(args.len() - 2);
    args[2..].iter().try_for_each(|key| write_document(cx, live.definition(), key))
}

/// FT.SYNADD
pub fn synonyms_add(_: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    Err(ReplyError::new("No longer supported, use FT.SYNUPDATE"))
}
