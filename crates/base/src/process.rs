//! Reads and changes properties of this process.
//!
//! The functions that read return zero or an empty string if the system does not offer the value. Their results are for
//! display and monitoring only.

#![allow(unsafe_code)]

use std::ffi::CString;
use std::fs;
use std::io;
use std::sync::OnceLock;

use rustix::process::{Pid, getpid};
use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};

/// Returns the size of a memory page. It is 4 KiB on x86-64, and up to 64 KiB on ARM and POWER.
pub fn page_bytes() -> usize {
    rustix::param::page_size()
}

/// Returns true if a process with this id exists.
pub fn exists(id: u32) -> bool {
    fs::exists(format!("/proc/{id}")).unwrap_or(true)
}

/// Restricts the calling thread to one CPU.
pub fn pin_to_cpu(cpu: usize) -> io::Result<()> {
    if cpu >= CpuSet::MAX_CPU {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    let mut set = CpuSet::new();
    set.set(cpu);
    Ok(sched_setaffinity(None, &set)?)
}

/// Lets the calling thread use the CPUs of the main thread. Otherwise it would inherit the CPU of a pinned worker.
pub fn unpin() {
    if let Err(error) = sched_getaffinity(Some(getpid())).and_then(|cpus| sched_setaffinity(None, &cpus)) {
        tracing::warn!("A new thread cannot use all CPUs of the process: {error}");
    }
}

/// In a statically linked program, restricts lookups of names to the files in /etc and to DNS. Other sources would load
/// libraries of the system, which may need another glibc. Call this before any thread starts.
pub fn restrict_name_lookups() {
    #[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
    {
        // SAFETY: this is the declaration in nss.h.
        unsafe extern "C" {
            fn __nss_configure_lookup(database: *const libc::c_char, sources: *const libc::c_char) -> libc::c_int;
        }
        for (database, sources) in [(c"hosts", c"files dns"), (c"group", c"files")] {
            // SAFETY: both strings end with a zero, and live forever.
            unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
        }
    }
}

/// Lets SIGPIPE end the process without a message if the reader of its standard output or standard error has gone.
/// A write to any other closed pipe or socket only fails.
pub fn end_on_closed_output() {
    extern "C" fn on_closed_pipe(signal: libc::c_int) {
        let mut outputs =
            [libc::STDOUT_FILENO, libc::STDERR_FILENO].map(|fd| libc::pollfd { fd, events: 0, revents: 0 });
        // SAFETY: `poll` gets the length of the array. A handler of a signal may call these three functions.
        unsafe {
            libc::poll(outputs.as_mut_ptr(), outputs.len() as libc::nfds_t, 0);
            if outputs.iter().any(|output| output.revents & (libc::POLLERR | libc::POLLHUP) != 0) {
                libc::signal(signal, libc::SIG_DFL);
                libc::raise(signal);
            }
        }
    }
    // SAFETY: the handler has the right type, and uses no state of the process.
    unsafe { libc::signal(libc::SIGPIPE, on_closed_pipe as *const () as libc::sighandler_t) };
}

/// Asks the kernel for time slices of `nanos` nanoseconds for the calling thread. Kernels before 6.12 ignore this.
pub fn set_sched_slice(nanos: u64) -> io::Result<()> {
    const THIS_THREAD: libc::pid_t = 0;
    const NO_FLAGS: libc::c_uint = 0;
    let bytes = size_of::<libc::sched_attr>() as libc::c_uint;
    // SAFETY: the attributes are plain data, alive and writable. The kernel gets their size.
    let outcome = unsafe {
        let mut attributes: libc::sched_attr = std::mem::zeroed();
        if libc::syscall(libc::SYS_sched_getattr, THIS_THREAD, &mut attributes, bytes, NO_FLAGS) != 0 {
            return Err(io::Error::last_os_error());
        }
        attributes.sched_runtime = nanos;
        libc::syscall(libc::SYS_sched_setattr, THIS_THREAD, &attributes, NO_FLAGS)
    };
    if outcome == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Returns the id of the group of users with this name.
pub fn group_id(name: &[u8]) -> io::Result<u32> {
    /// Space for the names of all members.
    const BUFFER_BYTES: usize = 1 << 20;
    let (c_name, mut buffer, mut found) = (CString::new(name)?, vec![0; BUFFER_BYTES], std::ptr::null_mut());
    // SAFETY: the group is plain data. All pointers are valid during the call, which gets the length of the buffer.
    let (code, id) = unsafe {
        let mut group: libc::group = std::mem::zeroed();
        (libc::getgrnam_r(c_name.as_ptr(), &mut group, buffer.as_mut_ptr(), buffer.len(), &mut found), group.gr_gid)
    };
    match code {
        0 if found.is_null() => Err(io::Error::other(format!("the group {} does not exist", c_name.to_string_lossy()))),
        0 => Ok(id),
        _ => Err(io::Error::from_raw_os_error(code)),
    }
}

/// Forks. Returns the id of the child in the parent, and `None` in the child. A fork copies only the calling thread, so
/// call this before any other thread starts.
pub fn fork() -> io::Result<Option<Pid>> {
    // SAFETY: no other thread runs yet, so the child gets a complete process.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        id => Ok(Pid::from_raw(id)),
    }
}

// ---- system values ------------------------------------------------------------------------------------------------

/// Resident memory of this process, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResidentMemory {
    /// Heap and stacks.
    pub anonymous_bytes: u64,
    /// Pages of mapped files. The system can reclaim them when it needs memory.
    pub file_bytes: u64,
}

pub fn resident_memory() -> ResidentMemory {
    let statm = fs::read_to_string("/proc/self/statm").unwrap_or_default();
    let bytes = |field| {
        statm.split(' ').nth(field).and_then(|pages| pages.parse::<u64>().ok()).unwrap_or(0) * page_bytes() as u64
    };
    // All resident pages, and the resident pages of files.
    let (all_bytes, file_bytes) = (bytes(1), bytes(2));
    ResidentMemory { anonymous_bytes: all_bytes.saturating_sub(file_bytes), file_bytes }
}

/// Returns the total memory of the machine at the first call.
pub fn system_memory_bytes() -> u64 {
    static BYTES: OnceLock<u64> = OnceLock::new();
    *BYTES.get_or_init(|| read_proc_bytes("/proc/meminfo", "MemTotal:"))
}

fn read_proc_bytes(path: &str, name: &str) -> u64 {
    let text = fs::read_to_string(path).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    let kilobytes = line.and_then(|rest| rest.trim().strip_suffix(" kB")?.trim().parse::<u64>().ok());
    kilobytes.unwrap_or(0) * 1024
}

/// Processor time used, in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CpuTime {
    pub system_us: u64,
    pub user_us: u64,
}

/// Threads or processes whose processor time is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CpuTimeScope {
    Process,
    /// Child processes that have ended.
    Children,
    Thread,
}

pub fn cpu_time(scope: CpuTimeScope) -> CpuTime {
    let who = match scope {
        CpuTimeScope::Process => libc::RUSAGE_SELF,
        CpuTimeScope::Children => libc::RUSAGE_CHILDREN,
        CpuTimeScope::Thread => libc::RUSAGE_THREAD,
    };
    // SAFETY: the structure is plain data, and the pointer is to a live, writable one.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        if libc::getrusage(who, &mut usage) != 0 {
            return CpuTime::default();
        }
        usage
    };
    let time_us = |time: libc::timeval| time.tv_sec as u64 * 1_000_000 + time.tv_usec as u64;
    CpuTime { system_us: time_us(usage.ru_stime), user_us: time_us(usage.ru_utime) }
}

/// Returns the system, release and machine, like `uname`.
pub fn system_name() -> &'static str {
    static NAME: OnceLock<String> = OnceLock::new();
    let kernel =
        |name: &str| fs::read_to_string(format!("/proc/sys/kernel/{name}")).unwrap_or_default().trim().to_owned();
    NAME.get_or_init(|| format!("{} {} {}", kernel("ostype"), kernel("osrelease"), std::env::consts::ARCH))
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// Takes the place of the boot id while this thread runs a simulated machine.
    pub static SIMULATED_BOOT: std::cell::Cell<Option<u64>> = const { std::cell::Cell::new(None) };
}

/// Returns a text that changes at each start of the operating system. It is empty if the system does not tell it.
pub fn boot_id() -> Vec<u8> {
    const BYTES_MAX: usize = 64;
    #[cfg(any(test, feature = "testing"))]
    if let Some(boot) = SIMULATED_BOOT.get() {
        return boot.to_string().into_bytes();
    }
    let text = fs::read("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    text.trim_ascii().iter().copied().take(BYTES_MAX).collect()
}

pub fn executable_path() -> String {
    std::env::current_exe().map_or_else(|_| String::new(), |path| path.to_string_lossy().into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn properties_of_this_process_are_read() {
        let resident = resident_memory();
        assert!(resident.anonymous_bytes > 100_000 && resident.file_bytes > 100_000, "{resident:?}");
        assert!(system_memory_bytes() > resident.anonymous_bytes);
        assert!(system_name().starts_with("Linux "));
        assert!(!executable_path().is_empty());
        let busy_us = |user| {
            let time = cpu_time(user);
            time.user_us + time.system_us
        };
        // The thread's time is read first, so it must be the smaller one, apart from rounding by the kernel.
        let thread_us = busy_us(CpuTimeScope::Thread);
        assert!(busy_us(CpuTimeScope::Process) + 20_000 >= thread_us);
    }
}
