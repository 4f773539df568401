//! Detects the memory limit and re-exports the budget that is derived from it.
//!
//! The limit comes from cgroups v1 or v2 (Docker, Kubernetes, systemd). This module allocates no buffers. The
//! cgroup files are read under a root directory that tests can replace.

mod budget;
mod exhaustion;
mod warnings;

use std::fs;
use std::path::{Path, PathBuf};

use ottla_storage::fs::macos;

pub use budget::{MemoryBudget, POOLS, PoolSpec, Purpose, Share};
pub use exhaustion::{ShortageDetector, Shortages};
pub use ottla_memory::{BudgetUsage, Lifetime, Pool, PoolUsage, Reservation, Reserve};
pub use warnings::config_warnings;

/// cgroups v1 represents "unlimited" as a number that no machine reaches.
const NO_LIMIT: u64 = 1 << 60;

/// The machine's memory in bytes, or this process's limit if that is lower.
#[must_use]
pub fn usable_memory() -> Option<u64> {
    let installed = number_in("/proc/meminfo", "MemTotal:").map(|kib| kib << 10);
    let installed = installed.or_else(|| macos::sysctl("hw.memsize")?.parse().ok());
    installed.into_iter().chain(process_limit(Path::new("/"))).min()
}

/// This process's resident memory in bytes.
pub(crate) fn resident_memory() -> Option<u64> {
    number_in("/proc/self/status", "VmRSS:").map(|kib| kib << 10)
}

fn number_in(path: &str, after: &str) -> Option<u64> {
    let text = fs::read_to_string(path).ok()?;
    text.split_once(after)?.1.split_whitespace().next()?.parse().ok()
}

/// The smallest limit on the memory of this process, if there is one.
fn process_limit(root: &Path) -> Option<u64> {
    let groups = fs::read_to_string(root.join("proc/self/cgroup")).unwrap_or_default();
    groups.lines().filter_map(|line| cgroup_limit(root, line)).min()
}

/// The limit for one line of `/proc/self/cgroup`: `0::/path`, or `4:memory:/path` in v1. Ancestor cgroups
/// also apply, and a container may see its own cgroup as the root regardless of the path.
fn cgroup_limit(root: &Path, line: &str) -> Option<u64> {
    let mut fields = line.splitn(3, ':').skip(1);
    let (controllers, path) = (fields.next()?, fields.next()?);
    let (mount, files): (_, &[&str]) = match controllers {
        // The kernel throttles a process above `memory.high`.
        "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
        _ if controllers.split(',').any(|name| name == "memory") => {
            ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        }
        _ => return None,
    };
    let path = PathBuf::from(path.trim_start_matches('/'));
    let limit = |file: PathBuf| {
        let text = fs::read_to_string(root.join(mount).join(file)).ok()?;
        text.trim().parse::<u64>().ok().filter(|limit| *limit < NO_LIMIT)
    };
    // The last ancestor is the empty path, which is the root.
    path.ancestors()
        .flat_map(|group| files.iter().map(|file| group.join(file)))
        .filter_map(limit)
        .min()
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
        process_limit(root.path())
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
    fn the_smallest_limit_among_ancestor_cgroups_applies() {
        let files = [
            ("proc/self/cgroup", "0::/system.slice/ottla.service\n"),
            ("sys/fs/cgroup/system.slice/ottla.service/memory.max", "2000\n"),
            ("sys/fs/cgroup/system.slice/memory.max", "1000\n"),
        ];
        assert_eq!(check(&files), Some(1_000));
    }

    #[test]
    fn the_throttling_limit_applies_if_it_is_smaller() {
        for (max, high) in [("max", "1000"), ("2000", "1000"), ("1000", "2000"), ("1000", "max")] {
            let files = [
                ("proc/self/cgroup", "0::/\n"),
                ("sys/fs/cgroup/memory.max", max),
                ("sys/fs/cgroup/memory.high", high),
            ];
            assert_eq!(check(&files), Some(1_000), "{max} {high}");
        }
    }
}
