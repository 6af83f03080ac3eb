//! Completes a plan when all slots are held, and the shards have answered its looks.
//!
//! Pops, moves of one element and reads of streams only look at the states of their keys. So their cost does not depend on
//! the size of the values. See [`Across`].

use super::plan::{Call, Keys, Look, Plan, PlanKind, Planner, ReplyAt, Source, error_reply, items_of, stream_ids};
use crate::base::clock;
use crate::base::number::DecimalText;
use crate::execution::across::evaluation::{Change, Fetched, NotEvaluated};
use crate::execution::across::part::{KeyState, StepKind};
use crate::execution::across::{FETCHED_BYTES_MAX, TOO_LARGE};
use crate::execution::blocking::{deadline_from_ms, deadline_from_seconds};
use crate::execution::keys::{self, KeyRefs};
use crate::execution::spec::{BLOCKING, CommandGroup, RUNS_SCRIPT, WRITE};
use crate::execution::spread::Across;
use crate::net::routing::Client;
use crate::net::routing::plan::NoPlan;
use crate::resp::{ReplyError, encode_command, raw_reply};
use crate::store::{DbIndex, ValueType};

impl Planner<'_> {
    /// Returns false if the call is malformed, so that the evaluation must find its error.
    pub(super) fn plan_looks(&mut self, call: &Call<'_>, keys: &Keys<'_>) -> Result<bool, NoPlan> {
        let (across, args, ids) = (call.command.spec.across, &call.args, stream_ids(call, keys));
        // The probe accepts the bounds of ranges, which a read for a group refuses.
        let is_bound = |id: &&[u8]| *id != b">" && !id.first().is_some_and(u8::is_ascii_digit);
        if keys.is_empty()
            || call.command.has(WRITE) && ids.is_some_and(|ids| ids.iter().any(is_bound))
            || deadline_of(call).is_err()
            || across == Across::Streams && ids.is_none()
            || across == Across::ListMove && sides(call).is_none()
        {
            return Ok(false);
        }
        for (db, key, _) in keys {
            let share = self.look(StepKind::State, *db, key)?;
            self.plan.shares[share].may_write = call.command.has(WRITE);
        }
        let mut probe = |number: usize, words: &[&[u8]]| {
            let share = self.plan.looks[number].at.0;
            let at = ReplyAt(share, self.plan.shares[share].looks.push(StepKind::Derived, call.db, words));
            self.plan.looks.push(Look { db: call.db, key: Vec::new(), at });
        };
        match (across, option_at(call, b"GROUP")) {
            (Across::ListMove, _) => {
                probe(0, &[b"LINDEX", args[1], if sides(call).is_some_and(|[from, _]| from) { b"0" } else { b"-1" }])
            }
            (Across::SetMove, _) => probe(0, &[b"SISMEMBER", args[1], args[3]]),
            // This fails if the group is missing, or if the id is invalid.
            (Across::Streams, Some(group)) => {
                for (number, ((_, key, _), id)) in keys.iter().zip(ids.unwrap_or_default()).enumerate() {
                    probe(number, &[b"XPENDING", key, args[group], if *id == b">" { b"-" } else { id }, b"+", b"0"]);
                }
            }
            _ => {}
        }
        (self.plan.sources, self.plan.kind) = (vec![Source::Open], PlanKind::States);
        Ok(true)
    }
}

/// For the source and the destination of a move between lists, returns true for the left end.
fn sides(call: &Call<'_>) -> Option<[bool; 2]> {
    let is_left = |word: &[u8]| {
        [true, false].into_iter().zip(["LEFT", "RIGHT"]).find(|it| word.eq_ignore_ascii_case(it.1.as_bytes()))
    };
    match call.args[3..] {
        [from, to, ..] => Some([is_left(from)?.0, is_left(to)?.0]),
        _ => Some([false, true]),
    }
}

/// Returns the index of the value of an option of a read of streams.
fn option_at(call: &Call<'_>, name: &[u8]) -> Option<usize> {
    let (mut at, mut found) = (1, None);
    while let Some(word) = call.args.get(at).filter(|word| !word.eq_ignore_ascii_case(b"STREAMS")) {
        found = if word.eq_ignore_ascii_case(name) { Some(at + 1) } else { found };
        at += if word.eq_ignore_ascii_case(b"GROUP") {
            3
        } else if word.eq_ignore_ascii_case(b"NOACK") {
            1
        } else {
            2
        };
    }
    found.filter(|at| *at < call.args.len() && call.command.spec.across == Across::Streams)
}

/// Returns `None` if the call does not block. The inner `None` means no deadline.
pub(super) fn deadline_of(call: &Call<'_>) -> Result<Option<Option<u64>>, ReplyError> {
    let (now_ms, mut keys) = (clock::steady_ms(), KeyRefs::new());
    match call.command.spec.across {
        _ if !call.command.has(BLOCKING) || keys::find_keys(call.command, &call.args, &mut keys).is_err() => Ok(None),
        Across::Streams => option_at(call, b"BLOCK").map(|at| deadline_from_ms(now_ms, call.args[at])).transpose(),
        _ => {
            deadline_from_seconds(now_ms, call.args[if keys[0].index == 1 { call.args.len() - 1 } else { 1 }]).map(Some)
        }
    }
}

impl Plan {
    /// Returns the replies to the looks.
    pub fn seen(&self) -> Option<Vec<Vec<u8>>> {
        let items = items_of(&self.shares, |share| &share.looks);
        self.looks
            .iter()
            .map(|Look { at: ReplyAt(share, number), .. }| items[*share].get(*number).map(|it| it.to_vec()))
            .collect()
    }

    /// For a plan of [`Planner::plan_looks`]. `first_states` has the states of the keys before the first wait, if the call has waited.
    pub fn choose_steps(&mut self, call: &Call<'_>, seen: &[Vec<u8>], first_states: &[Vec<u8>]) {
        let (args, keys) = (&call.args, call.keys());
        let states: Vec<KeyState<'_>> = seen[..keys.len()].iter().map(|reply| state_of(reply)).collect();
        let has_wrong_target = |value_type| states[1].exists() && !states[1].has_type(value_type);
        self.sources[0] = match call.command.spec.across {
            Across::FirstKey => {
                let first = states.iter().position(|state| state.exists());
                self.run_on_one_key(call, first.unwrap_or(0), first.is_some())
            }
            Across::ListMove if !states[0].has_type(ValueType::List) => self.run_on_one_key(call, 0, false),
            Across::SetMove if !states[0].has_type(ValueType::Set) => self.run_on_one_key(call, 0, false),
            Across::ListMove if has_wrong_target(ValueType::List) => Source::Known(error_reply(&ReplyError::WrongType)),
            Across::SetMove if has_wrong_target(ValueType::Set) => Source::Known(error_reply(&ReplyError::WrongType)),
            Across::ListMove | Across::SetMove if args[1] == args[2] => self.run_on_one_key(call, 0, true),
            Across::ListMove => {
                if let (Some(element), Some([from, to])) = (raw_reply::text(&seen[2]), sides(call)) {
                    let (pop, push): (&[u8], &[u8]) =
                        (if from { b"LPOP" } else { b"RPOP" }, if to { b"LPUSH" } else { b"RPUSH" });
                    self.move_element(call, &[pop, args[1]], &[push, args[2], element]);
                }
                Source::Known(seen[2].clone())
            }
            Across::SetMove => {
                if raw_reply::integer(&seen[2]) == Some(1) {
                    self.move_element(call, &[b"SREM", args[1], args[3]], &[b"SADD", args[2], args[3]]);
                }
                Source::Known(seen[2].clone())
            }
            Across::Streams => {
                let mut ids = stream_ids(call, &keys).expect("the plan has checked the call").to_vec();
                let shares: Vec<usize> = self.looks[..keys.len()].iter().map(|look| look.at.0).collect();
                if let Some(failed) = seen[keys.len()..].iter().position(|probe| raw_reply::is_error(probe)) {
                    let words = [&args[..args.len() - 2 * ids.len()], &[keys[failed].1, ids[failed]]].concat();
                    let reply = self.shares[shares[failed]].steps.push(StepKind::Run, call.db, &words);
                    self.sources[0] = Source::Step(ReplyAt(shares[failed], reply));
                    return;
                }
                for (id, state) in ids.iter_mut().zip(first_states).filter(|(id, _)| matches!(**id, b"$" | b"+")) {
                    *id = state_of(state).last_stream_id();
                }
                self.read_streams(call, &shares, &ids)
            }
            Across::Values | Across::Rule => unreachable!("such a call needs values"),
        };
    }

    /// Runs the call with one of its keys in the places of all.
    fn run_on_one_key(&mut self, call: &Call<'_>, number: usize, writes: bool) -> Source {
        let (mut words, mut keys, share) = (call.args.clone(), KeyRefs::new(), self.looks[number].at.0);
        keys::find_keys(call.command, &call.args, &mut keys).expect("the plan has found the keys");
        keys.iter().for_each(|key| words[key.index as usize] = call.args[keys[number].index as usize]);
        words[0] = call.default_name();
        if writes {
            self.shares[share].add_write(false);
        }
        self.shares[share].steps.push(StepKind::Count, call.db, &call.args);
        Source::Step(ReplyAt(share, self.shares[share].steps.push(StepKind::Derived, call.db, &words)))
    }

    fn move_element(&mut self, call: &Call<'_>, removal: &[&[u8]], insertion: &[&[u8]]) {
        for (number, words) in [(1, insertion), (0, removal)] {
            let share = &mut self.shares[self.looks[number].at.0];
            share.steps.push(StepKind::Derived, call.db, words);
            share.add_write(false);
        }
        self.shares[self.home].steps.push(StepKind::Count, call.db, &call.args);
    }

    /// Runs the calls whose source is open on the fetched values, and turns the results into steps.
    pub fn evaluate(&mut self, client: &mut Client<'_>, calls: &[Call<'_>]) -> Result<(), NotEvaluated> {
        if self.shares.iter().map(|share| share.looks.replies.len()).sum::<usize>() > FETCHED_BYTES_MAX {
            return Err(TOO_LARGE.into());
        }
        let open: Vec<usize> = (0..calls.len()).filter(|at| matches!(self.sources[*at], Source::Open)).collect();
        let evaluated: Vec<_> =
            open.iter().map(|at| (calls[*at].db, calls[*at].command, &calls[*at].args[..])).collect();
        let items = items_of(&self.shares, |share| &share.looks);
        for Look { key, at: ReplyAt(share, number), .. } in &self.libraries {
            client.executor.borrow_library(key, items[*share].get(*number).and_then(|code| raw_reply::text(code)))?;
        }
        let fetched = self.looks.iter().map(|Look { db, key, at }| match self.is_flushed(*db) {
            true => Some(Fetched { db: *db, key, value: None, value_type: None }),
            false => fetched(*db, key, items[at.0].get(at.1)?),
        });
        let fetched: Vec<_> = fetched.collect::<Option<_>>().ok_or(ReplyError::UnreadableValue)?;
        let evaluation = client.executor.evaluate(client.session, &fetched, &evaluated)?;
        self.shares.iter_mut().for_each(|share| share.looks.replies = Vec::new());
        for Change { key_number, value } in evaluation.changes {
            let Look { db, key, at: ReplyAt(share, _) } = &self.looks[key_number];
            // A read can only have found that a key has expired.
            let Some(share) = Some(&mut self.shares[*share]).filter(|share| share.may_write) else { continue };
            match &value {
                Some((expiry_ms, payload)) => {
                    share.puts.push(StepKind::Put, *db, &[key, DecimalText::new(*expiry_ms as i64).as_bytes(), payload])
                }
                None => share.puts.push(StepKind::Put, *db, &[key]),
            };
            share.add_write(value.is_none());
        }
        self.needs_memory |= evaluation.needs_memory;
        for event in &evaluation.events {
            let found = self.looks.binary_search_by_key(&(event.db, &event.key), |look| (look.db, &look.key));
            let share = found.ok().map(|at| self.looks[at].at.0);
            let words: Vec<&[u8]> = [&event.key[..], event.name.as_bytes()]
                .into_iter()
                .chain(event.fields.iter().map(Vec::as_slice))
                .collect();
            self.shares[share.unwrap_or(self.home)].puts.push(StepKind::Event, event.db, &words);
        }
        let home = &mut self.shares[self.home];
        for (number, message) in evaluation.messages.iter().rev() {
            let (place, mut step) = (self.places[*number], Vec::new());
            StepKind::Publish.write(&mut step, 0, &message.iter().map(Vec::as_slice).collect::<Vec<_>>());
            home.steps.bytes.splice(place..place, step);
            home.writes = true;
        }
        for (at, reply) in open.into_iter().zip(raw_reply::replies(&evaluation.replies)) {
            if !calls[at].command.has(RUNS_SCRIPT) {
                home.steps.push(StepKind::Count, calls[at].db, &calls[at].args);
            }
            self.sources[at] = Source::Known(reply.to_vec());
        }
        Ok(())
    }

    /// Returns for each share the command that waits until the call can find data. `seen` has the replies to the looks.
    pub fn signal_requests(&self, call: &Call<'_>, seen: &[Vec<u8>]) -> Vec<(usize, Vec<u8>)> {
        let value_type = [match call.command.spec.group {
            CommandGroup::List => ValueType::List,
            CommandGroup::SortedSet => ValueType::Zset,
            _ => ValueType::Stream,
        } as u8];
        let count = if call.command.spec.across == Across::ListMove { 1 } else { call.keys().len() };
        let request_for = |share: usize| {
            let own = self.looks[..count].iter().zip(seen).filter(|(look, _)| look.at.0 == share);
            let known = |reply| if call.command.spec.across == Across::Streams { state_of(reply).0 } else { &[] };
            let keys: Vec<&[u8]> = own.flat_map(|(look, reply)| [&look.key[..], known(reply)]).collect();
            (!keys.is_empty())
                .then(|| (share, encode_command(&[&[&b"CLUSTER"[..], b"TXSIGNAL", &value_type], &keys[..]].concat())))
        };
        (0..self.shares.len()).filter_map(request_for).collect()
    }
}

fn state_of(reply: &[u8]) -> KeyState<'_> {
    KeyState(raw_reply::text(reply).unwrap_or_default())
}

pub(super) fn fetched<'f>(db: DbIndex, key: &'f [u8], reply: &'f [u8]) -> Option<Fetched<'f>> {
    let (value, value_type) = match Vec::from_iter(raw_reply::items(reply))[..] {
        [expiry, payload, state] => {
            (Some((raw_reply::integer(expiry)? as u64, raw_reply::text(payload)?)), state_of(state).0.first().copied())
        }
        _ if raw_reply::is_null(reply) => (None, None),
        _ => return None,
    };
    Some(Fetched { db, key, value, value_type })
}
