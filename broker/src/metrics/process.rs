//! Process metrics from the operating system.
//!
//! These are the standard series of Prometheus clients, and disk traffic under Kafka's names. Values that the
//! system does not provide are omitted, without an error.

use std::fs;

use rustix::process::{Resource, getrlimit};

use super::exposition::Exposition;

/// The unit of the times in `/proc/self/stat` (`USER_HZ`).
const TICKS_PER_SECOND: f64 = 100.0;

/// A field of a file of lines such as `name: value kB`.
fn field(text: &str, name: &str) -> Option<u64> {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'))?;
    value.split_whitespace().next()?.parse().ok()
}

/// User plus system time. The fields follow the command name, which is in parentheses.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, fields) = stat.rsplit_once(") ")?;
    let mut times = fields.split(' ').skip(11).map(|ticks| ticks.parse::<f64>().ok());
    Some((times.next()?? + times.next()??) / TICKS_PER_SECOND)
}

pub(super) fn encode(out: &mut Exposition) {
    let read = |name: &str| fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default();
    if let Some(seconds) = cpu_seconds(&read("stat")) {
        out.counter("process_cpu_seconds", "Total user and system CPU time", seconds);
    }
    let status = read("status");
    for (name, key, help) in [
        ("process_resident_memory_bytes", "VmRSS", "Memory in use"),
        ("process_virtual_memory_bytes", "VmSize", "Address space in use"),
    ] {
        if let Some(kilobytes) = field(&status, key) {
            out.gauge(name, help, kilobytes * 1024);
        }
    }
    if let Ok(open) = fs::read_dir("/proc/self/fd") {
        // One descriptor belongs to this directory listing.
        out.gauge("process_open_fds", "Open files and sockets", open.count().saturating_sub(1));
    }
    if let Some(limit) = getrlimit(Resource::Nofile).current {
        out.gauge("process_max_fds", "Maximum number of open files and sockets", limit);
    }
    let disk = read("io");
    for (name, key, help) in [
        ("kafka_server_kafkaserver_linux_disk_read_bytes", "read_bytes", "Bytes read from disks"),
        (
            "kafka_server_kafkaserver_linux_disk_write_bytes",
            "write_bytes",
            "Bytes written to disks",
        ),
    ] {
        if let Some(bytes) = field(&disk, key) {
            out.gauge(name, help, bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_the_kernel_are_read() {
        let stat = "7 (a (b) c) S 1 7 7 0 -1 4194560 9 0 0 0 250 50 0 0 20 0 5 0 100 1 2";
        assert_eq!(cpu_seconds(stat), Some(3.0));
        assert_eq!(cpu_seconds(""), None);
        let status = "Name:\tottla\nVmSize:\t   2048 kB\nVmRSS:\t  1024 kB\n";
        assert_eq!(field(status, "VmRSS"), Some(1024));
        assert_eq!(field(status, "Vm"), None);
    }
}
