//! The one Lua state for code with [`Isolation::Stateful`](crate::engine::script::Isolation::Stateful). All workers use
//! it in turn, so the variables of a library exist once.

#![allow(unsafe_code)]

use parking_lot::Mutex;

use super::lua_state::LuaState;

/// The shared Lua state. A caller must hold the serial lock or all slots.
#[derive(Default)]
pub struct StatefulLua(Mutex<Option<MovableState>>);

struct MovableState(LuaState);

// SAFETY: a `LuaState` is not `Send` because of its raw pointers and its `Rc`s. The state and the Rust functions in it
// own all clones of these `Rc`s, so they move together. The functions look up the data of the calling thread at each
// call. No handle leaves the mutex, because the results of `work` are `Send`. Lua itself has no data for each thread.
// The test `the_variables_of_a_library_exist_once` covers this.
unsafe impl Send for MovableState {}

impl StatefulLua {
    /// Calls `work` with the state. If there is no state yet, creates it with `create`.
    pub fn with<R: Send, E>(
        &self,
        create: impl FnOnce() -> Result<LuaState, E>,
        work: impl FnOnce(&LuaState) -> R,
    ) -> Result<R, E> {
        let mut guard = self.0.lock();
        let state = match &mut *guard {
            Some(state) => state,
            empty => empty.insert(MovableState(create()?)),
        };
        Ok(work(&state.0))
    }

    /// Frees the variables of deleted libraries, unless the state is in use.
    pub fn free_deleted_code(&self) {
        if let Some(Some(state)) = self.0.try_lock().as_deref()
            && state.0.has_deleted_code()
        {
            state.0.collect_garbage();
        }
    }
}
