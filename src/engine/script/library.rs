//! Libraries of functions. The names of functions are case-insensitive.
//!
//! A change replaces the whole set of libraries. So a running function keeps its library, and a failed change has no
//! effect. If there is a log, a file next to the log stores the libraries, see [`LibraryFile`].

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::{Mutex, RwLock};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::flags::{self, ScriptFlags};
use super::interface::{CodeKind, Isolation, ScriptEngine};
use super::library_file::LibraryFile;
use super::registry::next_id;
use crate::log::storage::Storage;
use crate::types::features::Feature;

#[derive(Debug)]
pub struct Function {
    pub name: String,
    pub description: Option<Vec<u8>>,
    pub flags: ScriptFlags,
    pub library: Arc<LibraryCode>,
}

/// The code of a library. All functions of the library share this value.
#[derive(Debug)]
pub struct LibraryCode {
    pub id: u64,
    pub name: String,
    pub engine: String,
    /// The code, with the first line.
    pub code: Vec<u8>,
    pub code_offset: usize,
    pub isolation: Isolation,
    /// What a replica needs to load this library.
    pub feature: Option<Feature>,
}

#[derive(Clone, Debug)]
pub struct Library {
    pub code: Arc<LibraryCode>,
    /// Sorted by name.
    pub functions: Vec<Arc<Function>>,
}

/// A set of libraries. All functions in it have different names. Cloning a set is cheap, because the clone shares the
/// libraries.
#[derive(Clone, Debug, Default)]
pub struct LibrarySet {
    libraries: BTreeMap<Arc<str>, Arc<Library>>,
    functions: BTreeMap<Arc<str>, Arc<Function>>,
}

impl LibrarySet {
    pub fn libraries(&self) -> impl ExactSizeIterator<Item = &Library> {
        self.libraries.values().map(|library| &**library)
    }

    pub fn codes(&self) -> impl Iterator<Item = &[u8]> {
        self.libraries().map(|library| &library.code.code[..])
    }

    /// Returns a hash of the code of all libraries. It is never 0.
    pub fn digest(&self) -> u64 {
        self.libraries().fold(0, |digest, library| xxh3_64_with_seed(&library.code.code, digest)) | 1
    }

    pub fn library(&self, name: &str) -> Option<&Library> {
        self.libraries.get(name).map(|library| &**library)
    }

    pub fn function_count(&self) -> usize {
        self.functions.len()
    }

    /// Fails if another library already uses one of the function names of `library`.
    pub fn check(&self, library: &Library) -> Result<(), String> {
        let is_taken = |function: &Function| {
            let known = self.functions.get(&*lowercase(&function.name));
            known.is_some_and(|known| known.library.name != library.code.name)
        };
        match library.functions.iter().find(|function| is_taken(function)) {
            Some(taken) => Err(format!("ERR Function {} already exists", taken.name)),
            None => Ok(()),
        }
    }

    /// Adds a library, or replaces the library with the same name. If there is an error, the set does not change.
    pub fn insert(&mut self, library: Library) -> Result<(), String> {
        self.check(&library)?;
        self.remove(&library.code.name);
        self.functions
            .extend(library.functions.iter().map(|function| (lowercase(&function.name).into(), function.clone())));
        self.libraries.insert(library.code.name.as_str().into(), Arc::new(library));
        Ok(())
    }

    pub fn remove(&mut self, name: &str) -> bool {
        let removed = self.libraries.remove(name);
        for function in removed.iter().flat_map(|library| &library.functions) {
            self.functions.remove(&*lowercase(&function.name));
        }
        removed.is_some()
    }
}

fn lowercase(name: &str) -> String {
    name.to_ascii_lowercase()
}

#[derive(Default)]
pub struct Libraries {
    current: RwLock<Arc<LibrarySet>>,
    /// The file that stores the libraries. Locked during each change of the set.
    file: Mutex<Option<LibraryFile>>,
}

impl Libraries {
    pub fn current(&self) -> Arc<LibrarySet> {
        self.current.read().clone()
    }

    pub fn function(&self, name: &[u8]) -> Option<Arc<Function>> {
        let name = std::str::from_utf8(name).ok()?;
        let set = self.current.read();
        match set.functions.get(name) {
            Some(found) => Some(found.clone()),
            None => set.functions.get(&*lowercase(name)).cloned(),
        }
    }

    /// Adds a library. Fails if a library with the same name exists and `replaces` is false. If there is a file,
    /// returns only after the library is on the disk.
    pub fn insert(&self, library: Library, replaces: bool) -> Result<(), String> {
        let mut file = self.file.lock();
        {
            let set = self.current.read();
            if !replaces && set.library(&library.code.name).is_some() {
                return Err(format!("ERR Library '{}' already exists", library.code.name));
            }
            set.check(&library)?;
            if let Some(file) = &mut *file {
                file.add(&library.code.code, &set)?;
            }
        }
        Arc::make_mut(&mut self.current.write()).insert(library)
    }

    /// Changes the set of libraries. If `change` returns an error, it must not have changed the set. If there is a
    /// file, the change becomes visible only when it is on the disk.
    pub fn update<R>(&self, change: impl FnOnce(&mut LibrarySet) -> Result<R, String>) -> Result<R, String> {
        let mut file = self.file.lock();
        let Some(file) = &mut *file else {
            return change(Arc::make_mut(&mut self.current.write()));
        };
        let mut set = (*self.current()).clone();
        let result = change(&mut set)?;
        file.replace(&set)?;
        *self.current.write() = Arc::new(set);
        Ok(result)
    }

    /// Replaces the libraries and their file by those of `other`, which is empty afterwards.
    pub fn take_from(&self, other: &Libraries) {
        let mut file = self.file.lock();
        *file = other.file.lock().take();
        *self.current.write() = std::mem::take(&mut *other.current.write());
    }

    /// Stores the libraries in the directory of a log from now on. `None` means that they are not stored.
    pub fn set_storage(&self, storage: Option<&Arc<dyn Storage>>) -> Result<(), String> {
        let mut file = self.file.lock();
        *file = storage.map(|storage| LibraryFile::create(storage, &self.current())).transpose()?;
        Ok(())
    }
}

impl Library {
    /// Creates a library. Runs its code to get its functions, for at most `timeout_ms` milliseconds.
    pub fn load(engine: &dyn ScriptEngine, code: &[u8], timeout_ms: u64) -> Result<Library, Vec<u8>> {
        let header = flags::parse_library_header(code).map_err(String::into_bytes)?;
        let isolation = engine.analyze(&code[header.code_offset..], CodeKind::Library);
        let isolation = isolation.map_err(|message| [&b"ERR Error compiling function: "[..], &message].concat())?;
        let code = Arc::new(LibraryCode {
            id: next_id(),
            name: header.name,
            engine: header.engine,
            code: code.to_vec(),
            code_offset: header.code_offset,
            isolation,
            feature: engine.loads_with_server_name(&code[header.code_offset..]).then_some(Feature::LuaServerName),
        });
        let registered = engine.load(&code, timeout_ms)?;
        if registered.is_empty() {
            return Err("ERR No functions registered".into());
        }
        let functions = registered.into_iter().map(|one| {
            Arc::new(Function { name: one.name, description: one.description, flags: one.flags, library: code.clone() })
        });
        Ok(Library { functions: functions.collect(), code })
    }
}
