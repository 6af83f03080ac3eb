//! Checks the limits of the process, the settings of the kernel and the clock.

use std::fs;
use std::path::Path;

use rustix::process::{Resource, getrlimit};

use super::Finding;
use crate::base::clock;
use crate::base::open_files::{self, Reserve};
use crate::config::Config;

/// The default of Linux.
const MAPPINGS_MIN: u64 = 65_530;
const STRICT_OVERCOMMIT: u64 = 2;
const SWAPPINESS_MAX: u64 = 10;
const CLOCK_SOURCES: &str = "sys/devices/system/clocksource/clocksource0";
/// A process reads these clocks without a system call.
const FAST_CLOCKS: [&str; 4] = ["tsc", "kvm-clock", "hyperv_clocksource_tsc_page", "arch_sys_counter"];

pub(super) fn check_limits(config: &Config) -> [Finding; 2] {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let workers = if config.io_threads > 0 { config.io_threads } else { cores };
    let wanted = Reserve::for_workers(workers).limit_for(config.maxclients);
    let (files, file_bytes) = (open_files::raise_limit(wanted), getrlimit(Resource::Fsize).current);
    let size = file_bytes.map_or("any size".into(), |bytes| format!("{bytes} bytes"));
    [
        Finding::new("open-files", format!("The server needs {wanted} open files, and can have {files}.")).warn_if(
            files < wanted,
            "It reduces maxclients.",
            format!("sudo prlimit --pid $$ --nofile={wanted}    # with systemd: LimitNOFILE={wanted}"),
        ),
        Finding::new("file-size", format!("A file can have {size}.")).warn_if(
            file_bytes.is_some(),
            "The log or a snapshot can need more.",
            "sudo prlimit --pid $$ --fsize=unlimited    # with systemd: LimitFSIZE=infinity",
        ),
    ]
}

/// Reads /proc and /sys below `root`. Leaves out the settings that it cannot read.
pub(super) fn check_kernel(config: &Config, root: &Path) -> Vec<Finding> {
    let read = |path: &str| fs::read_to_string(root.join(path)).unwrap_or_default().trim().to_owned();
    let sysctl = |check, name: &str, is_bad: &dyn Fn(u64) -> bool, consequence: &str, good: u64| {
        let value = read(&format!("proc/sys/{}", name.replace('.', "/"))).parse().ok()?;
        let remedy = format!("sudo sysctl -w {name}={good} | sudo tee -a /etc/sysctl.d/60-cairn.conf");
        Some(Finding::new(check, format!("{name} is {value}.")).warn_if(is_bad(value), consequence, remedy))
    };
    let (backlog, has_swap) = (u64::from(config.tcp_backlog), read("proc/swaps").lines().count() > 1);
    let [clock, clocks] = ["current", "available"].map(|kind| read(&format!("{CLOCK_SOURCES}/{kind}_clocksource")));
    let fast_clock = clocks.split(' ').find(|name| FAST_CLOCKS.contains(name));
    let findings = [
        sysctl("backlog", "net.core.somaxconn", &|value| value < backlog, "It reduces tcp-backlog.", backlog),
        sysctl(
            "overcommit",
            "vm.overcommit_memory",
            &|mode| mode == STRICT_OVERCOMMIT,
            "Allocations can fail while memory is free.",
            0,
        ),
        sysctl(
            "mappings",
            "vm.max_map_count",
            &|count| count < MAPPINGS_MIN,
            "The server can run out of mappings.",
            MAPPINGS_MIN,
        ),
        sysctl(
            "swap",
            "vm.swappiness",
            &|value| value > SWAPPINESS_MAX,
            "Keys can be swapped out, which stalls commands.",
            1,
        )
        .filter(|_| has_swap),
        fast_clock.map(|fast| {
            let remedy = format!("echo {fast} | sudo tee /{CLOCK_SOURCES}/current_clocksource");
            let finding = Finding::new("clock-source", format!("The kernel uses {clock}."));
            finding.warn_if(!FAST_CLOCKS.contains(&clock.as_str()), "Reading the time is slow.", remedy)
        }),
    ];
    findings.into_iter().flatten().collect()
}

pub(super) fn check_clock() -> Option<Finding> {
    let is_synchronized = clock::is_synchronized()?;
    let fact = if is_synchronized { "A time service sets the clock." } else { "No time service sets the clock." };
    let remedy = "sudo timedatectl set-ntp true";
    Some(Finding::new("clock", fact).warn_if(!is_synchronized, "Keys can expire at the wrong time.", remedy))
}

pub(super) fn check_processor() -> Finding {
    Finding::new("vectors", format!("Distances of vectors use the kernel {}.", cairn_vector::Kernel::fastest().name()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bad_setting_of_the_kernel_has_a_remedy() {
        let root = std::env::temp_dir().join(format!("cairn-doctor-{}", std::process::id()));
        let write = |path: &str, text: &str| {
            fs::create_dir_all(root.join(path).parent().unwrap()).unwrap();
            fs::write(root.join(path), text).unwrap();
        };
        let remedies =
            || Vec::from_iter(check_kernel(&Config::default(), &root).into_iter().filter_map(|one| one.remedy));
        assert!(check_kernel(&Config::default(), &root).is_empty());
        write("proc/swaps", "Filename\n/swap\n");
        for (path, bad, good) in [
            ("proc/sys/net/core/somaxconn", "128\n", "511"),
            ("proc/sys/vm/overcommit_memory", "2\n", "0"),
            ("proc/sys/vm/max_map_count", "1000\n", "65530"),
            ("proc/sys/vm/swappiness", "60\n", "1"),
        ] {
            write(path, bad);
            assert!(matches!(&remedies()[..], [remedy] if remedy.contains(&format!("={good} "))), "{path}");
            write(path, good);
        }
        write(&format!("{CLOCK_SOURCES}/available_clocksource"), "hpet tsc \n");
        write(&format!("{CLOCK_SOURCES}/current_clocksource"), "hpet\n");
        assert!(matches!(&remedies()[..], [remedy] if remedy.starts_with("echo tsc ")));
        fs::remove_dir_all(&root).unwrap();
    }
}
