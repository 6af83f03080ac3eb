//! The thread that removes the keys of moved slots, in the order of the requests. A removal can take seconds, and must
//! not delay a change of the role.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Sender};

use crate::base::slot_set::SlotSet;
use crate::base::supervisor;
use crate::cluster::moves::{MoveEvent, MoveName, Phase};
use crate::engine::Engine;
use crate::engine::cluster::foreign_keys::ForeignSlots;

#[derive(Debug)]
pub struct Removal {
    pub name: MoveName,
    pub phase: Phase,
    pub slots: Arc<SlotSet>,
}

pub fn start(engine: &Arc<Engine>) -> io::Result<Sender<Removal>> {
    let ((sender, removals), engine) = (mpsc::channel(), engine.clone());
    let run = move || supervisor::restart_on_panic(|| removals.iter().for_each(|removal| remove(&engine, removal)));
    std::thread::Builder::new().name("slot-removal".into()).spawn(run)?;
    Ok(sender)
}

fn remove(engine: &Engine, Removal { name, phase, slots }: Removal) {
    let foreign = if phase == Phase::Removing { ForeignSlots::Moved } else { ForeignSlots::BeforeImport };
    for id in slots.iter() {
        engine.remove_foreign_keys(id, foreign);
    }
    engine.report_move_event(name, MoveEvent::Done(phase));
}
