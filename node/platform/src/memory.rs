//! The memory that this process may use.

use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// With less memory than this, caches and buffers are smaller.
pub const AMPLE_BYTES: u64 = 4 << 30;

static LIMIT_AT_STARTUP: LazyLock<Option<u64>> = LazyLock::new(limit);

/// Returns the lowest limit of this process's cgroups, or otherwise the machine's memory. A
/// container can be resized, so this reads the limit on every call.
#[must_use]
pub fn limit() -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(path).ok();
    let injected = crate::faults::enabled().and_then(|faults| faults.memory_bytes);
    injected.or_else(|| cgroup_limit(read).into_iter().chain(machine_bytes()).min())
}

/// Returns the size of a cache or buffer that has `full_size` on a machine with ample memory.
#[must_use]
pub fn scale(full_size: usize) -> usize {
    let memory = LIMIT_AT_STARTUP.map_or(AMPLE_BYTES, |bytes| bytes.min(AMPLE_BYTES));
    (full_size as u128 * u128::from(memory)).div_ceil(AMPLE_BYTES.into()) as usize
}

/// The systemd service cannot read /proc/meminfo.
#[cfg(target_os = "linux")]
fn machine_bytes() -> Option<u64> {
    let system = rustix::system::sysinfo();
    system.totalram.checked_mul(system.mem_unit.into())
}

#[cfg(not(target_os = "linux"))]
fn machine_bytes() -> Option<u64> {
    None
}

/// Checks the process's cgroup and every ancestor, in both versions of the hierarchy. A container
/// may have its own cgroup mounted as the root, which is the last ancestor.
fn cgroup_limit(read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let cgroups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let files = |controller: &str, name: &str| -> Vec<PathBuf> {
        let group = cgroups.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            controllers
                .split(',')
                .any(|other| other == controller)
                .then_some(path)
        });
        let root = Path::new("/sys/fs/cgroup").join(controller);
        let groups = Path::new(group.unwrap_or_default()).ancestors();
        groups.map(|group| root.join(group).join(name)).collect()
    };
    [
        files("", "memory.max"),
        files("memory", "memory.limit_in_bytes"),
    ]
    .iter()
    .flatten()
    .filter_map(|file| read(file)?.trim().parse().ok())
    .min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(cgroups: &str, files: &[(&str, &str)]) -> Option<u64> {
        cgroup_limit(|path| match path.strip_prefix("/sys/fs/cgroup") {
            Ok(name) => files
                .iter()
                .find(|(file, _)| Path::new(file) == name)
                .map(|(_, text)| format!("{text}\n")),
            Err(_) => Some(cgroups.to_owned()),
        })
    }

    #[test]
    fn lowest_limit_of_any_ancestor_applies() {
        let v2 = [
            ("pods/a/b/memory.max", "max"),
            ("pods/a/memory.max", "500"),
            ("pods/memory.max", "900"),
            ("pods/other/memory.max", "1"),
        ];
        assert_eq!(limit_with("0::/pods/a/b\n", &v2), Some(500));
        let v1 = [
            ("memory/a/b/memory.limit_in_bytes", "9223372036854771712"),
            ("memory/a/memory.limit_in_bytes", "300"),
        ];
        for cgroups in ["5:cpu:/x\n4:memory:/a/b\n0::/\n", "4:blkio,memory:/a/b"] {
            assert_eq!(limit_with(cgroups, &v1), Some(300));
        }
    }

    #[test]
    fn container_sees_its_own_cgroup_as_the_root() {
        let v1 = [("memory/memory.limit_in_bytes", "700")];
        assert_eq!(limit_with("4:memory:/docker/3f2a\n", &v1), Some(700));
        assert_eq!(limit_with("0::/\n", &[("memory.max", "600")]), Some(600));
        assert_eq!(limit_with("0::/\n", &[("memory.max", "max")]), None);
        assert_eq!(limit_with("", &[]), None);
    }
}
