//! The memory that this process may use. Limits that depend on the size of the memory start from this value.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::process::{Resource, getrlimit};

use super::{memory, process};

/// The files of a control group that have a limit, each with the text before the number. Above `memory.high`, the kernel
/// nearly stops the process. Only `memory.stat` of cgroup v1 includes the parents that a container cannot see.
///
/// `memory.low`, `memory.min` and `memory.soft_limit_in_bytes` are no limits: they say how much a group may keep.
const LIMIT_FILES: [(&str, &str); 4] = [
    ("memory.max", ""),
    ("memory.high", ""),
    ("memory.limit_in_bytes", ""),
    ("memory.stat", "hierarchical_memory_limit "),
];

/// Returns the smallest of these, in bytes: the memory of the machine, the limits of the process's control group and
/// its parents (cgroup v1 and v2), and the room that RLIMIT_AS and RLIMIT_DATA leave for the heap. Reads several files.
pub fn memory_limit_bytes() -> u64 {
    let read = |path| fs::read_to_string(path).unwrap_or_default();
    let status = read("/proc/self/status");
    let limits = [
        Some(process::system_memory_bytes()).filter(|bytes| *bytes > 0),
        cgroup_limit(&read("/proc/self/cgroup"), &read("/proc/self/mountinfo")),
        mapping_limit(Resource::As, &status, "VmSize:"),
        mapping_limit(Resource::Data, &status, "VmData:"),
    ];
    limits.into_iter().flatten().min().unwrap_or(u64::MAX)
}

/// Returns the size in bytes that the heap can reach under `resource`, a limit of mapped memory. The line `field` of
/// `status` shows the total mapped memory. This total includes stacks, files, and freed address ranges that the
/// allocator keeps.
fn mapping_limit(resource: Resource, status: &str, field: &str) -> Option<u64> {
    let limit_bytes = getrlimit(resource).current?;
    let kilobytes = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB")?.trim().parse().ok());
    let mapped_bytes = kilobytes.unwrap_or(0_u64) << 10;
    // If values keep growing, the allocator maps almost four times the used memory. It rounds sizes up and grows in
    // large steps. It also keeps the address ranges of the earlier, smaller values, and other arenas cannot use them.
    Some(memory::used_bytes() + limit_bytes.saturating_sub(mapped_bytes) / 4)
}

/// Returns the smallest memory limit of the control groups in `cgroups` and their parents. `cgroups` and `mounts` have
/// the formats of /proc/self/cgroup and /proc/self/mountinfo.
fn cgroup_limit(cgroups: &str, mounts: &str) -> Option<u64> {
    let groups = mounts.lines().filter_map(|mount| group_directories(cgroups, mount)).flatten();
    let limits = groups.flat_map(|group| {
        // In cgroup v2, a group without a limit has the word "max".
        LIMIT_FILES.map(|(file, label)| {
            let text = fs::read_to_string(group.join(file)).ok()?;
            text.lines().find_map(|line| line.strip_prefix(label)?.trim().parse::<u64>().ok())
        })
    });
    limits.flatten().min()
}

/// Returns a path of /proc/self/mountinfo without its escapes.
fn unescape(path: &str) -> PathBuf {
    path.replace("\\040", " ").replace("\\011", "\t").replace("\\012", "\n").replace("\\134", "\\").into()
}

/// Returns the directories of the process's group and of its visible parents below one mount. Returns `None` if the
/// mount has no memory controller.
fn group_directories(cgroups: &str, mount: &str) -> Option<Vec<PathBuf>> {
    let (location, source) = mount.split_once(" - ")?;
    let (mut location, mut source) = (location.split(' '), source.split(' '));
    let (root, mount_point) = (unescape(location.nth(3)?), unescape(location.next()?));
    let has = |list: &str, name| list.split(',').any(|item| item == name);
    let controller = match (source.next()?, source.nth(1)?) {
        ("cgroup2", _) => "",
        ("cgroup", options) if has(options, "memory") => "memory",
        _ => return None,
    };
    let group = cgroups.lines().find_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        has(controllers, controller).then_some(Path::new(group))
    })?;
    // A container often mounts only its own group. The top of the mount is then the closest group that is visible.
    let relative = group.strip_prefix(root).unwrap_or(Path::new(""));
    Some(relative.ancestors().map(|folder| mount_point.join(folder)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_smallest_limit_of_a_group_and_its_parents_counts() {
        let top = std::env::temp_dir().join(format!("cairn-cgroups-{}", std::process::id()));
        for (file, text) in [
            ("v2/pods/memory.max", "3000\n"),
            ("v2/pods/small/memory.max", "2000\n"),
            ("v2/pods/open/memory.max", "max\n"),
            ("v2/pods/slowed/memory.max", "2000\n"),
            ("v2/pods/slowed/memory.high", "1500\n"),
            ("v2/pods/slowed/child/memory.high", "max\n"),
            ("v2/pods/small/memory.high", "2500\n"),
            ("v2/free/memory.max", "max\n"),
            ("v2/free/memory.high", "max\n"),
            ("v2/free/memory.low", "1000\n"),
            ("v1/memory.limit_in_bytes", "5000\n"),
            ("v1/job/memory.limit_in_bytes", "4000\n"),
            ("a task/memory.limit_in_bytes", "9223372036854771712\n"),
            ("a task/memory.stat", "rss 1\nhierarchical_memory_limit 6000\nhierarchical_memsw_limit 7000\n"),
        ] {
            fs::create_dir_all(top.join(file).parent().unwrap()).unwrap();
            fs::write(top.join(file), text).unwrap();
        }
        let mount =
            |root, folder, source| format!("30 20 0:26 {root} {}/{folder} rw shared:4 - {source}\n", top.display());
        let (v1, v2) = ("cgroup cgroup rw,memory", "cgroup2 cgroup2 rw");
        for (cgroups, mounts, limit) in [
            ("0::/pods/small", mount("/", "v2", v2), Some(2000)),
            ("0::/pods/open", mount("/", "v2", v2), Some(3000)),
            ("0::/pods/slowed", mount("/", "v2", v2), Some(1500)),
            ("0::/pods/slowed/child", mount("/", "v2", v2), Some(1500)),
            ("0::/free", mount("/", "v2", v2), None),
            ("0::/", mount("/", "v2/pods/small", v2), Some(2000)),
            ("5:cpu:/other\n4:memory:/job\n0::/free", mount("/", "v2", v2) + &mount("/", "v1", v1), Some(4000)),
            ("4:memory:/docker/1", mount("/docker/1", "v1", v1), Some(5000)),
            ("4:memory:/docker/1/job", mount("/docker/1", "v1", v1), Some(4000)),
            ("4:memory:/job", mount("/", "v1", "cgroup cgroup rw,cpu"), None),
            ("4:memory:/task/1", mount("/task/1", "a\\040task", v1), Some(6000)),
            ("4:memory:/a\\x2db/job", mount("/a\\134x2db", "v1", v1), Some(4000)),
            ("", String::new(), None),
        ] {
            assert_eq!(cgroup_limit(cgroups, &mounts), limit, "{cgroups}");
        }
        fs::remove_dir_all(&top).unwrap();
        assert!((1..=process::system_memory_bytes()).contains(&memory_limit_bytes()));
    }
}
