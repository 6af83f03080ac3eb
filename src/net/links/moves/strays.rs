//! Does the tasks for stray keys, each on a thread of its own. `cluster::moves::stray_keys` decides them.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use super::peer;
use crate::base::slot_set::SlotSet;
use crate::cluster::moves::stray_keys::{Finding, OwnerReply, StrayTask};
use crate::cluster::node::NodeAddress;
use crate::engine::Engine;
use crate::persistence::service::PersistenceService;

/// Starts a task, which reports its result to the cluster state. The caller must not be carrying out actions.
pub fn start(engine: &Arc<Engine>, service: Arc<PersistenceService>, task: StrayTask) {
    let is_question = matches!(task, StrayTask::Ask(_));
    let report_failure = move |engine: &Engine| {
        engine.administer_cluster(|state| match is_question {
            true => state.on_owners_asked(Vec::new()),
            false => state.on_strays_removed(None),
        });
    };
    let own_engine = engine.clone();
    let work = move || {
        if catch_unwind(AssertUnwindSafe(|| run(&own_engine, &service, task))).is_err() {
            report_failure(&own_engine);
        }
    };
    if let Err(error) = std::thread::Builder::new().name("stray-keys".into()).spawn(work) {
        tracing::warn!("The keys in the slots of other nodes cannot be checked now: {error}");
        report_failure(engine);
    }
}

fn run(engine: &Engine, service: &PersistenceService, task: StrayTask) {
    match task {
        StrayTask::Ask(questions) => {
            let findings = questions.into_iter().map(|(address, slots)| ask(engine, &address, slots)).collect();
            engine.administer_cluster(|state| state.on_owners_asked(findings));
        }
        StrayTask::Remove { slots, saved } => service.remove_stray_keys(&slots, &saved),
    }
}

fn ask(engine: &Engine, owner: &NodeAddress, slots: SlotSet) -> Finding {
    let (slots_with_keys, to) = (engine.slots_with_keys(&slots), (owner.ip.as_str(), owner.port));
    let reply = match (!slots_with_keys.is_empty()).then(|| peer::read_nodes(engine, to)) {
        Some(Ok(text)) => OwnerReply::Nodes(text),
        Some(Err(fault)) if peer::is_permanent(&fault) => {
            let error = peer::explain(to, &fault);
            tracing::warn!("{}:{} does not say if it moves slots to this node. {error}", owner.ip, owner.port);
            OwnerReply::Refusal
        }
        Some(Err(_)) | None => OwnerReply::Silence,
    };
    Finding { slots, slots_with_keys, reply }
}
