//! Handlers of SCRIPT KILL and FUNCTION KILL. They stop scripts that have exceeded their time limit.
//!
//! Both commands need all slots unless a script is busy. So they wait until each running script has ended or is busy.

use crate::engine::script::busy_scripts::KillError;
use crate::execution::scripts::busy_refusal;
use crate::execution::{CommandResult, Cx};
use crate::resp::ReplyError;

/// SCRIPT KILL
pub fn kill_script(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    kill(cx, false)
}

/// FUNCTION KILL
pub fn kill_function(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    kill(cx, true)
}

fn kill(cx: &mut Cx<'_>, functions: bool) -> CommandResult {
    cx.engine().scripting.busy.kill(functions).map_err(|error| match error {
        KillError::NotBusy => ReplyError::new("NOTBUSY No scripts in execution right now."),
        KillError::HasWritten => ReplyError::new(
            "UNKILLABLE Sorry the script already executed write commands against the dataset. You can either wait the \
             script termination or kill the server in a hard way using the SHUTDOWN NOSAVE command.",
        ),
        KillError::WrongKind => busy_refusal(cx.engine()).into(),
    })?;
    cx.reply.ok();
    Ok(())
}
