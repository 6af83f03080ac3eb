//! FT.CONFIG, the older way to read and set the `search-*` directives.

use crate::commands::server;
use crate::config::find_directive;
use crate::config::modules::{NO_LIMIT, RESULT_LIMITS, SEARCH, value_of_argument};
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Detail {
    Value,
    DescriptionAndValue,
}

/// FT.CONFIG GET option
pub fn config_get(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    list_options(cx, args[2], Detail::Value)
}

/// FT.CONFIG HELP option
pub fn config_help(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    list_options(cx, args[2], Detail::DescriptionAndValue)
}

fn list_options(cx: &mut Cx<'_>, option: &[u8], detail: Detail) -> CommandResult {
    let is_selected = |name: &str| option == b"*" || option.eq_ignore_ascii_case(name.as_bytes());
    let rows: Vec<_> = SEARCH.arguments.iter().filter(|(name, ..)| is_selected(name)).collect();
    let (config, is_resp2) = (cx.config(), cx.reply.protocol == Protocol::Resp2);
    if is_resp2 {
        cx.reply.array(rows.len())
    } else {
        cx.reply.map(rows.len())
    }
    for (name, directive) in rows {
        let (directive, _) = find_directive(directive).expect("each option has a directive");
        if is_resp2 {
            cx.reply.array(if detail == Detail::Value { 2 } else { 5 });
        }
        cx.reply.simple(name);
        if detail == Detail::DescriptionAndValue {
            if !is_resp2 {
                cx.reply.map(2);
            }
            cx.reply.simple("Description");
            cx.reply.simple(directive.documentation.concat().trim());
            cx.reply.simple("Value");
        }
        let value = directive.value_text(config);
        cx.reply.bulk_text(if RESULT_LIMITS.contains(&directive.name) && value == NO_LIMIT.to_string() {
            "unlimited"
        } else {
            &value
        });
    }
    Ok(())
}

/// FT.CONFIG SET option value
pub fn config_set(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let found = SEARCH.arguments.iter().find(|(name, _)| args[2].eq_ignore_ascii_case(name.as_bytes()));
    let (_, directive) = found.ok_or(ReplyError::new("Invalid option"))?;
    server::config::set(cx, &[b"CONFIG", b"SET", directive.as_bytes(), &value_of_argument(directive, args[3])])
}
