//! Main function of the server.

use cairn::base::memory::CountingAllocator;

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn main() {
    cairn::base::version::set_commit(option_env!("CAIRN_COMMIT"));
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    std::process::exit(cairn::server::boot::main(&arguments));
}
