//! Settings that a script leaves for later scripts: the state of `math.random`, and the options of `cjson`.
//!
//! They belong to the server, not to a Lua state, so they are the same on all workers. A run changes its own copy, and
//! publishes the changes when it ends. So a script that runs beside it sees all of these changes or none.

use std::cell::{Cell, Ref, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use super::json::JsonOptions;
use super::random;
use crate::engine::script::CodeKind;

pub struct ServerSettings {
    random_state: AtomicU64,
    /// The options for scripts and those for functions, by `CodeKind`.
    json: [Mutex<JsonOptions>; 2],
    /// False while `json` has never changed. Runs then need no lock.
    has_json_changes: AtomicBool,
}

impl Default for ServerSettings {
    fn default() -> ServerSettings {
        let random_state = AtomicU64::new(random::FIRST_STATE);
        ServerSettings { random_state, json: Default::default(), has_json_changes: AtomicBool::new(false) }
    }
}

impl ServerSettings {
    pub fn reset_json_options(&self, kind: CodeKind) {
        *self.json[kind as usize].lock() = JsonOptions::default();
    }
}

/// The settings as the current run of one Lua state sees them.
pub struct RunSettings {
    pub server: Arc<ServerSettings>,
    kind: Cell<CodeKind>,
    /// The state of the generator, if this run has called `math.randomseed`.
    own_random_state: Cell<Option<u64>>,
    /// Set when the run first uses `cjson`.
    json: RefCell<Option<JsonCopy>>,
}

struct JsonCopy {
    original: JsonOptions,
    current: JsonOptions,
}

impl RunSettings {
    pub fn new(server: Arc<ServerSettings>) -> RunSettings {
        RunSettings {
            server,
            kind: Cell::new(CodeKind::Script),
            own_random_state: Cell::new(None),
            json: RefCell::new(None),
        }
    }

    pub fn begin_run(&self, kind: CodeKind) {
        self.kind.set(kind);
    }

    /// Publishes the changes of the run.
    #[inline]
    pub fn end_run(&self) {
        if let Some(state) = self.own_random_state.take() {
            self.server.random_state.store(state, Ordering::Relaxed);
        }
        if self.json.borrow().is_some() {
            self.publish_json_options();
        }
    }

    fn publish_json_options(&self) {
        if let Some(copy) = self.json.take().filter(|copy| copy.current != copy.original) {
            self.server.json[self.kind.get() as usize].lock().apply_changes(&copy.original, &copy.current);
            self.server.has_json_changes.store(true, Ordering::Release);
        }
    }

    pub fn set_random_state(&self, state: u64) {
        self.own_random_state.set(Some(state));
    }

    /// Advances the generator and returns its new state.
    pub fn next_random_state(&self) -> u64 {
        if let Some(state) = self.own_random_state.get().map(random::next_state) {
            self.own_random_state.set(Some(state));
            return state;
        }
        random::next_state(self.server.random_state.update(Ordering::Relaxed, Ordering::Relaxed, random::next_state))
    }

    pub fn json_options(&self) -> Ref<'_, JsonOptions> {
        if self.json.borrow().is_none() {
            let original = match self.server.has_json_changes.load(Ordering::Acquire) {
                true => self.server.json[self.kind.get() as usize].lock().clone(),
                false => JsonOptions::default(),
            };
            self.json.replace(Some(JsonCopy { current: original.clone(), original }));
        }
        Ref::map(self.json.borrow(), |copy| &copy.as_ref().expect("the copy was made above").current)
    }
}
