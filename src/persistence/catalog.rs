//! The catalog on disk: in the file `functions` of the log, and in snapshots.

use std::sync::Arc;

use cairn_search::Definitions;

use super::log_directory::LockedDirectory;
use crate::engine::Engine;
use crate::engine::catalog::transaction::{self, LastSequence};
use crate::engine::catalog::{Catalog, file};
use crate::engine::script::Library;
use crate::log::manifest;
use crate::log::storage::Storage;

/// Completes or drops an interrupted transaction, and then loads the catalog. The journal must be recovered first.
pub(super) fn recover(
    engine: &Engine,
    directory: &LockedDirectory,
    last_sequence: LastSequence<'_>,
) -> Result<(), String> {
    transaction::recover(&*directory.storage, last_sequence)
        .map_err(|error| format!("{}: {}: {error}", directory.path.display(), file::FILE_NAME))?;
    load_all(engine, directory)
}

/// Calls [`load_all`] if the directory has no log yet. For an existing log, opening the log calls [`recover`].
pub fn load_if_new(engine: &Engine, directory: &LockedDirectory) -> Result<(), String> {
    let names = directory.storage.file_names().map_err(|error| format!("{}: {error}", directory.path.display()))?;
    if names.iter().any(|name| name == manifest::FILE_NAME) { Ok(()) } else { load_all(engine, directory) }
}

/// Loads the catalog in the directory of a log. From now on, its changes are saved there. Must be called before a
/// manifest is written, because a manifest of the current version requires the file `functions`.
fn load_all(engine: &Engine, directory: &LockedDirectory) -> Result<(), String> {
    let failed = |error: String| format!("{}: {error}", directory.path.display());
    for item in file::read(&*directory.storage).map_err(failed)? {
        load_item(engine, &item).map_err(|error| failed(format!("{}: {error}", file::FILE_NAME)))?;
    }
    set_storage(engine, &directory.storage)
}

/// Sets the directory where changes of the catalog are saved.
pub fn set_storage(engine: &Engine, storage: &Arc<dyn Storage>) -> Result<(), String> {
    engine.catalog.set_storage(storage).map_err(|error| error.to_string())
}

/// Loads a library or the definition of an index. Replaces an existing one with the same name.
pub fn load_item(engine: &Engine, item: &[u8]) -> Result<(), String> {
    let loaded = if Definitions::is_stored_form(item) {
        engine.catalog.update(|catalog| load_index(&mut catalog.indexes, item))
    } else {
        engine.catalog.insert(compile(engine, item)?, true)
    };
    loaded.map_err(|error| error.to_string())
}

/// Returns the catalog with these items. The catalog of the server does not change.
pub fn compile_all(engine: &Engine, items: &[Vec<u8>]) -> Result<Catalog, String> {
    let mut catalog = Catalog::default();
    for item in items {
        if Definitions::is_stored_form(item) {
            load_index(&mut catalog.indexes, item)?
        } else {
            catalog.insert(compile(engine, item)?)?
        }
    }
    Ok(catalog)
}

/// Adds one of the [`Definitions::stored_forms`].
pub fn load_index(definitions: &mut Definitions, item: &[u8]) -> Result<(), String> {
    definitions.load(item).ok_or("the definition of an index is damaged, or needs a newer Cairn".into())
}

fn compile(engine: &Engine, code: &[u8]) -> Result<Library, String> {
    let script_engine =
        engine.scripting.interpreter.get().ok_or("function libraries need a script engine, and there is none")?;
    Library::load(&**script_engine, code, 0).map_err(|error| String::from_utf8_lossy(&error).into_owned())
}

/// Loads all libraries again from their code.
pub fn reload_libraries(engine: &Engine) -> Result<(), String> {
    engine.catalog.current().libraries().try_for_each(|library| load_item(engine, &library.code.code))
}
