//! Finds the [`Isolation`](crate::engine::script::Isolation) of a script or library before it runs.
//!
//! ```text
//! bytecode  reads the compiled code
//! value     the values that a variable can have
//! flow      follows these values through the code, to each `redis.call` and to each variable that outlives a call
//! commands  checks that the keys of each command come from KEYS
//! ```
//! The analysis is conservative. If it cannot prove that code may run in parallel, the code runs one call at a time.

mod bytecode;
mod commands;
mod flow;
mod server_name;
#[cfg(test)]
mod tests;
mod value;

pub use flow::find_isolation;
pub use server_name::loads_with_server_name;
