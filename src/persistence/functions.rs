//! Function libraries on disk: in the file `functions` of the log, and in snapshots.

use std::sync::Arc;

use super::log_directory::LockedDirectory;
use crate::engine::Engine;
use crate::engine::script::library::LibrarySet;
use crate::engine::script::{Library, library_file};
use crate::log::storage::Storage;

/// Loads the libraries in the directory of a log. From now on, changes of the libraries are saved there. Must be called
/// before the log is opened, because a manifest of the current version requires the file `functions`.
pub fn load_all(engine: &Engine, directory: &LockedDirectory) -> Result<(), String> {
    let failed = |error: String| format!("{}: {error}", directory.path.display());
    for code in library_file::read(&*directory.storage).map_err(failed)? {
        load_library(engine, &code).map_err(|error| failed(format!("{}: {error}", library_file::FILE_NAME)))?;
    }
    set_storage(engine, Some(&directory.storage))
}

/// Sets the directory where changes of the libraries are saved. `None` means that they are not saved.
pub fn set_storage(engine: &Engine, storage: Option<&Arc<dyn Storage>>) -> Result<(), String> {
    engine.scripting.libraries.set_storage(storage)
}

/// Loads a library. Replaces an existing one with the same name.
pub fn load_library(engine: &Engine, code: &[u8]) -> Result<(), String> {
    engine.scripting.libraries.insert(compile(engine, code)?, true)
}

/// Returns the set of these libraries. The libraries of the server do not change.
pub fn compile_all(engine: &Engine, codes: &[Vec<u8>]) -> Result<LibrarySet, String> {
    let mut set = LibrarySet::default();
    codes.iter().try_for_each(|code| set.insert(compile(engine, code)?))?;
    Ok(set)
}

fn compile(engine: &Engine, code: &[u8]) -> Result<Library, String> {
    let script_engine =
        engine.scripting.interpreter.get().ok_or("function libraries need a script engine, and there is none")?;
    Library::load(&**script_engine, code, 0).map_err(|error| String::from_utf8_lossy(&error).into_owned())
}

/// Loads all libraries again from their code.
pub fn reload_all(engine: &Engine) -> Result<(), String> {
    engine.scripting.libraries.current().codes().try_for_each(|code| load_library(engine, code))
}
