//! FT.CONFIG, the older way to read and set the `search-*` directives.

use super::selection::Settings;
use crate::commands::server;
use crate::config::choices::Choice;
use crate::config::find_directive;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError};

/// The name of an option, its directive, and its value.
type Row = (&'static str, &'static str, fn(Settings) -> String);

const OPTIONS: [Row; 8] = [
    ("DEFAULT_DIALECT", "search-default-dialect", |settings| settings.dialect.to_string()),
    ("MAXSEARCHRESULTS", "search-max-search-results", |settings| match settings.results_max as u64 {
        UNLIMITED => "unlimited".into(),
        count => count.to_string(),
    }),
    ("ON_TIMEOUT", "search-on-timeout", |settings| if settings.allows_part { "return" } else { "fail" }.into()),
    ("TIMEOUT", "search-timeout", |settings| settings.timeout_ms.to_string()),
    ("DEFAULT_SCORER", "search-default-scorer", |settings| settings.scorer.name().into()),
    ("BM25STD_TANH_FACTOR", "search-bm25std-tanh-factor", |settings| settings.tanh_factor.to_string()),
    ("CURSOR_MAX_IDLE", "search-cursor-max-idle", |settings| settings.cursor_idle_ms_max.to_string()),
    ("INDEX_CURSOR_LIMIT", "search-index-cursor-limit", |settings| settings.cursors_max.to_string()),
];
/// Options of Redis that FT.CONFIG SET accepts and ignores.
const WITHOUT_EFFECT: &str = "FORK_GC_CLEAN_THRESHOLD FORK_GC_RETRY_INTERVAL FORK_GC_RUN_INTERVAL MAXAGGREGATERESULTS \
    MAXEXPANSIONS MAXPREFIXEXPANSIONS MINPREFIX WORKERS";
const UNLIMITED: u64 = i64::MAX as u64;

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
    let rows: Vec<&Row> = OPTIONS.iter().filter(|(name, ..)| is_selected(name)).collect();
    let (settings, is_resp2) = (Settings::of(cx.config()), cx.reply.protocol == Protocol::Resp2);
    if is_resp2 {
        cx.reply.array(rows.len())
    } else {
        cx.reply.map(rows.len())
    }
    for (name, directive, value) in rows {
        if is_resp2 {
            cx.reply.array(if detail == Detail::Value { 2 } else { 5 });
        }
        cx.reply.simple(name);
        if detail == Detail::DescriptionAndValue {
            let (directive, _) = find_directive(directive).expect("each option has a directive");
            if !is_resp2 {
                cx.reply.map(2);
            }
            cx.reply.simple("Description");
            cx.reply.simple(directive.documentation.concat().trim());
            cx.reply.simple("Value");
        }
        cx.reply.bulk_text(&value(settings));
    }
    Ok(())
}

/// FT.CONFIG SET option value
pub fn config_set(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let (is_named, value) = (|name: &str| args[2].eq_ignore_ascii_case(name.as_bytes()), args[3]);
    match OPTIONS.iter().find(|(name, ..)| is_named(name)) {
        Some((name, directive, _)) => {
            let unlimited = UNLIMITED.to_string();
            let value = if *name == "MAXSEARCHRESULTS" && value == b"-1" { unlimited.as_bytes() } else { value };
            server::config::set(cx, &[b"CONFIG", b"SET", directive.as_bytes(), value])
        }
        None if WITHOUT_EFFECT.split(' ').any(is_named) => {
            cx.reply.ok();
            Ok(())
        }
        None => Err(ReplyError::new("Invalid option")),
    }
}
