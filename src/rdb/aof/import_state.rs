//! Marks append-only files whose data set was imported into Cairn. After the import, the files become outdated, and
//! redis-server must not load them by mistake.
//!
//! Redis first opens the manifest, or the only append-only file. The import renames this file to `NAME.before-cairn`
//! and writes a notice in its place. redis-server refuses to load the notice. The notice explains how to go back to
//! Redis.
//!
//! ```text
//! before the import:   link NAME.before-cairn to NAME     both names are the same file: state Importing
//! after the import:    rename the notice to NAME          state Imported
//! ```
//! After a crash between the two steps, the server completes the second step when it starts again.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use super::manifest::AofManifest;
use crate::base::directory;
use crate::base::quoting::{escape, quote};
use crate::log::disk::Disk;
use crate::log::pending_file;

/// Suffix of the original file after the import.
pub const BACKUP_SUFFIX: &str = ".before-cairn";

/// First line of the notice that replaces an imported file. Cairn recognizes the notice by this line. Redis 7 reads the
/// line as a comment, both in a manifest and in a command file. Older versions have no comments and refuse the file.
const IMPORTED_LINE: &str = "#The data set of these files has moved into Cairn.";

/// Whether a data set was imported from its append-only files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportState {
    /// The data set was not imported, or Redis has used the files after the import.
    NotImported,
    /// An import has started. If Cairn has the whole data set, call [`mark_imported`].
    Importing,
    Imported,
}

pub(super) fn with_suffix(file: &Path, suffix: &str) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}

/// Returns the state of a data set. `first_file` is the file that Redis opens first, and must exist.
pub fn read_state(first_file: &Path) -> io::Result<ImportState> {
    if is_notice(first_file)? || is_manifest(first_file) && is_notice_in_manifest(first_file)? {
        return Ok(ImportState::Imported);
    }
    match directory::is_same_file(first_file, &with_suffix(first_file, BACKUP_SUFFIX)) {
        Ok(true) => Ok(ImportState::Importing),
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(ImportState::NotImported),
    }
}

fn is_manifest(first_file: &Path) -> bool {
    first_file.extension().is_some_and(|extension| extension == "manifest")
}

fn is_notice(file: &Path) -> io::Result<bool> {
    let mut begin = Vec::new();
    File::open(file)?.take(IMPORTED_LINE.len() as u64).read_to_end(&mut begin)?;
    Ok(begin == IMPORTED_LINE.as_bytes())
}

/// Returns true if the manifest's base file is Cairn's import notice. This happens if the notice replaced a single
/// append-only file, and Redis 7 started afterwards. Redis 7 makes such a file the base file of a new manifest before
/// reading it.
fn is_notice_in_manifest(manifest: &Path) -> io::Result<bool> {
    let base = AofManifest::parse(&fs::read(manifest)?).ok().and_then(|files| files.base);
    // An invalid manifest or base file is no error here. The import reports it later.
    Ok(base.is_some_and(|name| is_notice(&manifest.with_file_name(name)).unwrap_or(false)))
}

/// Records that an import starts. Redis can still use the files.
pub fn mark_importing(first_file: &Path) -> io::Result<()> {
    let backup = with_suffix(first_file, BACKUP_SUFFIX);
    match fs::remove_file(&backup) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => directory::hard_link(first_file, &backup),
    }
}

/// Records that the import is complete. Call [`mark_importing`] first, and sync the imported data set to disk.
pub fn mark_imported(first_file: &Path) -> io::Result<()> {
    let (text, (disk, name)) = (notice_text(first_file)?, Disk::containing(first_file)?);
    Ok(pending_file::replace(&disk, &name, |file| file.write_all(text.as_bytes()))?)
}

/// Returns the notice that replaces `first_file` after the import. The notice has comments for the user, and then an
/// entry that makes redis-server fail. This entry is a missing file (in a manifest) or an unknown command. redis-server
/// logs its name.
///
/// In a manifest, the notice keeps the highest old sequence number. If the user enables `appendonly` later,
/// redis-server continues counting from this number. So its new files cannot overwrite the old ones.
fn notice_text(first_file: &Path) -> io::Result<String> {
    let name = escape(first_file.file_name().unwrap_or_default().as_encoded_bytes(), &[]);
    let failing_name = format!("moved into Cairn, see {name}");
    let failing_entry = if is_manifest(first_file) {
        let old = AofManifest::parse(&fs::read(with_suffix(first_file, BACKUP_SUFFIX))?);
        let sequence = old.map_err(io::Error::other)?.last_sequence;
        let file = quote(failing_name.as_bytes());
        format!("file {file} seq {sequence} type b\nfile {file} seq {sequence} type i\n")
    } else {
        format!("*1\r\n${}\r\n{failing_name}\r\n", failing_name.len())
    };
    Ok(format!(
        "{IMPORTED_LINE}\n\
         # The files are outdated. redis-server refuses to load them, so that nobody uses old data by mistake.\n\
         # To go back to Redis, stop Cairn with SHUTDOWN SAVE and start redis-server with \"appendonly no\". It loads\n\
         # dump.rdb. Then CONFIG SET appendonly yes creates new append-only files.\n\
         # To use the old data, replace this file by {name}{BACKUP_SUFFIX}.\n\
         {failing_entry}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_step_changes_the_state() {
        let directory = std::env::temp_dir().join(format!("cairn-retired-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        let first = directory.join("a \"name\"\nof two lines.manifest");
        let old = "file a.7.base.rdb seq 7 type b\nfile a.9.incr.aof seq 9 type i\n";
        fs::write(&first, old).unwrap();
        assert_eq!(read_state(&first).unwrap(), ImportState::NotImported);
        // After a crash, each step may run again.
        for _ in 0..2 {
            mark_importing(&first).unwrap();
            assert_eq!(read_state(&first).unwrap(), ImportState::Importing);
        }
        for _ in 0..2 {
            mark_imported(&first).unwrap();
            assert_eq!(read_state(&first).unwrap(), ImportState::Imported);
        }
        let notice = AofManifest::parse(&fs::read(&first).unwrap()).unwrap();
        assert_eq!((notice.last_sequence, notice.files().count()), (9, 2));
        let backup = with_suffix(&first, BACKUP_SUFFIX);
        assert_eq!(fs::read_to_string(&backup).unwrap(), old);
        // The user goes back to Redis.
        fs::rename(&backup, &first).unwrap();
        assert_eq!(read_state(&first).unwrap(), ImportState::NotImported);
        fs::remove_dir_all(&directory).unwrap();
    }
}
