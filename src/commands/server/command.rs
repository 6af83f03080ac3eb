//! Handlers of COMMAND, which describes the commands of the server. The data comes from the command table.
//!
//! Client libraries depend on the exact types in these replies (map, set, array, simple string, bulk string). Commands
//! are sorted by name. Renamed commands keep their original names here. Internal flags are hidden.

use crate::base::glob;
use crate::execution::keys::{self, BeginSearch, FindKeys, KeyFlags, KeyRefs, KeySpec};
use crate::execution::registry::Command;
use crate::execution::spec::{ArgKind, ArgSpec, Categories, NO_MANDATORY_KEYS, category};
use crate::execution::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};

/// COMMAND
pub fn command(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.reply.array(cx.lookup.visible().len());
    cx.lookup.visible().for_each(|command| write_info(&mut cx.reply, command));
    Ok(())
}

/// COMMAND COUNT
pub fn count(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    cx.reply.integer(cx.lookup.visible().len() as i64);
    Ok(())
}

/// COMMAND INFO [name ...]
pub fn info(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    if args.len() == 2 {
        return command(cx, args);
    }
    cx.reply.array(args.len() - 2);
    for name in &args[2..] {
        match cx.lookup.by_full_name(name) {
            Some(command) => write_info(&mut cx.reply, command),
            None => cx.reply.null(),
        }
    }
    Ok(())
}

/// COMMAND DOCS [name ...]
pub fn docs(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let commands: Vec<&Command> = match &args[2..] {
        [] => cx.lookup.visible().collect(),
        names => names.iter().filter_map(|name| cx.lookup.by_full_name(name)).collect(),
    };
    cx.reply.map(commands.len());
    for command in commands {
        cx.reply.bulk_text(&command.full_name);
        write_docs(&mut cx.reply, command);
    }
    Ok(())
}

/// The commands that COMMAND LIST returns.
enum CommandFilter<'a> {
    All,
    /// Matches no command. Used for unknown categories.
    None,
    Module(&'a [u8]),
    Category(Categories),
    Pattern(&'a [u8]),
}

/// COMMAND LIST [FILTERBY MODULE name | ACLCAT category | PATTERN glob]
pub fn list(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let filter = match &args[2..] {
        [] => CommandFilter::All,
        [word, kind, value] if word.eq_ignore_ascii_case(b"filterby") => match kind.to_ascii_lowercase().as_slice() {
            b"module" => CommandFilter::Module(value),
            b"aclcat" => category::by_name(value).map_or(CommandFilter::None, CommandFilter::Category),
            b"pattern" => CommandFilter::Pattern(value),
            _ => return Err(ReplyError::Syntax),
        },
        _ => return Err(ReplyError::Syntax),
    };
    let passes = |command: &&Command| match filter {
        CommandFilter::All => true,
        CommandFilter::None => false,
        CommandFilter::Module(name) => command.spec.group.module().is_some_and(|module| module.name.as_bytes() == name),
        CommandFilter::Category(bit) => command.categories & bit != 0,
        CommandFilter::Pattern(pattern) => glob::matches(pattern, command.full_name.as_bytes(), true),
    };
    let with_subcommands = |command: &'static Command| std::iter::once(command).chain(command.subcommands());
    let listed: Vec<&Command> = cx.lookup.visible().flat_map(with_subcommands).filter(passes).collect();
    cx.reply.array(listed.len());
    listed.iter().for_each(|command| cx.reply.bulk_text(&command.full_name));
    Ok(())
}

/// COMMAND GETKEYS name [arg ...]
pub fn getkeys(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let call = &args[2..];
    let keys = keys_of_call(cx, call)?;
    cx.reply.array(keys.len());
    keys.iter().for_each(|key| cx.reply.bulk(call[key.index as usize]));
    Ok(())
}

/// COMMAND GETKEYSANDFLAGS name [arg ...]
pub fn getkeysandflags(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let call = &args[2..];
    let keys = keys_of_call(cx, call)?;
    cx.reply.array(keys.len());
    for key in keys {
        cx.reply.array(2);
        cx.reply.bulk(call[key.index as usize]);
        write_key_flags(&mut cx.reply, key.flags);
    }
    Ok(())
}

fn keys_of_call(cx: &Cx<'_>, call: &[&[u8]]) -> Result<KeyRefs, ReplyError> {
    let command = cx.lookup.resolve(call).map_err(|_| ReplyError::new("ERR Invalid command specified"))?;
    if !command.has_keys() {
        return Err(ReplyError::new("ERR The command has no key arguments"));
    }
    if !command.spec.accepts(call.len()) {
        return Err(ReplyError::new("ERR Invalid number of arguments specified for command"));
    }
    let mut found = KeyRefs::new();
    match keys::find_keys(command, call, &mut found) {
        Err(_) if !command.has(NO_MANDATORY_KEYS) => {
            Err(ReplyError::new("ERR Invalid arguments specified for command"))
        }
        _ => Ok(found),
    }
}

/// COMMAND HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "COMMAND",
        &[
            "(no subcommand)",
            "    Describe every command.",
            "COUNT",
            "    Return the number of commands.",
            "DOCS [<command-name> ...]",
            "    Return the documentation of these commands, or of all.",
            "GETKEYS <full-command>",
            "    Return the keys of a command.",
            "GETKEYSANDFLAGS <full-command>",
            "    Return the keys of a command and how it accesses them.",
            "INFO [<command-name> ...]",
            "    Describe these commands, or all.",
            "LIST [FILTERBY (MODULE <module-name>|ACLCAT <category>|PATTERN <pattern>)]",
            "    List the names of commands.",
        ],
    );
    Ok(())
}

/// Writes the reply of a HELP subcommand: a heading, `lines`, and a description of HELP itself.
pub fn write_help(reply: &mut ReplyWriter<'_>, command: &str, lines: &[&str]) {
    reply.array(lines.len() + 3);
    reply.simple(&format!("{command} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    lines.iter().for_each(|line| reply.simple(line));
    reply.simple("HELP");
    reply.simple("    Print this help.");
}

fn write_info(reply: &mut ReplyWriter<'_>, command: &Command) {
    reply.array(10);
    reply.bulk_text(&command.full_name);
    reply.integer(i64::from(command.spec.arity));
    write_name_set(reply, command.flag_names());
    reply.integer(i64::from(command.key_range.first));
    reply.integer(i64::from(command.key_range.last));
    reply.integer(i64::from(command.key_range.step));
    let categories: Vec<String> = category::names(command.categories).map(|name| format!("@{name}")).collect();
    write_name_set(reply, categories.iter().map(String::as_str));
    reply.set(command.spec.tips.len());
    command.spec.tips.iter().for_each(|tip| reply.bulk_text(tip));
    reply.set(command.spec.keys.len());
    command.spec.keys.iter().for_each(|spec| write_key_spec(reply, spec));
    // Redis returns an empty set if there are no subcommands, and an array otherwise.
    match command.subcommands() {
        [] => reply.set(0),
        subcommands => {
            reply.array(subcommands.len());
            subcommands.iter().for_each(|sub| write_info(reply, sub));
        }
    }
}

fn write_name_set<'w>(reply: &mut ReplyWriter<'_>, words: impl Iterator<Item = &'w str>) {
    let words: Vec<&str> = words.collect();
    reply.set(words.len());
    words.iter().for_each(|word| reply.simple(word));
}

fn write_key_flags(reply: &mut ReplyWriter<'_>, flags: KeyFlags) {
    write_name_set(reply, keys::KEY_FLAG_NAMES.iter().filter(|(bit, _)| flags & bit != 0).map(|(_, name)| *name));
}

fn write_key_spec(reply: &mut ReplyWriter<'_>, spec: &KeySpec) {
    reply.map(3 + usize::from(spec.notes.is_some()));
    if let Some(notes) = spec.notes {
        reply.bulk_text("notes");
        reply.bulk_text(notes);
    }
    reply.bulk_text("flags");
    write_key_flags(reply, spec.flags);
    reply.bulk_text("begin_search");
    match spec.begin {
        BeginSearch::Index(index) => write_search_spec(reply, "index", &[("index", i64::from(index))]),
        BeginSearch::Keyword { word, start_from } => {
            reply.map(2);
            reply.bulk_text("type");
            reply.bulk_text("keyword");
            reply.bulk_text("spec");
            reply.map(2);
            reply.bulk_text("keyword");
            reply.bulk_text(word);
            reply.bulk_text("startfrom");
            reply.integer(i64::from(start_from));
        }
        BeginSearch::Unknown => write_search_spec(reply, "unknown", &[]),
    }
    reply.bulk_text("find_keys");
    match spec.find {
        FindKeys::Range { last, step, limit } => {
            let numbers = [("lastkey", i64::from(last)), ("keystep", i64::from(step)), ("limit", i64::from(limit))];
            write_search_spec(reply, "range", &numbers);
        }
        FindKeys::KeyNum { count_index: count_at, first, step } => {
            let numbers =
                [("keynumidx", i64::from(count_at)), ("firstkey", i64::from(first)), ("keystep", i64::from(step))];
            write_search_spec(reply, "keynum", &numbers);
        }
        FindKeys::Unknown => write_search_spec(reply, "unknown", &[]),
    }
}

fn write_search_spec(reply: &mut ReplyWriter<'_>, kind: &str, numbers: &[(&str, i64)]) {
    reply.map(2);
    reply.bulk_text("type");
    reply.bulk_text(kind);
    reply.bulk_text("spec");
    reply.map(numbers.len());
    for (name, number) in numbers {
        reply.bulk_text(name);
        reply.integer(*number);
    }
}

fn write_docs(reply: &mut ReplyWriter<'_>, command: &Command) {
    let spec = command.spec;
    let mut texts = vec![("summary", spec.summary), ("since", spec.since), ("group", spec.group.name())];
    if !spec.complexity.is_empty() {
        texts.push(("complexity", spec.complexity));
    }
    texts.extend(spec.group.module().map(|module| ("module", module.name)));
    let mut doc_flags = Vec::new();
    if spec.deprecated.is_some() {
        doc_flags.push("deprecated");
    }
    if spec.system {
        doc_flags.push("syscmd");
    }
    let subcommands = command.subcommands();
    let parts = [!doc_flags.is_empty(), !spec.history.is_empty(), !spec.args.is_empty(), !subcommands.is_empty()];
    let deprecation = if spec.deprecated.is_some() { 2 } else { 0 };
    reply.map(texts.len() + deprecation + parts.iter().filter(|present| **present).count());
    for (name, text) in texts {
        reply.bulk_text(name);
        reply.bulk_text(text);
    }
    if !doc_flags.is_empty() {
        reply.bulk_text("doc_flags");
        write_name_set(reply, doc_flags.into_iter());
    }
    if let Some(deprecation) = spec.deprecated {
        reply.bulk_text("deprecated_since");
        reply.bulk_text(deprecation.since);
        reply.bulk_text("replaced_by");
        reply.bulk_text(deprecation.replaced_by);
    }
    if !spec.history.is_empty() {
        reply.bulk_text("history");
        reply.set(spec.history.len());
        for (version, change) in spec.history {
            reply.array(2);
            reply.bulk_text(version);
            reply.bulk_text(change);
        }
    }
    if !spec.args.is_empty() {
        reply.bulk_text("arguments");
        write_args(reply, spec.args);
    }
    if !subcommands.is_empty() {
        reply.bulk_text("subcommands");
        reply.map(subcommands.len());
        for sub in subcommands {
            reply.bulk_text(&sub.full_name);
            write_docs(reply, sub);
        }
    }
}

fn write_args(reply: &mut ReplyWriter<'_>, args: &[ArgSpec]) {
    reply.array(args.len());
    for arg in args {
        let nested = matches!(arg.kind, ArgKind::OneOf | ArgKind::Block);
        let flags = [(arg.optional, "optional"), (arg.multiple, "multiple"), (arg.multiple_token, "multiple_token")];
        let flagged = flags.iter().any(|(set, _)| *set);
        let texts = [
            ("name", Some(arg.name)),
            ("type", Some(arg.kind.name())),
            ("display_text", if nested { None } else { Some(arg.display.unwrap_or(arg.name)) }),
        ];
        let late_texts = [("token", arg.token), ("since", arg.since), ("deprecated_since", arg.deprecated_since)];
        let present = texts.iter().chain(&late_texts).filter(|(_, text)| text.is_some()).count();
        reply.map(present + usize::from(arg.key_spec.is_some()) + usize::from(flagged) + usize::from(nested));
        write_texts(reply, &texts);
        if let Some(index) = arg.key_spec {
            reply.bulk_text("key_spec_index");
            reply.integer(i64::from(index));
        }
        write_texts(reply, &late_texts);
        if flagged {
            reply.bulk_text("flags");
            write_name_set(reply, flags.iter().filter(|(set, _)| *set).map(|(_, name)| *name));
        }
        if nested {
            reply.bulk_text("arguments");
            write_args(reply, arg.args);
        }
    }
}

fn write_texts(reply: &mut ReplyWriter<'_>, texts: &[(&str, Option<&str>)]) {
    for (name, text) in texts {
        if let Some(text) = text {
            reply.bulk_text(name);
            reply.bulk_text(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::execution::lookup::CommandLookup;
    use crate::execution::testing::TestServer;
    use crate::resp::Protocol;

    /// Runs `call` and returns its reply, with a space in place of each line end.
    fn reply_to(protocol: Protocol, call: &str) -> String {
        let mut server = TestServer::new();
        server.session(0).set_protocol(protocol);
        server.run(call).replace("\r\n", " ")
    }

    #[test]
    fn info_in_both_protocols() {
        let resp3 = "*1 *10 $3 get :2 ~2 +readonly +fast :1 :1 :1 ~3 +@read +@string +@fast ~0 ~1 %3 $5 flags ~2 +RO +access \
             $12 begin_search %2 $4 type $5 index $4 spec %1 $5 index :1 \
             $9 find_keys %2 $4 type $5 range $4 spec %3 $7 lastkey :0 $7 keystep :1 $5 limit :0 ~0 ";
        assert_eq!(reply_to(Protocol::Resp3, "command info GET"), resp3);
        let resp2 = resp3.replace('~', "*").replace("%3", "*6").replace("%2", "*4").replace("%1", "*2");
        assert_eq!(reply_to(Protocol::Resp2, "command info get"), resp2);
        assert_eq!(reply_to(Protocol::Resp2, "command info nosuch config| x|y"), "*3 $-1 $-1 $-1 ");
        assert!(reply_to(Protocol::Resp3, "command info object").contains("*5 *10 $15 object|encoding :3 "));
        assert!(
            reply_to(Protocol::Resp3, "command")
                .starts_with(&format!("*{} *10 $17 _ft._aliasaddifnx ", visible_count()))
        );
        assert_eq!(reply_to(Protocol::Resp3, "command info"), reply_to(Protocol::Resp3, "command"));
    }

    fn visible_count() -> usize {
        CommandLookup::with_default_names().visible().len()
    }

    #[test]
    fn docs_in_both_protocols() {
        let resp3 = reply_to(Protocol::Resp3, "command docs getset nosuch");
        let expected = "%1 $6 getset %8 $7 summary ";
        assert!(resp3.starts_with(expected), "{resp3}");
        assert!(
            resp3.contains(" $5 since $5 1.0.0 $5 group $6 string $10 complexity $4 O(1) $9 doc_flags ~1 +deprecated ")
        );
        assert!(resp3.ends_with(
            "$9 arguments *2 %4 $4 name $3 key $4 type $3 key $12 display_text $3 key $14 key_spec_index :0 \
             %3 $4 name $5 value $4 type $6 string $12 display_text $5 value "
        ));
        assert!(reply_to(Protocol::Resp2, "command docs getset").starts_with("*2 $6 getset *16 "));
        assert_eq!(reply_to(Protocol::Resp3, "command docs nosuch"), "%0 ");
        assert!(reply_to(Protocol::Resp3, "command docs config").contains("$11 subcommands %5 $10 config|get %"));
        assert!(
            reply_to(Protocol::Resp3, "command docs")
                .starts_with(&format!("%{} $17 _ft._aliasaddifnx ", visible_count()))
        );
    }

    #[test]
    fn lists() {
        let list = |rest: &str| reply_to(Protocol::Resp2, &format!("command list{rest}"));
        assert_eq!(reply_to(Protocol::Resp2, "command count"), format!(":{} ", visible_count()));
        assert!(list("").starts_with(&format!("*{} ", crate::execution::registry::count())));
        assert_eq!(list(" filterby pattern BITF*"), "*2 $8 bitfield $11 bitfield_ro ");
        assert_eq!(list(" FilterBy AclCat TRANSACTION"), "*5 $7 discard $4 exec $5 multi $7 unwatch $5 watch ");
        assert_eq!(list(" filterby pattern object|?req"), "*1 $11 object|freq ");
        for nothing in [" filterby aclcat nosuch", " filterby module nosuch"] {
            assert_eq!(list(nothing), "*0 ");
        }
        for wrong in [" filterby", " filterby aclcat", " filterby nosuch x", " nosuch", " filterby pattern a b"] {
            assert_eq!(list(wrong), "-ERR syntax error ");
        }
    }

    #[test]
    fn keys_of_calls() {
        for (call, expected) in [
            ("getkeys mset a 1 b 2", "*2 $1 a $1 b "),
            ("getkeys object freq k", "*1 $1 k "),
            ("getkeysandflags set k v", "*1 *2 $1 k *2 +OW +update "),
            ("getkeysandflags set k v get", "*1 *2 $1 k *3 +RW +access +update "),
            ("getkeys nosuch a", "-ERR Invalid command specified "),
            ("getkeys object nosuch a", "-ERR Invalid command specified "),
            ("getkeys ping a", "-ERR The command has no key arguments "),
            ("getkeys client list", "-ERR The command has no key arguments "),
            ("getkeys get", "-ERR Invalid number of arguments specified for command "),
        ] {
            assert_eq!(reply_to(Protocol::Resp2, &format!("command {call}")), expected, "{call}");
        }
    }

    #[test]
    fn help_has_heading_and_footer() {
        let help = reply_to(Protocol::Resp2, "command help");
        assert!(
            help.starts_with("*17 +COMMAND <subcommand> [<arg> [value] [opt] ...]. Subcommands are: +(no subcommand) ")
        );
        assert!(help.ends_with("+HELP +    Print this help. "));
        assert_eq!(reply_to(Protocol::Resp2, "client"), "-ERR wrong number of arguments for 'client' command ");
    }
}
