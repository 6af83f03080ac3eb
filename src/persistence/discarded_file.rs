//! Writes data that Cairn discards to a file: writes after a failover, and keys outside the owner of their slot.
//!
//! The file has only commands, so that a user can send it to a server with `redis-cli --pipe`.

use std::io::{self, BufWriter, Write};

use crate::base::clock;
use crate::log::disk::Disk;
use crate::log::pending_file::PendingFile;
use crate::resp::write_command;

/// Without a commit, the new commands are removed when this value is dropped.
pub struct DiscardedFile {
    out: BufWriter<PendingFile>,
    /// The argument of the last SELECT.
    selected_db: String,
}

impl DiscardedFile {
    pub fn new(file: PendingFile) -> DiscardedFile {
        DiscardedFile { out: BufWriter::new(file), selected_db: String::new() }
    }

    /// Creates a file whose name has the current Unix time in seconds, or the next later one that is not in use.
    /// Also returns this time. Servers without a log can share a directory, and never get the same name.
    pub fn create_dated(
        open_directory: impl Fn() -> io::Result<Disk>,
        name_of: impl Fn(u64) -> String,
    ) -> io::Result<(DiscardedFile, u64)> {
        let mut seconds = clock::unix_ms() / 1000;
        loop {
            match PendingFile::create_new(Box::new(open_directory()?), &name_of(seconds)) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => seconds += 1,
                created => return Ok((DiscardedFile::new(created?), seconds)),
            }
        }
    }

    /// Adds a command for the database `db`.
    pub fn add(&mut self, db: &str, arguments: &[&[u8]]) -> io::Result<()> {
        let mut commands = Vec::new();
        if self.selected_db != db {
            db.clone_into(&mut self.selected_db);
            write_command(&mut commands, &["SELECT", db]);
        }
        write_command(&mut commands, arguments);
        self.out.write_all(&commands)
    }

    /// Adds commands that are encoded already, and select their databases.
    pub fn add_encoded(&mut self, commands: &[u8]) -> io::Result<()> {
        self.selected_db.clear();
        self.out.write_all(commands)
    }

    /// Returns the length of the file with all commands so far.
    pub fn end(&self) -> u64 {
        self.out.get_ref().end() + self.out.buffer().len() as u64
    }

    /// Makes the file durable.
    pub fn commit(&mut self) -> io::Result<()> {
        self.out.flush()?;
        self.out.get_mut().commit()
    }

    /// Leaves the file as it is on the disk, even if it is incomplete.
    pub fn keep(self) {
        self.out.into_parts().0.keep();
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn each_file_gets_its_own_name_and_stays_only_after_a_commit() {
        let directory = std::env::temp_dir().join(format!("cairn-discarded-{}", std::process::id()));
        fs::create_dir_all(&directory).unwrap();
        clock::SIMULATED_MS.set(Some(7000));
        fs::write(directory.join("8"), "writes").unwrap();
        let create = || DiscardedFile::create_dated(|| Disk::existing(&directory), |seconds| seconds.to_string());
        let [(mut file, first), (_, second)] = [(); 2].map(|()| create().unwrap());
        assert_eq!([first, second], [7, 9]);
        ["0", "0", "1"].iter().for_each(|db| file.add(db, &[b"A"]).unwrap());
        file.commit().unwrap();
        drop(file);
        let expected = "*2 $6 SELECT $1 0 *1 $1 A *1 $1 A *2 $6 SELECT $1 1 *1 $1 A ".replace(' ', "\r\n");
        assert_eq!(fs::read_to_string(directory.join("7")).unwrap(), expected);
        assert_eq!(fs::read(directory.join("8")).unwrap(), b"writes");
        drop(create().unwrap());
        assert!(!directory.join("10").exists());
        fs::remove_dir_all(&directory).unwrap();
        assert!(create().is_err());
    }
}
