//! Handlers that change the definitions of indexes. Replicas get commands that Redis Stack and Redis 8 both accept.

use std::sync::Arc;

use cairn_search::{Definition, DefinitionError, NamedDefinition};

use super::matches::all_keys;
use super::{NO_INDEX, require_indexed_keys};
use crate::acl::selector::{READ, WRITE};
use crate::base::key_slot::SlotId;
use crate::commands::catalog::change_indexes;
use crate::config::special_values::KeyspaceEvents;
use crate::engine::catalog::Catalog;
use crate::engine::propagation::effect::{Effect, del_effect_bytes};
use crate::execution::acl_check::AllowedKeys;
use crate::execution::effects::{log_stopped_error, reserve_log_space};
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;
use crate::store::indexer::INDEXED_DB;
use crate::store::lazyfree;
use crate::types::features::Feature;

/// Each write of a key tests the prefixes of all indexes, and each change of a definition saves all definitions.
const INDEXES_MAX: usize = 10_000;

/// What a command does if it has nothing to change, for example because the index already exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfDone {
    Fail,
    Succeed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    Keep,
    Remove,
}

impl IfDone {
    fn reply(self, cx: &mut Cx<'_>, error: ReplyError) -> CommandResult {
        if self == IfDone::Fail {
            return Err(error);
        }
        cx.reply.ok();
        Ok(())
    }
}

/// Changes the catalog, and sends the command `name` with `arguments` to the replicas.
fn apply(cx: &mut Cx<'_>, name: &str, arguments: &[&[u8]], change: impl FnOnce(&mut Catalog)) -> CommandResult {
    cx.engine().on_newer_write(Feature::Search);
    change_indexes(cx, change)?;
    let command = [&[name.as_bytes()], arguments].concat();
    cx.keyspace.pending_effects.add_replica_command(cx.keyspace.db, &command);
    cx.reply.ok();
    Ok(())
}

/// As in Redis, only a user who may read all keys with the prefixes of an index may change it.
fn require_permission(cx: &Cx<'_>, args: &[&[u8]], index: &NamedDefinition) -> CommandResult {
    let allowed = AllowedKeys::of_call(cx.session, cx.command, args, READ);
    if allowed
        .is_some_and(|allowed| !index.definition.prefixes.iter().all(|prefix| allowed.contains_all_with(prefix, READ)))
    {
        return Err(ReplyError::new("NOPERM User does not have the required permissions to query the index"));
    }
    Ok(())
}

/// FT.CREATE index [option ...] SCHEMA field [field ...]
pub fn create(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    create_index(cx, args, IfDone::Fail)
}

pub fn create_if_missing(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    create_index(cx, args, IfDone::Succeed)
}

fn create_index(cx: &mut Cx<'_>, args: &[&[u8]], if_done: IfDone) -> CommandResult {
    require_indexed_keys(cx)?;
    let catalog = cx.engine().catalog.current();
    if catalog.index(args[1]).is_some() {
        return if_done.reply(cx, ReplyError::new("Index already exists"));
    } else if catalog.indexes().len() >= INDEXES_MAX {
        return Err(ReplyError::Text(format!("ERR a server can have at most {INDEXES_MAX} indexes").into()));
    }
    let definition = Arc::new(Definition::parse(args[2..].iter().map(|argument| argument.to_vec()).collect())?);
    cx.engine().check_newer_write(Feature::Search, cx.session)?;
    let index = NamedDefinition { name: args[1].to_vec(), aliases: [].into(), definition };
    apply(cx, "FT._CREATEIFNX", &args[1..], |catalog| catalog.insert_index(index))
}

/// FT.ALTER index [SKIPINITIALSCAN] SCHEMA ADD field [field ...]
pub fn alter(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    alter_index(cx, args, IfDone::Fail)
}

pub fn alter_if_missing(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    alter_index(cx, args, IfDone::Succeed)
}

fn alter_index(cx: &mut Cx<'_>, args: &[&[u8]], if_done: IfDone) -> CommandResult {
    let old = cx.engine().catalog.current().find_index(args[1]).ok_or(NO_INDEX)?.clone();
    require_permission(cx, args, &old)?;
    let fields = match &args[2 + usize::from(args[2].eq_ignore_ascii_case(b"SKIPINITIALSCAN"))..] {
        [schema, add, fields @ ..] if schema.eq_ignore_ascii_case(b"SCHEMA") && add.eq_ignore_ascii_case(b"ADD") => {
            fields
        }
        _ => return Err(ReplyError::new("ALTER must be followed by SCHEMA ADD")),
    };
    let definition = match old.definition.with_fields(fields) {
        Err(error @ DefinitionError::DuplicateField(_)) => return if_done.reply(cx, error.into()),
        definition => Arc::new(definition?),
    };
    apply(cx, "FT._ALTERIFNX", &args[1..], |catalog| catalog.insert_index(NamedDefinition { definition, ..old }))
}

/// FT.DROPINDEX index [DD]
pub fn drop_index(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    remove_index(cx, args, Keys::Keep, IfDone::Fail)
}

pub fn drop_index_if_present(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    remove_index(cx, args, Keys::Keep, IfDone::Succeed)
}

/// FT.DROP index [KEEPDOCS]
pub fn drop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    remove_index(cx, args, Keys::Remove, IfDone::Fail)
}

fn remove_index(cx: &mut Cx<'_>, args: &[&[u8]], by_default: Keys, if_done: IfDone) -> CommandResult {
    let keys = match &args[2..] {
        // redis-py sends an empty argument in place of the option.
        [] | [b""] => by_default,
        [word] if word.eq_ignore_ascii_case(b"DD") => Keys::Remove,
        [word] if word.eq_ignore_ascii_case(b"KEEPDOCS") || word.eq_ignore_ascii_case(b"_FORCEKEEPDOCS") => Keys::Keep,
        _ => return Err(ReplyError::new("Unknown argument")),
    };
    let catalog = cx.engine().catalog.current();
    let Some(index) = catalog.find_index(args[1]) else { return if_done.reply(cx, NO_INDEX) };
    require_permission(cx, args, index)?;
    if keys == Keys::Remove {
        remove_keys(cx, args, &index.name)?;
    }
    apply(cx, "FT._DROPINDEXIFX", &[&index.name, b"_FORCEKEEPDOCS"], |catalog| catalog.remove_index(&index.name))
}

/// Removes the keys of an index, unless the user may not remove one of them.
fn remove_keys(cx: &mut Cx<'_>, args: &[&[u8]], name: &[u8]) -> CommandResult {
    require_indexed_keys(cx)?;
    let keys = all_keys(cx, &cx.engine().indexes.find(name).ok_or(NO_INDEX)?)?;
    let allowed = AllowedKeys::of_call(cx.session, cx.command, args, WRITE);
    if allowed.is_some_and(|allowed| !keys.iter().all(|key| allowed.contains(key, WRITE))) {
        return Err(ReplyError::new("NOPERM No permissions to access a key"));
    }
    reserve_log_space(cx, args, keys.iter().map(|key| del_effect_bytes(key)).sum())?;
    cx.keyspace.effect = Effect::Commands(Vec::new());
    for key in &keys {
        if let Some(entry) = cx.keyspace.remove(key) {
            lazyfree::free_entry(entry);
            cx.keyspace.notify(KeyspaceEvents::GENERIC, "del", key);
            cx.keyspace.add_effect(SlotId::of_key(key), INDEXED_DB, &[b"DEL", key]);
        }
    }
    // The log gets the removals before the catalog changes. So after a crash, the user can repeat the command.
    if cx.in_exec { Ok(()) } else { cx.keyspace.propagate().map_err(|_| log_stopped_error(cx)) }
}

/// FT.ALIASADD alias index
pub fn alias_add(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    add_alias(cx, args, IfDone::Fail)
}

pub fn alias_add_if_missing(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    add_alias(cx, args, IfDone::Succeed)
}

fn add_alias(cx: &mut Cx<'_>, args: &[&[u8]], if_done: IfDone) -> CommandResult {
    match cx.engine().catalog.current().index_with_alias(args[1]) {
        Some(_) => if_done.reply(cx, ReplyError::new("Alias already exists")),
        None => alias_update(cx, args),
    }
}

/// FT.ALIASUPDATE alias index
pub fn alias_update(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (alias, catalog) = (args[1], cx.engine().catalog.current());
    let mut index = catalog.index(args[2]).ok_or(NO_INDEX)?.clone();
    // Redis Stack allows this, so a primary can send it.
    if catalog.index(alias).is_some() && !cx.session.has_final_writes() {
        return Err(ReplyError::new("Alias conflicts with an existing index name"));
    }
    catalog
        .index_with_alias(alias)
        .into_iter()
        .chain([&index])
        .try_for_each(|index| require_permission(cx, args, index))?;
    index.aliases.insert(alias.to_vec());
    apply(cx, "FT.ALIASUPDATE", &args[1..], |catalog| {
        remove_alias_from(catalog, alias);
        catalog.insert_index(index);
    })
}

/// FT.ALIASDEL alias
pub fn alias_del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    remove_alias(cx, args, IfDone::Fail)
}

pub fn alias_del_if_present(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    remove_alias(cx, args, IfDone::Succeed)
}

fn remove_alias(cx: &mut Cx<'_>, args: &[&[u8]], if_done: IfDone) -> CommandResult {
    match cx.engine().catalog.current().index_with_alias(args[1]) {
        Some(index) => {
            require_permission(cx, args, index)?;
            apply(cx, "FT._ALIASDELIFX", &args[1..], |catalog| remove_alias_from(catalog, args[1]))
        }
        None => if_done.reply(cx, ReplyError::new("Alias does not exist")),
    }
}

fn remove_alias_from(catalog: &mut Catalog, alias: &[u8]) {
    if let Some(mut index) = catalog.index_with_alias(alias).cloned() {
        index.aliases.remove(alias);
        catalog.insert_index(index);
    }
}
