//! The plan for CLUSTER ADDRULE db prefix slot. All shards hold all slots. The shard with the slot gets the matching keys of the
//! others, which remove them. Each shard adds the rule in the same step.

use super::choice::fetched;
use super::plan::{Call, Plan, PlanKind, Planner, ReplyAt, Source};
use crate::base::key_slot::SlotId;
use crate::base::number::{DecimalText, parse_u64};
use crate::execution::across::part::StepKind;
use crate::execution::across::{FETCHED_BYTES_MAX, TOO_LARGE};
use crate::execution::spread::Merge;
use crate::net::routing::plan::NoPlan;
use crate::resp::{ReplyError, raw_reply};
use crate::store::DbIndex;

fn number_at(call: &Call<'_>, at: usize) -> Result<DbIndex, ReplyError> {
    parse_u64(call.args[at]).and_then(|number| number.try_into().ok()).ok_or(ReplyError::NotAnInteger)
}

impl Planner<'_> {
    pub(super) fn plan_rule(mut self, call: &Call<'_>) -> Result<Plan, NoPlan> {
        let (db, slot) = (number_at(call, 2).map_err(NoPlan::Refused)?, number_at(call, 4).map_err(NoPlan::Refused)?);
        let slot = SlotId::new(slot).ok_or(NoPlan::Refused(ReplyError::OutOfRange))?;
        let owner = self.topology.owner_index(slot).filter(|_| self.topology.is_covered()).ok_or(NoPlan::NoOwner)?;
        self.plan.home = self.share_of_node(owner)?;
        for node in self.topology.primaries() {
            let number = self.share_of_node(*node)?;
            let share = &mut self.plan.shares[number];
            share.has_all_slots = true;
            share.add_write(false);
            share.looks.push(StepKind::Matching, db, &call.args[3..]);
        }
        Ok(Plan { sources: vec![Source::Open], kind: PlanKind::Rule, ..self.plan })
    }
}

impl Plan {
    pub fn move_keys(&mut self, call: &Call<'_>) -> Result<(), ReplyError> {
        let (db, home) = (number_at(call, 2)?, self.home);
        let looks: Vec<_> = self.shares.iter_mut().map(|share| std::mem::take(&mut share.looks.replies)).collect();
        if looks.iter().map(Vec::len).sum::<usize>() > FETCHED_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        let add_rule = |number: usize| {
            (ReplyAt(number, self.shares[number].steps.push(StepKind::Run, db, &call.args)), Vec::new())
        };
        self.sources[0] = Source::Merged(Merge::First, (0..looks.len()).map(add_rule).collect());
        for (number, replies) in looks.iter().enumerate() {
            for [key, value] in Vec::from_iter(raw_reply::items(replies).flat_map(raw_reply::items)).as_chunks().0 {
                let key = raw_reply::text(key).ok_or(ReplyError::UnreadableValue)?;
                self.shares[number].puts.push(StepKind::Put, db, &[key]);
                if let Some((expiry_ms, payload)) = fetched(db, key, value).ok_or(ReplyError::UnreadableValue)?.value {
                    let expiry = DecimalText::new(expiry_ms as i64);
                    self.shares[home].steps.push(StepKind::Put, db, &[key, expiry.as_bytes(), payload]);
                    self.needs_memory = true;
                }
            }
        }
        Ok(())
    }
}
