//! Handlers of MODULE. Cairn cannot load Redis modules, which are C libraries. MODULE LIST has the built-in ones, and
//! MODULE LOAD returns the error that Redis returns if it cannot load a library.

use super::command::write_help;
use crate::config::modules::BUILT_IN;
use crate::execution::context::{CommandResult, Cx};
use crate::resp::{ReplyError, ReplyWriter};

/// MODULE LIST
pub fn list(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_modules(&mut cx.reply);
    Ok(())
}

pub fn write_modules(reply: &mut ReplyWriter<'_>) {
    reply.array(BUILT_IN.len());
    for module in BUILT_IN {
        reply.map(4);
        ["name", module.name, "ver"].iter().for_each(|text| reply.bulk_text(text));
        reply.integer(module.version.into());
        ["path", "", "args"].iter().for_each(|text| reply.bulk_text(text));
        reply.array(0);
    }
}

/// MODULE LOAD path [arg ...], MODULE LOADEX path [CONFIG name value ...] [ARGS arg ...]
pub fn load(_: &mut Cx<'_>, args: &[&[u8]]) -> CommandResult {
    tracing::warn!("Cannot load module {}: Cairn does not support modules", String::from_utf8_lossy(args[2]));
    Err(ReplyError::new("ERR Error loading the extension. Please check the server logs."))
}

/// MODULE UNLOAD name
pub fn unload(_: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    Err(ReplyError::new("ERR Error unloading module: no such module with that name"))
}

/// MODULE HELP
pub fn help(cx: &mut Cx<'_>, _: &[&[u8]]) -> CommandResult {
    write_help(
        &mut cx.reply,
        "MODULE",
        &[
            "LIST",
            "    List the built-in modules.",
            "LOAD <path> [<arg> ...]",
            "    Not supported. Always fails.",
            "LOADEX <path> [CONFIG <name> <value> [...]] [ARGS <arg> [...]]",
            "    Not supported. Always fails.",
            "UNLOAD <name>",
            "    Not supported. Always fails.",
        ],
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use crate::config::choices::ProtectedAction;
    use crate::execution::testing::TestServer;

    #[test]
    fn modules_cannot_be_loaded() {
        let mut server = TestServer::new();
        assert!(server.run("MODULE LIST").starts_with("*5\r\n*8\r\n$4\r\nname\r\n$6\r\nReJSON\r\n"));
        assert!(server.run("MODULE LOAD x").starts_with(
            "-ERR MODULE command not allowed. If the enable-module-command option is set to \"local\", you can run it"
        ));
        let mut server = TestServer::with_config(|config| config.enable_module_command = ProtectedAction::Yes);
        server.expect(&[
            ("MODULE LOAD x", "-ERR Error loading the extension. Please check the server logs.\r\n"),
            ("MODULE LOADEX x ARGS a", "-ERR Error loading the extension. Please check the server logs.\r\n"),
            ("MODULE UNLOAD x", "-ERR Error unloading module: no such module with that name\r\n"),
        ]);
    }
}
