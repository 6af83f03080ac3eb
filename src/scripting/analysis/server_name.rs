//! Finds libraries that Redis cannot load, because they register their functions through Valkey's global `server`.

use super::bytecode::{self, Constant, Function, Instruction};

fn is_text(constant: &Constant<'_>, wanted: &[u8]) -> bool {
    matches!(constant, Constant::Text(text) if *text == wanted)
}

fn reads_server(function: &Function<'_>) -> bool {
    function.steps.iter().any(|step| {
        matches!(step.instruction, Instruction::GetGlobal { name, .. } if is_text(&function.constants[name], b"server"))
    })
}

/// Looks at the main chunk, and at the functions that register others. Returns `None` if the code is too long.
pub fn loads_with_server_name(dump: &[u8]) -> Option<bool> {
    let functions = bytecode::read(dump)?;
    let registers = |function: &&Function<'_>| function.constants.iter().any(|one| is_text(one, b"register_function"));
    Some(functions.first().into_iter().chain(functions.iter().filter(registers)).any(reads_server))
}

#[cfg(test)]
mod tests {
    use crate::engine::script::ScriptEngine;
    use crate::scripting::LuaEngine;

    #[test]
    fn only_the_global_counts() {
        for (code, expected) in [
            ("local s = server s.register_function('f', function() end)", true),
            ("local function add(name) server.register_function(name, add) end add('f')", true),
            ("local server = redis server.register_function('f', function() end)", false),
            ("redis.register_function('f', function() end) -- or server.register_function", false),
        ] {
            assert_eq!(LuaEngine::new(false).loads_with_server_name(code.as_bytes()), expected, "{code}");
        }
    }
}
