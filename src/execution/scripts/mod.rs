//! Runs scripts and functions: finds the script of a call, determines the slots that it needs, and runs the commands
//! that it calls.

mod busy;
mod context;
mod find;
mod run;

pub use busy::busy_refusal;
pub(super) use context::OTHER_SHARD;
pub use find::{
    ScriptRef, allows_full_memory, declares_need_for_memory, declares_writes, find, may_write, names_publish,
    script_ref, with_code,
};
pub use run::{compile_script, run_script, script_engine};
