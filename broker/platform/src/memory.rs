//! How much memory a broker may take.
//!
//! Owns: the limit that control groups set (Docker, Kubernetes, systemd), of both versions, and what the
//! broker's largest buffers get of it. Never: fills them. Files are read below a root directory, so that a
//! test brings its own.

use std::fs;
use std::path::{Path, PathBuf};

use ottla_coordinator::metadata::BrokerLimits;

const MIB: u64 = 1 << 20;
/// Version 1 has no word for "unlimited", only a number that no machine reaches.
const NO_LIMIT: u64 = 1 << 60;
/// A start writes up to two metadata records for each partition, which have to fit into one batch.
const REPLICAS_MAX: u64 = 200_000;

/// The most that each kind of buffer holds, in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MemoryShares {
    /// Request frames of all connections.
    pub requests: usize,
    /// Recent batches, for readers at the end of logs.
    pub tails: u64,
    /// What compaction remembers of keys.
    pub keys: usize,
}

impl MemoryShares {
    /// Of this process's limit, as it is now.
    #[must_use]
    pub fn here() -> Self {
        Self::of(limit(Path::new("/")))
    }

    /// With less than 2 GiB half of the limit, in proportion; the rest is for what grows with topics and
    /// clients.
    #[must_use]
    pub fn of(limit: Option<u64>) -> Self {
        let share = |most: u64, part: u64| limit.map_or(most, |limit| most.min(limit / part));
        let bytes = |value: u64| usize::try_from(value).unwrap_or(usize::MAX);
        Self {
            requests: bytes(share(512 * MIB, 4)),
            tails: share(64 * MIB, 16),
            keys: bytes(share(1 << 40, 8)),
        }
    }
}

/// What bounds the number of replicas on this machine.
#[must_use]
pub fn machine_limits() -> BrokerLimits {
    let number = |path: &str, after: &str| -> Option<u64> {
        let text = fs::read_to_string(path).ok()?;
        text.split_once(after)?.1.split_whitespace().next()?.parse().ok()
    };
    let installed = number("/proc/meminfo", "MemTotal:").map(|kib| kib << 10);
    let memory = installed.into_iter().chain(limit(Path::new("/"))).min();
    BrokerLimits {
        replicas: Some(REPLICAS_MAX),
        memory_mib: memory.map(|bytes| bytes / MIB),
        memory_maps: number("/proc/sys/vm/max_map_count", ""),
    }
}

/// The smallest limit on the memory of this process, if there is one.
fn limit(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    groups.lines().filter_map(|line| limit_of_group(root, line)).min()
}

/// Of a line of `/proc/self/cgroup`: `0::/path`, or `4:memory:/path` of version 1. A container may see its
/// own group as the root, whatever the path says, and groups above it count as well.
fn limit_of_group(root: &Path, line: &str) -> Option<u64> {
    let mut fields = line.splitn(3, ':').skip(1);
    let (controllers, path) = (fields.next()?, fields.next()?);
    let (mount, file) = match controllers {
        "" => ("sys/fs/cgroup", "memory.max"),
        _ if controllers.split(',').any(|name| name == "memory") => {
            ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
        }
        _ => return None,
    };
    let path = PathBuf::from(path.trim_start_matches('/'));
    let limit = |group: &Path| {
        let text = fs::read_to_string(root.join(mount).join(group).join(file)).ok()?;
        text.trim().parse::<u64>().ok().filter(|limit| *limit < NO_LIMIT)
    };
    // The last one is empty: the root.
    path.ancestors().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(files: &[(&str, &str)]) -> Option<u64> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        limit(root.path())
    }

    #[test]
    fn both_versions_of_control_groups_are_read() {
        let two = ("proc/self/cgroup", "0::/\n");
        assert_eq!(check(&[two, ("sys/fs/cgroup/memory.max", "268435456\n")]), Some(268_435_456));
        assert_eq!(check(&[two, ("sys/fs/cgroup/memory.max", "max\n")]), None);
        let one = ("proc/self/cgroup", "5:cpu,cpuacct:/docker/a\n4:memory:/docker/a\n0::/\n");
        let file = "sys/fs/cgroup/memory/memory.limit_in_bytes";
        assert_eq!(check(&[one, (file, "1000\n")]), Some(1_000));
        assert_eq!(check(&[one, (file, "9223372036854771712\n")]), None);
        assert_eq!(check(&[]), None);
    }

    #[test]
    fn the_smallest_limit_on_the_way_up_counts() {
        let files = [
            ("proc/self/cgroup", "0::/system.slice/ottla.service\n"),
            ("sys/fs/cgroup/system.slice/ottla.service/memory.max", "2000\n"),
            ("sys/fs/cgroup/system.slice/memory.max", "1000\n"),
        ];
        assert_eq!(check(&files), Some(1_000));
    }

    #[test]
    fn a_small_container_gets_small_buffers() {
        let small = MemoryShares::of(Some(256 * MIB));
        assert_eq!((small.requests, small.tails), (64 << 20, 16 * MIB));
        let free = MemoryShares::of(None);
        assert_eq!((free.requests, free.tails), (512 << 20, 64 * MIB));
        assert_eq!(MemoryShares::of(Some(64 << 30)).requests, free.requests);
    }
}
