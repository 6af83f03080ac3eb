//! The reply of the server while a script is busy, which means that it has run for longer than `busy-reply-threshold`.

use crate::engine::Engine;
use crate::execution::Refusal;

/// Returns the refusal for commands that are not allowed while a script is busy.
#[cold]
pub fn busy_refusal(engine: &Engine) -> Refusal {
    Refusal::BusyScript { is_function: engine.scripting.busy.oldest().is_some_and(|script| script.is_function) }
}
