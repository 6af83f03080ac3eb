//! Sets the command line that the process list shows for this process.
//!
//! The kernel shows the memory of the arguments. If the last byte of this memory is no longer zero, the kernel also
//! shows the environment, which follows the arguments. [`ProcessTitle::init`] copies the environment elsewhere, so that
//! titles can use both areas.
//! Titles are written through `/proc/self/mem`, where a wrong address causes an error and not a crash. The last byte
//! stays zero, so that old pointers to arguments still find the end of a string.

#![allow(unsafe_code)]

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;

pub struct ProcessTitle {
    start: u64,
    length: usize,
}

impl ProcessTitle {
    /// Reserves the memory of the arguments and the environment for titles.
    ///
    /// # Safety
    /// No other thread may run yet.
    pub unsafe fn init() -> io::Result<ProcessTitle> {
        let (start, end) = title_memory_range(&fs::read_to_string("/proc/self/stat")?)
            .ok_or_else(|| io::Error::other("the address of the command line is not in /proc/self/stat"))?;
        let variables: Vec<_> = std::env::vars_os().collect();
        // SAFETY: no other thread runs that could read the environment. Each variable that is set gets new memory.
        unsafe {
            libc::clearenv();
            // An entry such as "=x=y" is not a valid variable, and nothing reads it. It is left out.
            for (name, value) in variables.iter().filter(|(name, _)| !name.as_encoded_bytes().contains(&b'=')) {
                std::env::set_var(name, value);
            }
        }
        Ok(ProcessTitle { start, length: (end - start) as usize })
    }

    /// Shows `title`, cut to the available length.
    pub fn set(&self, title: &str) -> io::Result<()> {
        let mut bytes = vec![0; self.length];
        let shown = title.len().min(self.length - 1);
        bytes[..shown].copy_from_slice(&title.as_bytes()[..shown]);
        File::options().write(true).open("/proc/self/mem")?.write_all_at(&bytes, self.start)
    }
}

/// Returns the start and the end of the arguments and the environment. `stat` is the text of `/proc/self/stat`.
fn title_memory_range(stat: &str) -> Option<(u64, u64)> {
    /// Index of `arg_start` among the fields after the program name. The name is in parentheses and may contain
    /// anything.
    const ARGUMENTS_START: usize = 45;
    let fields: Vec<&str> = stat[stat.rfind(')')? + 1..].split_whitespace().collect();
    let at = |index: usize| fields.get(ARGUMENTS_START + index)?.parse::<u64>().ok();
    let (start, end, environment, environment_end) = (at(0)?, at(1)?, at(2)?, at(3)?);
    (0 < start && start < end && end == environment && environment <= environment_end)
        .then_some((start, environment_end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_range_is_found_after_the_program_name() {
        let numbers = |last: &str| format!("1 (a) b) R {} {last}", "7 ".repeat(44).trim_end());
        assert_eq!(title_memory_range(&numbers("100 120 120 150 0")), Some((100, 150)));
        assert_eq!(title_memory_range(&numbers("100 120 120 120 0")), Some((100, 120)));
        for other in ["0 0 0 0 0", "100 120 130 150 0", "100 120", "100 x 120 150 0"] {
            assert_eq!(title_memory_range(&numbers(other)), None, "{other}");
        }
        assert!(title_memory_range(&fs::read_to_string("/proc/self/stat").unwrap()).is_some());
    }
}
