//! Scripts and functions, and the interface to the language in which they are written.
//!
//! ```text
//! execution/ --ScriptEngine--> scripting/  runs a script
//! execution/ <--ScriptHost---- scripting/  runs a command that the script calls
//! ```
//! All workers share the source code of a script and the data about it. Each thread has its own compiled code, which it
//! finds by the id of the script.

pub mod busy_scripts;
pub mod cache;
pub mod flags;
pub mod interface;
pub mod library;
pub mod registry;
mod serial_lock;

pub use busy_scripts::{BusyScript, BusyScripts};
pub use cache::ScriptCache;
pub use interface::{CallResult, CodeKind, Interrupt, Isolation, Runnable, ScriptEngine, ScriptHost, ScriptResult};
pub use library::{Function, Library};
pub use registry::{Retention, Script, Scripts};
pub use serial_lock::{SerialGuard, SerialLock};
