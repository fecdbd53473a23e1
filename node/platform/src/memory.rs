//! The memory that this process may use.

use std::path::{Path, PathBuf};
use std::sync::{LazyLock, OnceLock};

/// With less memory than this, caches and buffers are smaller.
pub const AMPLE_BYTES: u64 = 4 << 30;

static LIMIT_AT_STARTUP: LazyLock<Option<u64>> = LazyLock::new(limit);
static CONFIGURED_LIMIT: OnceLock<u64> = OnceLock::new();

/// Overrides the detected limit. Call this once, before anything is sized.
pub fn set_limit(bytes: u64) {
    CONFIGURED_LIMIT.get_or_init(|| bytes);
}

/// Returns the configured limit, or else the lowest one of this process's cgroups and machine. A
/// container can be resized, so this reads the limit on every call.
pub fn limit() -> Option<u64> {
    let read = |path: &Path| std::fs::read_to_string(path).ok();
    let configured = CONFIGURED_LIMIT.get().copied();
    configured.or_else(|| cgroup_limit(read).into_iter().chain(machine_bytes()).min())
}

/// Returns the size of a cache or buffer that has `full_size` on a machine with ample memory.
pub fn scale(full_size: usize) -> usize {
    let memory = LIMIT_AT_STARTUP.map_or(AMPLE_BYTES, |bytes| bytes.min(AMPLE_BYTES));
    (full_size as u128 * u128::from(memory)).div_ceil(AMPLE_BYTES.into()) as usize
}

/// Returns this process's resident memory, or `None` on platforms other than Linux.
pub fn resident_bytes() -> Option<u64> {
    status_bytes("VmRSS:")
}

/// Like [`resident_bytes`], but without mapped files, which the kernel can read again.
pub(crate) fn unreclaimable_bytes() -> Option<u64> {
    status_bytes("RssAnon:")
}

fn status_bytes(field: &str) -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let value = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = value.trim().strip_suffix(" kB")?.parse().ok()?;
    Some(kib << 10)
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
    // Above `memory.high`, the kernel throttles the process until it stops responding.
    let limits = [
        files("", "memory.max"),
        files("", "memory.high"),
        files("memory", "memory.limit_in_bytes"),
    ];
    let limits = limits
        .iter()
        .flatten()
        .filter_map(|file| read(file)?.trim().parse().ok());
    // Version 1 also reports the limits of ancestors that a container can't see.
    let inherited = files("memory", "memory.stat")
        .into_iter()
        .filter_map(|file| {
            let text = read(&file)?;
            let mut lines = text.lines();
            lines.find_map(|line| {
                line.strip_prefix("hierarchical_memory_limit ")?
                    .parse()
                    .ok()
            })
        });
    limits.chain(inherited).min()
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
        let high = [("memory.max", "600"), ("memory.high", "500")];
        assert_eq!(limit_with("0::/\n", &high), Some(500));
        let hidden = [
            v1[0],
            ("memory/memory.stat", "rss 1\nhierarchical_memory_limit 400"),
        ];
        assert_eq!(limit_with("4:memory:/ecs/task\n", &hidden), Some(400));
        assert_eq!(limit_with("", &[]), None);
    }
}
