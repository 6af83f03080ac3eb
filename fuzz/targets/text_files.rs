//! Fuzz target: configuration files, ACL files, the rules of ACL SETUSER, and nodes.conf.
//!
//! For every input:
//! - Nothing panics.
//! - If a parser accepts the input, it reads the same values from the file that the server writes.
#![no_main]

#[path = "../../tests/server/text/round_trips.rs"]
mod round_trips;

use libfuzzer_sys::fuzz_target;

/// Separates the arguments of ACL SETUSER, which may contain spaces and line ends.
const ARGUMENT_END: u8 = 1;

fuzz_target!(init: cairn::commands::install(), |data: &[u8]| {
    // The fuzzer cannot guess a valid file. So the rest of the input replaces a part of one: the first bytes select the
    // format, the position and the length of this part.
    let [format, position, removed, input @ ..] = data else { return };
    let changed = |file: &str| {
        let (before, rest) = file.as_bytes().split_at(file.len() * usize::from(*position) / 255);
        [before, input, rest.get(usize::from(*removed)..).unwrap_or_default()].concat()
    };
    match format % 4 {
        0 => round_trips::configuration(&changed(round_trips::CONFIGURATION)),
        1 => round_trips::acl_file(&changed(round_trips::ACL_FILE)),
        2 => round_trips::nodes_file(&changed(round_trips::NODES_FILE)),
        _ => round_trips::acl_rules(&input.split(|byte| *byte == ARGUMENT_END).collect::<Vec<_>>()),
    };
});
