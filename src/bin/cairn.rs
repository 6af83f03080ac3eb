//! Main function of the command-line tool.

use cairn::base::memory::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() {
    cairn::base::version::set_commit(option_env!("CAIRN_COMMIT"));
    std::process::exit(cairn::tool::command_line::main(std::env::args_os()));
}
