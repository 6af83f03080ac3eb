//! Handlers that change the definitions of indexes. Each makes a [`Plan`] from the present definitions, and `run` carries
//! it out. Without a cluster, replicas get commands that Redis Stack and Redis 8 both accept.

use std::sync::Arc;

use cairn_search::{
    Change, Definition, DefinitionError, Definitions, Dictionary, Item, ItemName, NamedDefinition, TextSet,
};

use super::call::NEEDS_OTHER_SHARDS;
use super::cluster::change_on_all_shards;
use super::matches::index_own_writes;
use super::purge::{
    NO_PERMISSION_FOR_KEY, index_of_earlier_steps, may_have_keys, prepare_removal, protect_kept_keys,
    remove_first_keys, remove_keys,
};
use super::{NO_INDEX, require_indexed_keys};
use crate::acl::selector::{READ, WRITE};
use crate::base::{clock, random};
use crate::commands::catalog::{change_indexes, merge_indexes};
use crate::execution::acl_check::AllowedKeys;
use crate::execution::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};
use crate::types::features::Feature;

/// Each new or dropped index makes the server sort the prefixes of all indexes again.
const INDEXES_MAX: usize = 10_000;
/// Limit for the words of a dictionary, and for the synonyms of an index.
const WORDS_MAX: usize = 1_000_000;
/// Each word of a group has a copy of its name.
const GROUP_BYTES_MAX: usize = 256;

/// What a command does if it has nothing to change, for example because the index already exists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum IfDone {
    Fail,
    Succeed,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Keys {
    Keep,
    Remove,
    /// Removes the keys of a temporary index that is idle.
    Expire,
}

pub(super) struct Plan {
    pub changes: Vec<Change>,
    /// The name of an index whose keys must be removed, too.
    pub purged: Option<Vec<u8>>,
    /// True if this index is temporary and idle.
    pub is_expiry: bool,
    /// The command for the replicas of a single server.
    command: Vec<Vec<u8>>,
    /// The reply, if it is a number.
    count: Option<usize>,
}

impl Plan {
    fn new(changes: Vec<Change>, name: &str, arguments: &[&[u8]]) -> Plan {
        let command = [name.as_bytes()].iter().chain(arguments).map(|word| word.to_vec()).collect();
        Plan { changes, purged: None, is_expiry: false, command, count: None }
    }

    /// Returns a plan without changes.
    fn nothing(count: Option<usize>) -> Outcome {
        Ok(Plan { count, ..Plan::new(Vec::new(), "", &[]) })
    }

    /// Adds or replaces these indexes.
    fn store(indexes: impl IntoIterator<Item = NamedDefinition>, name: &str, arguments: &[&[u8]]) -> Outcome {
        let changes = indexes.into_iter().map(Item::Index).map(|item| (item.name(), Some(item))).collect();
        Ok(Plan::new(changes, name, arguments))
    }

    pub fn removal(name: Vec<u8>, keys: Keys) -> Plan {
        let plan =
            Plan::new(vec![(ItemName::Index(name.clone()), None)], "FT._DROPINDEXIFX", &[&name, b"_FORCEKEEPDOCS"]);
        Plan { purged: (keys != Keys::Keep).then_some(name), is_expiry: keys == Keys::Expire, ..plan }
    }

    fn write_reply(&self, reply: &mut ReplyWriter<'_>) {
        match self.count {
            Some(count) => reply.unsigned(count as u64),
            None => reply.ok(),
        }
    }

    pub fn adds_definition(&self) -> bool {
        self.changes.iter().any(|(_, index)| index.is_some())
    }
}

type Outcome = Result<Plan, ReplyError>;

/// What a plan needs to know about its command and its client.
struct Planner {
    if_done: IfDone,
    /// `None` allows all keys.
    readable: Option<AllowedKeys>,
    writable: Option<AllowedKeys>,
    is_from_primary_or_file: bool,
}

fn run(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    if_done: IfDone,
    make_plan: fn(&Planner, &Definitions, &[&[u8]]) -> Outcome,
) -> CommandResult {
    let (engine, readable) = (cx.engine(), AllowedKeys::of_call(cx.session, cx.command, args, READ));
    let writable = AllowedKeys::of_call(cx.session, cx.command, args, WRITE);
    let planner =
        Planner { if_done, readable, writable, is_from_primary_or_file: cx.session.is_from_primary_or_file() };
    let layout = engine.layout().filter(|_| !planner.is_from_primary_or_file);
    if layout.as_ref().is_some_and(|layout| !layout.is_alone()) {
        return run_on_all_shards(cx, args, planner, make_plan);
    }
    let catalog = engine.catalog.current();
    let plan = match index_of_earlier_steps(cx)? {
        Some(name) => make_plan(&planner, &catalog.indexes, &[&[args[0], &name], &args[2..]].concat())?,
        None => make_plan(&planner, &catalog.indexes, args)?,
    };
    if let Some(name) = plan.purged.as_ref().filter(|_| !plan.is_expiry)
        && remove_first_keys(cx, args, name)?
    {
        return Ok(());
    }
    plan.write_reply(&mut cx.reply);
    if !plan.changes.is_empty() {
        // A new index must not take the earlier writes of a transaction for writes after its creation.
        index_own_writes(cx);
        if plan.adds_definition() {
            engine.check_newer_write(Feature::Search, cx.session)?;
        }
        if plan.changes.iter().any(|(_, item)| item.as_ref().is_some_and(Item::needs_redis_8)) {
            engine.begin_newer_write(Feature::Redis8Commands, cx.session)?;
        }
        let purged = if let Some(name) = &plan.purged {
            let removal = if plan.is_expiry { Keys::Expire } else { Keys::Remove };
            prepare_removal(cx, args, (name, removal), u64::MAX)?
        } else {
            let dropped = plan.changes.iter().filter(|(_, item)| item.is_none() || layout.is_some());
            protect_kept_keys(cx, dropped.map(|(name, _)| name), &[]);
            Vec::new()
        };
        if layout.is_some() {
            merge_indexes(
                cx,
                &catalog.indexes.with_new_versions(plan.changes, clock::unix_ms(), random::below(u64::MAX)),
            )?;
            remove_keys(cx, &purged);
        } else {
            engine.on_newer_write(Feature::Search);
            change_indexes(cx, |indexes| indexes.apply(plan.changes))?;
            // Send the DELs before the drop. Then a Cairn replica finds an empty index, and its Redis replicas need no
            // full sync.
            remove_keys(cx, &purged);
            let command: Vec<&[u8]> = plan.command.iter().map(Vec::as_slice).collect();
            cx.keyspace.pending_effects.add_replica_command(cx.keyspace.db, &command);
        }
    }
    Ok(())
}

fn run_on_all_shards(
    cx: &mut Cx<'_>,
    args: &[&[u8]],
    planner: Planner,
    make_plan: fn(&Planner, &Definitions, &[&[u8]]) -> Outcome,
) -> CommandResult {
    if !cx.can_use_pool() {
        return Err(NEEDS_OTHER_SHARDS);
    }
    let engine = cx.worker.engine.clone();
    cx.reply_from(&cx.engine().indexes.shards.coordinators, None, args, move |reply, args| {
        change_on_all_shards(&engine, |indexes| {
            let plan = make_plan(&planner, indexes, args)?;
            // The other shards do not know the user, so it needs the permission for all keys that the index can have.
            let purged = plan.purged.as_ref().and_then(|name| indexes.get(name));
            let is_denied = purged.is_some_and(|index| !planner.may_write_all(&index.definition));
            plan.write_reply(reply);
            if is_denied { Err(NO_PERMISSION_FOR_KEY) } else { Ok(plan) }
        })
    });
    Ok(())
}

/// FT.CREATE index [option ...] SCHEMA field [field ...]
pub fn create(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_indexed_keys(cx)?;
    let Some(definition) = without_needless_skipping(cx, args) else {
        return run(cx, args, IfDone::Fail, Planner::create);
    };
    let args: Vec<&[u8]> = args[..2].iter().copied().chain(definition.arguments.iter().map(Vec::as_slice)).collect();
    run(cx, &args, IfDone::Fail, Planner::create)
}

/// Returns the definition of FT.CREATE without its SKIPINITIALSCAN, if there is no key to skip. Such an index knows
/// even after a restart that it may delete all its keys.
fn without_needless_skipping(cx: &mut Cx<'_>, args: &[&[u8]]) -> Option<Definition> {
    let has_all_keys =
        !cx.session.is_from_primary_or_file() && cx.engine().layout().is_none_or(|layout| layout.is_alone());
    let definition = Definition::parse(args[2..].iter().map(|argument| argument.to_vec()).collect()).ok()?;
    (has_all_keys && definition.skips_old_keys() && !may_have_keys(cx, &definition))
        .then(|| definition.without_skipping())
}

pub fn create_if_missing(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_indexed_keys(cx).and_then(|()| run(cx, args, IfDone::Succeed, Planner::create))
}

/// FT.ALTER index [SKIPINITIALSCAN] SCHEMA ADD field [field ...]
pub fn alter(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Fail, Planner::alter)
}

pub fn alter_if_missing(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Succeed, Planner::alter)
}

/// FT.DROPINDEX index [DD]
pub fn drop_index(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Fail, |planner, indexes, args| planner.remove(indexes, args, Keys::Keep))
}

pub fn drop_index_if_present(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Succeed, |planner, indexes, args| planner.remove(indexes, args, Keys::Keep))
}

/// Removes the temporary index `args[1]`, which must be idle, and its keys.
pub(super) fn drop_idle_index(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Fail, |planner, indexes, args| {
        Ok(Plan::removal(planner.permitted(indexes.get(args[1]).ok_or(NO_INDEX)?)?.name, Keys::Expire))
    })
}

/// FT.DROP index [KEEPDOCS]
pub fn drop(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Fail, |planner, indexes, args| planner.remove(indexes, args, Keys::Remove))
}

pub fn drop_if_present(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Succeed, |planner, indexes, args| planner.remove(indexes, args, Keys::Remove))
}

/// FT.ALIASADD alias index
pub fn alias_add(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Fail, Planner::add_alias)
}

pub fn alias_add_if_missing(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Succeed, Planner::add_alias)
}

/// FT.ALIASUPDATE alias index
pub fn alias_update(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Fail, Planner::update_alias)
}

/// FT.ALIASDEL alias
pub fn alias_del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Fail, Planner::remove_alias)
}

pub fn alias_del_if_present(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Succeed, Planner::remove_alias)
}

/// FT.SYNUPDATE index group [SKIPINITIALSCAN] word [word ...]
pub fn synonyms_update(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Fail, Planner::add_synonyms)
}

/// FT.DICTADD dictionary word [word ...]
pub fn dictionary_add(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Succeed, |_, all, args| change_words(all, "FT.DICTADD", args, TextSet::insert))
}

/// FT.DICTDEL dictionary word [word ...]
pub fn dictionary_del(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    run(cx, args, IfDone::Succeed, |_, all, args| change_words(all, "FT.DICTDEL", args, TextSet::remove))
}

fn check_word_count(count: usize) -> CommandResult {
    let error = || ReplyError::Text(format!("ERR the limit is {WORDS_MAX} words").into());
    if count > WORDS_MAX { Err(error()) } else { Ok(()) }
}

/// Returns a plan whose reply is the number of added or removed words. A dictionary without words is removed.
fn change_words(all: &Definitions, command: &str, args: &[&[u8]], change: fn(&mut TextSet, &[u8]) -> bool) -> Outcome {
    let (name, mut words) =
        (args[1].to_vec(), all.dictionary(args[1]).map(|old| old.words.clone()).unwrap_or_default());
    let count @ 1.. = args[2..].iter().filter(|word| change(&mut words, word)).count() else {
        return Plan::nothing(Some(0));
    };
    check_word_count(words.len())?;
    let item = (!words.is_empty()).then(|| Item::Dictionary(Dictionary { name: name.clone(), words }));
    Ok(Plan { count: Some(count), ..Plan::new(vec![(ItemName::Dictionary(name), item)], command, &args[1..]) })
}

impl Planner {
    fn done(&self, error: ReplyError) -> Outcome {
        if self.if_done == IfDone::Fail { Err(error) } else { Plan::nothing(None) }
    }

    /// As in Redis, only a user who may read all keys with the prefixes of an index may change it.
    fn permitted(&self, index: &NamedDefinition) -> Result<NamedDefinition, ReplyError> {
        let allows_all =
            |keys: &AllowedKeys| index.definition.prefixes.iter().all(|it| keys.contains_all_with(it, READ));
        if self.readable.as_ref().is_none_or(allows_all) {
            Ok(index.clone())
        } else {
            Err(ReplyError::new("NOPERM User does not have the required permissions to query the index"))
        }
    }

    fn may_write_all(&self, definition: &Definition) -> bool {
        let allows_all = |keys: &AllowedKeys| definition.prefixes.iter().all(|it| keys.contains_all_with(it, WRITE));
        self.writable.as_ref().is_none_or(allows_all)
    }

    /// The server deletes the keys of a temporary index without a user. So the user who defines it needs that permission.
    fn check_temporary(&self, definition: &Definition) -> CommandResult {
        if definition.is_temporary() && !self.may_write_all(definition) {
            Err(ReplyError::new("NOPERM A temporary index deletes its keys, and this user may not write all of them"))
        } else {
            Ok(())
        }
    }

    fn create(&self, indexes: &Definitions, args: &[&[u8]]) -> Outcome {
        if indexes.get(args[1]).is_some() {
            return self.done(ReplyError::new("Index already exists"));
        } else if indexes.iter().count() >= INDEXES_MAX {
            return Err(ReplyError::Text(format!("ERR a server can have at most {INDEXES_MAX} indexes").into()));
        }
        let definition = Arc::new(Definition::parse(args[2..].iter().map(|argument| argument.to_vec()).collect())?);
        self.check_temporary(&definition)?;
        let arguments: Vec<&[u8]> =
            [args[1]].into_iter().chain(definition.arguments.iter().map(Vec::as_slice)).collect();
        Plan::store([NamedDefinition::new(args[1].to_vec(), definition.clone())], "FT._CREATEIFNX", &arguments)
    }

    fn alter(&self, indexes: &Definitions, args: &[&[u8]]) -> Outcome {
        let old = self.permitted(indexes.find(args[1]).ok_or(NO_INDEX)?)?;
        self.check_temporary(&old.definition)?;
        let fields = match &args[2 + usize::from(args[2].eq_ignore_ascii_case(b"SKIPINITIALSCAN"))..] {
            [schema, add, fields @ ..]
                if schema.eq_ignore_ascii_case(b"SCHEMA") && add.eq_ignore_ascii_case(b"ADD") =>
            {
                fields
            }
            _ => return Err(ReplyError::new("ALTER must be followed by SCHEMA ADD")),
        };
        let definition = match old.definition.with_fields(fields) {
            Err(error @ DefinitionError::DuplicateField(_)) => return self.done(error.into()),
            definition => Arc::new(definition?),
        };
        let added = definition.arguments[definition.arguments.len() - fields.len()..].iter().map(Vec::as_slice);
        let arguments: Vec<&[u8]> = args[1..args.len() - fields.len()].iter().copied().chain(added).collect();
        Plan::store([NamedDefinition { definition: definition.clone(), ..old }], "FT._ALTERIFNX", &arguments)
    }

    fn remove(&self, indexes: &Definitions, args: &[&[u8]], by_default: Keys) -> Outcome {
        let is_temporary = indexes.find(args[1]).is_some_and(|index| index.definition.is_temporary());
        let keys = match &args[2..] {
            // redis-py sends an empty argument in place of the option.
            [] | [b""] if is_temporary => Keys::Remove,
            [] | [b""] => by_default,
            [word] if word.eq_ignore_ascii_case(b"DD") => Keys::Remove,
            [word] if word.eq_ignore_ascii_case(b"KEEPDOCS") || word.eq_ignore_ascii_case(b"_FORCEKEEPDOCS") => {
                Keys::Keep
            }
            _ => return Err(ReplyError::new("Unknown argument")),
        };
        let Some(index) = indexes.find(args[1]) else { return self.done(NO_INDEX) };
        Ok(Plan::removal(self.permitted(index)?.name, keys))
    }

    fn add_synonyms(&self, indexes: &Definitions, args: &[&[u8]]) -> Outcome {
        let mut index = self.permitted(indexes.find(args[1]).ok_or(NO_INDEX)?)?;
        if args[2].len() > GROUP_BYTES_MAX {
            return Err(ReplyError::Text(format!("ERR the name of a group can have {GROUP_BYTES_MAX} bytes").into()));
        }
        let (synonyms, skips_scan) =
            (Arc::make_mut(&mut index.synonyms), args[3].eq_ignore_ascii_case(b"SKIPINITIALSCAN"));
        args[3 + usize::from(skips_scan)..].iter().for_each(|word| synonyms.add(args[2], word));
        check_word_count(synonyms.pair_count())?;
        Plan::store([index], "FT.SYNUPDATE", &args[1..])
    }

    fn add_alias(&self, indexes: &Definitions, args: &[&[u8]]) -> Outcome {
        match indexes.with_alias(args[1]) {
            Some(_) => self.done(ReplyError::new("Alias already exists")),
            None => self.update_alias(indexes, args),
        }
    }

    fn update_alias(&self, indexes: &Definitions, args: &[&[u8]]) -> Outcome {
        let (alias, index) = (args[1], indexes.get(args[2]).ok_or(NO_INDEX)?);
        // Redis Stack allows this, so a primary can send it.
        if indexes.get(alias).is_some() && !self.is_from_primary_or_file {
            return Err(ReplyError::new("Alias conflicts with an existing index name"));
        }
        let (others, mut index) = (self.without_alias(indexes, alias)?, self.permitted(index)?);
        index.aliases.insert(alias.to_vec());
        // Of two changes of one name, the last one counts.
        Plan::store(others.into_iter().chain([index]), "FT.ALIASUPDATE", &args[1..])
    }

    fn remove_alias(&self, indexes: &Definitions, args: &[&[u8]]) -> Outcome {
        match self.without_alias(indexes, args[1])? {
            changed if changed.is_empty() => self.done(ReplyError::new("Alias does not exist")),
            changed => Plan::store(changed, "FT._ALIASDELIFX", &args[1..]),
        }
    }

    /// Returns the indexes that have an alias, but without it. Changes on two nodes can give it to several.
    fn without_alias(&self, indexes: &Definitions, alias: &[u8]) -> Result<Vec<NamedDefinition>, ReplyError> {
        let without = |index| {
            let mut index = self.permitted(index)?;
            index.aliases.remove(alias);
            Ok(index)
        };
        indexes.iter().filter(|index| index.aliases.contains(alias)).map(without).collect()
    }
}
