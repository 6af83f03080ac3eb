//! The interface between the server and the script language. [`ScriptEngine`] runs scripts. With [`ScriptHost`], a
//! running script calls commands.

use std::borrow::Cow;
use std::sync::Arc;

use super::library::{Function, LibraryCode};
use super::registry::Script;
use crate::resp::reply::ReplyFits;
use crate::resp::{Protocol, ReplyWriter};

/// A script or function to run.
#[derive(Clone, Debug)]
pub enum Runnable {
    Script(Arc<Script>),
    Function(Arc<Function>),
}

impl Runnable {
    #[inline]
    pub fn isolation(&self) -> Isolation {
        match self {
            Runnable::Script(script) => script.isolation,
            Runnable::Function(function) => function.library.isolation,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CodeKind {
    Script,
    Library,
}

/// The way in which calls of a script or library are isolated from other scripts. The isolation depends only on the
/// code, so it is known before a call takes a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    /// The code provably uses only its declared keys, and leaves nothing behind. A call locks the slots of these keys.
    Parallel,
    /// The code may use other keys. A call also holds the [`SerialLock`](super::SerialLock).
    Serial,
    /// Like `Serial`, but variables of the code may also change between calls. So all workers share one copy of them.
    Stateful,
    /// The script has a command for the whole keyspace, such as SCAN. A call locks all slots at once.
    Exclusive,
}

/// Why the server stops a script. The script cannot catch the interrupt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interrupt {
    Killed,
}

/// Result of a command that a script called.
pub enum CallResult {
    /// The command has run. Its reply, which may be an error, was passed to `on_reply`.
    Replied,
    /// The command was refused. The text starts with an error code. The error was already counted.
    Rejected(Cow<'static, str>),
    Interrupted(Interrupt),
}

/// Result of a script.
pub enum ScriptResult {
    /// The script ended, and the client has its reply. Errors inside the reply count as `failed_calls`.
    Replied { failed_calls: u64 },
    /// The script failed or returned an error. `is_counted` is true if the error came from a command, which has already
    /// counted it.
    Failed { text: Vec<u8>, is_counted: bool },
    /// The script was killed. `line` is the line at which it stopped, if this is known.
    Killed { line: Option<u64> },
}

/// What a running script can do with the server.
pub trait ScriptHost {
    /// Runs a command and calls `on_reply` with its reply, in the protocol of the script. If `fits` refuses the size of
    /// the reply, the reply is an error.
    fn call(&mut self, args: &[&[u8]], fits: ReplyFits, on_reply: &mut dyn FnMut(&[u8])) -> CallResult;
    /// Sets the protocol of the replies that the script gets.
    fn set_protocol(&mut self, protocol: Protocol);
    fn protocol(&self) -> Protocol;
    /// Returns true if the user may run this command. Fails if it does not exist, or has too few or too many arguments.
    fn may_call(&mut self, args: &[&[u8]]) -> Result<bool, &'static str>;
    /// Sets whether the following writes of the script are sent to replicas.
    fn set_replicated(&mut self, replicated: bool);
    /// Called from time to time while a script runs. Returns a reason if the script must stop.
    fn check_interrupt(&mut self) -> Option<Interrupt>;
    /// Returns a recent value of `used_memory`.
    fn used_memory_bytes(&self) -> u64;
    /// Writes the reply to the client.
    fn write_reply(&mut self, write: &mut dyn FnMut(&mut ReplyWriter<'_>));
    /// Adds an error inside the reply to the statistics.
    fn count_error(&self, code: &[u8]);
}

/// A function that a library has registered.
#[derive(Debug)]
pub struct RegisteredFunction {
    pub name: String,
    pub description: Option<Vec<u8>>,
    pub flags: super::flags::ScriptFlags,
}

/// Runs scripts on the calling thread.
pub trait ScriptEngine: Send + Sync {
    /// Returns the isolation that the code needs. If it does not compile, returns the message of the compiler.
    fn analyze(&self, code: &[u8], kind: CodeKind) -> Result<Isolation, Vec<u8>>;
    /// Returns true if a library needs the global `server` to load. Redis lacks it. `code` begins after the first line.
    fn loads_with_server_name(&self, code: &[u8]) -> bool;
    /// Runs the code of a library and returns the functions that it registers. `timeout_ms` limits the time of the run.
    /// 0 means no limit.
    fn load(&self, library: &Arc<LibraryCode>, timeout_ms: u64) -> Result<Vec<RegisteredFunction>, Vec<u8>>;
    fn run(&self, runnable: &Runnable, keys: &[&[u8]], args: &[&[u8]], host: &mut dyn ScriptHost) -> ScriptResult;
    /// Called after SCRIPT FLUSH, and after each change of the libraries.
    fn after_removal(&self, kind: CodeKind);
    /// Returns the memory of the interpreters in bytes, as `(largest, total)`.
    fn memory_bytes(&self) -> (u64, u64);
}
