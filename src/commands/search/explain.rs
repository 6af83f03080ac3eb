//! FT.EXPLAIN, FT.EXPLAINCLI and FT.PROFILE, which show how a query was understood.

use super::call::{Call, Runner, answer, check_memory, run_for_index};
use super::cluster::known_definitions;
use super::matches::Stop;
use super::task::{Kind, Task};
use super::{NO_INDEX, require_indexed_keys};
use crate::base::clock;
use crate::execution::{CommandResult, Cx};
use crate::resp::{Protocol, ReplyError};

/// `args` is a whole command of this kind.
fn lines(call: &Call, kind: Kind, runner: &Runner<'_, '_>, args: &[&[u8]]) -> Result<Vec<String>, Stop> {
    let catalog = runner.engine.catalog.current();
    let known = known_definitions(runner, &catalog.indexes, Some(args[1]))?;
    let index = known.find(args[1]).ok_or(NO_INDEX)?;
    let task = Task::parse(kind, args, call.settings, index)?;
    runner.leave_worker_if(task.selection().may_have_shape(&index.definition))?;
    let queries = [Some(task.selection().query(&index.definition)?), task.selection().vector_query(&index.definition)?];
    Ok(queries.iter().flatten().flat_map(|query| query.explain(&index.definition)).collect())
}

/// FT.EXPLAIN index query [option ...]
pub fn explain(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let call = Call::new(cx, args);
    run_for_index(cx, Some(args[1]), args, move |runner, args, reply| {
        reply.bulk_text(&(lines(&call, Kind::Search, runner, args)?.join("\n") + "\n"));
        Ok(())
    })
}

/// FT.EXPLAINCLI index query [option ...]. As in Redis, the last line is empty.
pub fn explain_cli(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    let call = Call::new(cx, args);
    run_for_index(cx, Some(args[1]), args, move |runner, args, reply| {
        let lines = lines(&call, Kind::Search, runner, args)?;
        reply.array(lines.len() + 1);
        lines.iter().map(String::as_str).chain([""]).for_each(|line| reply.simple(line));
        Ok(())
    })
}

/// FT.PROFILE index SEARCH | AGGREGATE | HYBRID [LIMITED] QUERY query [option ...]
pub fn profile(cx: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    require_indexed_keys(cx)?;
    let kind = match &args[2].to_ascii_uppercase()[..] {
        b"SEARCH" => Kind::Search,
        b"AGGREGATE" => Kind::Aggregate,
        b"HYBRID" => Kind::Hybrid,
        _ => return Err(ReplyError::new("No `SEARCH` or `AGGREGATE` provided")),
    };
    check_memory(cx, kind)?;
    let (call, query_at) = (Call::new(cx, args), 4 + usize::from(args[3].eq_ignore_ascii_case(b"LIMITED")));
    if query_at >= args.len() || !args[query_at - 1].eq_ignore_ascii_case(b"QUERY") {
        return Err(ReplyError::new("The QUERY keyword is expected, with a query"));
    }
    run_for_index(cx, Some(args[1]), args, move |runner, args, reply| {
        let (args, has_names) = ([&args[..2], &args[query_at..]].concat(), reply.protocol == Protocol::Resp3);
        let (plan, started) = (lines(&call, kind, runner, &args)?, clock::raw_ticks());
        if has_names {
            reply.map(2);
            reply.simple("Results");
        } else {
            reply.array(2);
        }
        answer(&call, kind, runner, &args, reply)?;
        if has_names {
            reply.simple("Profile");
        }
        reply.map(2);
        reply.simple("Shards");
        reply.array(1);
        reply.map(2);
        reply.simple("Total profile time");
        reply.double(clock::raw_ticks().nanos_since(started) as f64 / 1e6);
        reply.simple("Query plan");
        reply.array(plan.len());
        plan.iter().for_each(|line| reply.simple(line));
        reply.simple("Coordinator");
        reply.map(0);
        Ok(())
    })
}
