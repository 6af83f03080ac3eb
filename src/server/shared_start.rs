//! Lets a node of a cluster start with the values that it has got from its cluster. See `cluster::shared`.

use std::sync::Arc;

use crate::acl::Users;
use crate::cluster::shared::Kind;
use crate::commands::shared::apply_next;
use crate::config::{Config, ConfigSetContext, LiveConfig, find_directive};
use crate::engine::cluster::shared::{Shared, lines_of};
use crate::engine::{Engine, Worker};
use crate::execution::{CommandLookup, Executor, acl_check, registry};
use crate::persistence::shared_file;

/// Reads the shared values, and gives `config` their settings. Nothing may have used these settings yet.
pub fn load(config: &mut Config) -> Result<Shared, String> {
    if !config.cluster_enabled {
        return Ok(Shared::default());
    }
    let users = Users::new(registry::count(), config.requirepass.as_bytes());
    acl_check::load_users(&users, config)?;
    let shared = shared_file::load(config, lines_of(config, &users))?;
    let live = LiveConfig::new(config.clone(), None);
    for entry in shared.values.all() {
        if let (Some((Kind::Setting, name)), Some(value)) = (entry.name.parts(), &entry.value)
            && find_directive(&String::from_utf8_lossy(name)).is_some_and(|(directive, _)| directive.is_shared())
        {
            // `apply` meets the same error, and logs it.
            let _ = live.set(&[(name, value)], ConfigSetContext::default(), |_, _| Ok(()));
        }
    }
    *config = Config::clone(&live.load());
    Ok(shared)
}

/// Applies the other values. Call this before the workers start.
pub fn apply(engine: &Arc<Engine>, lookup: &Arc<CommandLookup>, shared: Shared) {
    let has_values = !shared.unapplied.is_empty();
    engine.cluster.shared.update(|state| *state = shared);
    if has_values {
        let mut executor = Executor::new(Worker::new(engine.clone(), 0), lookup.clone());
        while apply_next(&mut executor) {}
    }
}
