//! Checks the permissions of users. The layer `acl` only knows the ids of commands. This file connects it with the
//! command table.
//!
//! [`check`] decides about requests, queued commands and commands in scripts. [`record_denial`] counts a denial and
//! writes it to ACL LOG. [`load_users`] loads the users from the configuration or from the ACL file.

use std::sync::LazyLock;

use super::client_info::write_client_info;
use super::database_check;
use super::keys::{self, ACCESS, DELETE, INSERT, KeyFlags, KeyRefs, UPDATE};
use super::registry::{self, Command};
use super::spec::Channels;
use super::spec::{NO_AUTH, category};
use crate::acl::catalogue::CommandInfo;
use crate::acl::log::{AclDenial, DenialContext, DenialReason};
use crate::acl::selector::{KeyAccess, READ, WRITE};
use crate::acl::user::SetUserError;
use crate::acl::{CommandCatalogue, RuleContext, Selector, User, Users, file};
use crate::base::quoting::escape;
use crate::base::{clock, glob};
use crate::config::Config;
use crate::config::choices::AclPubsubDefault;
use crate::engine::clients::ClientHandle;
use crate::engine::{Engine, Session};
use crate::log::pending_file::replace_user_file;
use crate::resp::ReplyError;
use crate::store::DbIndex;

static CATALOGUE: LazyLock<CommandCatalogue> = LazyLock::new(|| CommandCatalogue {
    commands: registry::all()
        .iter()
        .map(|command| {
            let first = command.id.index() + 1;
            CommandInfo {
                full_name: command.full_name.clone(),
                categories: command.categories,
                denying_categories: command.denying_categories(),
                is_subcommand: command.parent.is_some(),
                subcommands: first..first + command.spec.subcommands.len(),
            }
        })
        .collect(),
    categories: category::NAMES,
});

/// Returns the data that is needed to parse ACL rules under this configuration.
pub fn rule_context(config: &Config) -> RuleContext<'static> {
    RuleContext { catalogue: &CATALOGUE, all_channels: config.acl_pubsub_default == AclPubsubDefault::Allchannels }
}

// ---- checks ---------------------------------------------------------------------------------------------------------

/// Why a user may not run a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denial {
    pub reason: DenialReason,
    /// Index of the argument with the key, channel or database. 0 if no argument is the reason.
    pub argument_index: usize,
}

impl Denial {
    /// Returns the denied command, key or channel.
    pub fn object<'a>(self, command: &'a Command, args: &[&'a [u8]]) -> &'a [u8] {
        if self.argument_index == 0 { command.full_name.as_bytes() } else { args[self.argument_index] }
    }

    /// Returns the error text for the client. It does not contain the key or channel.
    pub fn text(self, user: &User, command: &Command) -> Vec<u8> {
        match self.reason {
            DenialReason::Command => self.full_text(user, command, &[]),
            DenialReason::Channel => b"No permissions to access a channel".to_vec(),
            DenialReason::Database => b"No permissions to access database".to_vec(),
            DenialReason::Key | DenialReason::Auth | DenialReason::Certificate => {
                b"No permissions to access a key".to_vec()
            }
        }
    }

    /// Returns the error text for administrators. It contains the key or channel.
    pub fn full_text(self, user: &User, command: &Command, args: &[&[u8]]) -> Vec<u8> {
        let (before, after) = match self.reason {
            DenialReason::Command => ("run the '", "' command"),
            DenialReason::Channel => ("access the '", "' channel"),
            DenialReason::Database => ("access database ", ""),
            DenialReason::Key | DenialReason::Auth | DenialReason::Certificate => ("access the '", "' key"),
        };
        let object = self.object(command, args);
        [b"User ", &user.name[..], b" has no permissions to ", before.as_bytes(), object, after.as_bytes()].concat()
    }

    /// Returns the error reply to a request.
    pub fn error(self, user: &User, command: &Command) -> ReplyError {
        ReplyError::Bytes([b"NOPERM ", &self.text(user, command)[..]].concat())
    }

    /// Returns the error reply for a queued command if the user has lost the permission before EXEC.
    pub fn error_in_exec(self) -> ReplyError {
        let reason = match self.reason {
            DenialReason::Command => "no permission to execute the command or subcommand",
            DenialReason::Channel => "no permission to access one of the channels used as arguments to the command",
            DenialReason::Database => "no permission to access the database",
            DenialReason::Key | DenialReason::Auth | DenialReason::Certificate => {
                "no permission to touch the specified keys"
            }
        };
        let text = "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This \
                    command is no longer allowed for the following reason:";
        ReplyError::Text(format!("{text} {reason}").into())
    }
}

/// Returns the permission that a user needs for a key with these flags.
fn key_access(flags: KeyFlags) -> KeyAccess {
    let reads = if flags & ACCESS != 0 { READ } else { 0 };
    let writes = if flags & (INSERT | DELETE | UPDATE) != 0 { WRITE } else { 0 };
    reads | writes
}

/// A call that is being checked. Its keys are determined when a selector needs them for the first time.
struct CheckedCall<'a> {
    command: &'a Command,
    args: &'a [&'a [u8]],
    db: DbIndex,
    keys: Option<KeyRefs>,
}

impl CheckedCall<'_> {
    fn keys(&mut self) -> &KeyRefs {
        self.keys.get_or_insert_with(|| {
            let mut found = KeyRefs::new();
            // If the keys are invalid, the handler returns the error.
            if keys::find_keys(self.command, self.args, &mut found).is_err() {
                found.clear();
            }
            found
        })
    }

    fn check(&mut self, selector: &Selector) -> Result<(), Denial> {
        let (command, args) = (self.command, self.args);
        let first = args.get(if command.parent.is_some() { 2 } else { 1 }).copied();
        if !command.has(NO_AUTH) && !selector.allows_command(command.id.index(), first) {
            return Err(Denial { reason: DenialReason::Command, argument_index: 0 });
        }
        database_check::check(selector.databases(), command, args, self.db)
            .map_err(|argument_index| Denial { reason: DenialReason::Database, argument_index })?;
        if !selector.allows_all_keys() && command.has_keys() && !command.has(NO_AUTH) {
            let denied = |key: &&keys::KeyRef| !selector.allows_key(args[key.index as usize], key_access(key.flags));
            if let Some(key) = self.keys().iter().find(denied) {
                return Err(Denial { reason: DenialReason::Key, argument_index: key.index as usize });
            }
        }
        if !selector.allows_all_channels()
            && let Some(channels) = command.spec.channels
        {
            let end = if channels == Channels::First { args.len().min(2) } else { args.len() };
            let are_patterns = channels == Channels::Patterns;
            if let Some(at) = (1..end).find(|at| !selector.allows_channel(args[*at], are_patterns)) {
                return Err(Denial { reason: DenialReason::Channel, argument_index: at });
            }
        }
        Ok(())
    }
}

/// Checks if a user may make this call in the database `db`. One selector that allows the call is enough. Each selector
/// checks the command, the databases, the keys and the channels, in this order. If all selectors deny the call, returns
/// the most relevant denial: as in Valkey, that of a channel, a key, the command or a database, in this order.
pub fn check(user: &User, command: &Command, args: &[&[u8]], db: DbIndex) -> Result<(), Denial> {
    let rank = |denial: &Denial| {
        let reason = match denial.reason {
            DenialReason::Database => 0,
            DenialReason::Command => 1,
            DenialReason::Key | DenialReason::Auth | DenialReason::Certificate => 2,
            DenialReason::Channel => 3,
        };
        (reason, denial.argument_index)
    };
    let mut call = CheckedCall { command, args, db, keys: None };
    let mut reported: Option<Denial> = None;
    for selector in user.selectors() {
        match call.check(selector) {
            Ok(()) => return Ok(()),
            Err(denial) if reported.as_ref().is_none_or(|previous| rank(previous) < rank(&denial)) => {
                reported = Some(denial)
            }
            Err(_) => {}
        }
    }
    reported.map_or(Ok(()), Err)
}

/// Returns true if the client may make this call and may read all keys.
pub fn may_read_all_keys(session: &Session, command: &Command, args: &[&[u8]]) -> bool {
    let mut call = CheckedCall { command, args, db: session.db, keys: None };
    session.user().is_none_or(|user| {
        user.selectors().any(|selector| selector.allows_all_keys_for(READ) && call.check(selector).is_ok())
    })
}

/// The keys that the user may access in a command that finds its keys itself, such as FT.SEARCH.
pub struct AllowedKeys(Vec<Selector>);

impl AllowedKeys {
    /// Returns `None` if the client has this access to all keys.
    pub fn of_call(session: &Session, command: &Command, args: &[&[u8]], access: KeyAccess) -> Option<AllowedKeys> {
        let user = session.user().filter(|_| session.is_restricted())?;
        let mut call = CheckedCall { command, args, db: session.db, keys: None };
        let selectors: Vec<&Selector> = user.selectors().filter(|selector| call.check(selector).is_ok()).collect();
        let allows_all = selectors.iter().any(|selector| selector.allows_all_keys_for(access));
        (!allows_all).then(|| AllowedKeys(selectors.into_iter().cloned().collect()))
    }

    /// Returns true if a pattern allows all keys with this prefix.
    pub fn contains_all_with(&self, prefix: &[u8], access: KeyAccess) -> bool {
        let mut patterns = self.0.iter().flat_map(|selector| selector.key_patterns_for(access));
        patterns.any(|pattern| glob::matches_all_with(pattern, prefix))
    }

    pub fn patterns(&self, access: KeyAccess) -> Vec<Vec<u8>> {
        self.0.iter().flat_map(|selector| selector.key_patterns_for(access)).map(<[u8]>::to_vec).collect()
    }

    pub fn contains(&self, key: &[u8], access: KeyAccess) -> bool {
        self.0.iter().any(|selector| selector.allows_key(key, access))
    }
}

/// Counts a denial and writes it to ACL LOG.
pub fn record_denial(engine: &Engine, session: &Session, denied: DeniedCall<'_>, context: DenialContext, now_ms: u64) {
    record(engine, &session.handle, denied, context, now_ms);
}

/// Like [`record_denial`], for a new client whose certificate has `name`, but names no enabled user.
pub fn record_unknown_certificate(engine: &Engine, handle: &ClientHandle, name: &str) {
    let denied = DeniedCall { reason: DenialReason::Certificate, object: b"", username: name.as_bytes(), args: &[] };
    record(engine, handle, denied, DenialContext::TopLevel, clock::unix_ms());
}

fn record(engine: &Engine, handle: &ClientHandle, denied: DeniedCall<'_>, context: DenialContext, now_ms: u64) {
    let stats = &engine.statistics.totals;
    let counter = match denied.reason {
        DenialReason::Command => &stats.acl_denied_commands,
        DenialReason::Key => &stats.acl_denied_keys,
        DenialReason::Channel => &stats.acl_denied_channels,
        DenialReason::Database => &stats.acl_denied_databases,
        DenialReason::Auth => &stats.acl_denied_auth,
        DenialReason::Certificate => &stats.acl_denied_certificates,
    };
    counter.add(1);
    let mut client = String::new();
    write_client_info(handle, denied.args, handle, &mut client);
    let record = AclDenial {
        reason: denied.reason,
        context,
        object: denied.object.to_vec(),
        username: denied.username.to_vec(),
        client: client.trim_end().to_owned(),
    };
    engine.acl_log.add(record, now_ms, engine.config.load().acllog_max_len as usize);
}

/// A denied call or login, for [`record_denial`].
pub struct DeniedCall<'a> {
    pub reason: DenialReason,
    pub object: &'a [u8],
    pub username: &'a [u8],
    pub args: &'a [&'a [u8]],
}

/// Checks a call and records a denial. Only needed if [`Session::is_restricted`] returns true.
#[cold]
pub fn check_session_call(
    engine: &Engine,
    session: &Session,
    command: &Command,
    args: &[&[u8]],
    context: DenialContext,
    now_ms: u64,
) -> Result<(), Denial> {
    let Some(user) = session.user() else { return Ok(()) };
    let queued_db = session.transaction.as_ref().and_then(|transaction| transaction.queued_db);
    let checked = check(user, command, args, queued_db.unwrap_or(session.db));
    if let Err(denial) = checked {
        let object = denial.object(command, args);
        record_denial(
            engine,
            session,
            DeniedCall { reason: denial.reason, object, username: &user.name, args },
            context,
            now_ms,
        );
    }
    checked
}

// ---- users from configuration and file ------------------------------------------------------------------------------

/// Returns the text of an ACL SETUSER error, without the error code.
pub fn set_user_error_text(error: &SetUserError) -> Vec<u8> {
    match error {
        SetUserError::UnmatchedParenthesis(word) => {
            [b"Unmatched parenthesis in acl selector starting at '", &word[..], b"'."].concat()
        }
        SetUserError::Rule(rule, error) => {
            [b"Error in ACL SETUSER modifier '", &rule[..], b"': ", error.text().as_bytes()].concat()
        }
    }
}

/// Returns the description of the user that a `user` line with these arguments creates at the start. Returns `None` if
/// the rules are invalid.
pub fn describe_user_line(config: &Config, line: &[Vec<u8>]) -> Option<Vec<u8>> {
    let (name, words) = line.split_first()?;
    let (words, rules): (Vec<&[u8]>, _) = (words.iter().map(Vec::as_slice).collect(), rule_context(config));
    let mut user = User::new(name, 0, rules).with_rules(&words, rules).ok()?;
    user.require_password(config.requirepass.as_bytes());
    Some(user.describe())
}

/// Returns the default user of a configuration that has no rules for it.
pub fn implied_default_user(config: &Config) -> User {
    let mut user = User::unrestricted(0, registry::count());
    user.require_password(config.requirepass.as_bytes());
    user
}

/// Returns a text for the operator if the rules of the default user override `requirepass`.
pub fn password_warning(users: &Users, config: &Config) -> Option<&'static str> {
    let password = config.requirepass.as_bytes();
    (!password.is_empty() && !users.default_user().accepts_password(password)).then_some(
        "The directive requirepass has no effect. The rules of the default user give it other passwords, or turn it off.",
    )
}

/// Loads the users from the ACL file if there is one, otherwise from the configuration. The error text is for the
/// operator.
pub fn load_users(users: &Users, config: &Config) -> Result<(), String> {
    if !config.aclfile.is_empty() {
        if !config.user.is_empty() {
            return Err(
                "Configuring Cairn with users defined in its configuration and at the same time setting an ACL \
                        file path is invalid: define either an ACL file or users in the configuration, but not both."
                    .to_owned(),
            );
        }
        return load_file(users, config).map_err(|reason| format!("Aborting startup because of ACL errors: {reason}"));
    }
    let rules = rule_context(config);
    let mut names: Vec<&[u8]> = Vec::new();
    for line in &config.user {
        let Some((name, words)) = line.split_first() else { continue };
        let shown = escape(name, &[]);
        if names.contains(&name.as_slice()) {
            return Err(format!(
                "Error in user declaration '{shown}': Duplicate user found. A user can only be defined once in config \
                 files"
            ));
        }
        if crate::acl::rule::has_spaces(name) {
            return Err("Spaces not allowed in ACL usernames".to_owned());
        }
        names.push(name);
        let words: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        let apply_rules = |before: Option<&User>| {
            let id = before.map_or_else(|| users.next_id(), |user| user.id);
            let mut user = User::new(name, id, rules).with_rules(&words, rules)?;
            user.require_password(config.requirepass.as_bytes());
            Ok(user)
        };
        users.update(name, apply_rules).map_err(|error| {
            format!("Error in user declaration '{shown}': {}", escape(&set_user_error_text(&error), &[]))
        })?;
        if !users.get(name).is_some_and(|user| user.is_enabled()) {
            tracing::info!(
                "The user '{shown}' is disabled (there is no 'on' modifier in the user description). Make sure this is \
                 not a configuration error."
            );
        }
    }
    Ok(())
}

/// Replaces all users by those in the ACL file. If there is an error, no user changes.
pub fn load_file(users: &Users, config: &Config) -> Result<(), String> {
    let name = &config.aclfile;
    let text = std::fs::read(config.dir.join(name)).map_err(|error| {
        let reason = crate::config::text::os_error_text(&error);
        format!("Error loading ACLs, opening file '{name}': {reason}")
    })?;
    let mut loaded = file::parse(&text, &name.to_string(), rule_context(config), || users.next_id())?;
    loaded.iter_mut().for_each(|user| user.require_password(config.requirepass.as_bytes()));
    users.replace_all(loaded, implied_default_user(config));
    Ok(())
}

/// Writes all users to the ACL file.
pub fn save_file(engine: &Engine, config: &Config) -> std::io::Result<()> {
    let users = engine.users.all();
    replace_user_file(config.aclfile.as_path(), &file::format(users.iter().map(|user| &**user)))
}
