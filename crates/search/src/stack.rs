//! Lets deep queries and expressions recurse on any thread.

/// The free stack that each level gets. It is enough for the small functions that walk a whole tree, such as `drop`.
const FREE_BYTES: usize = 1 << 20;
const NEW_STACK_BYTES: usize = 8 << 20;

/// Runs one level of a recursion. If the stack is nearly full, it runs on a new one.
#[inline]
pub fn descend<T>(level: impl FnOnce() -> T) -> T {
    stacker::maybe_grow(FREE_BYTES, NEW_STACK_BYTES, level)
}
