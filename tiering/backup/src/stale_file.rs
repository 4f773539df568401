//! The file `ottla-backup-stale`, which carries the age of a failing backup over a restart.
//!
//! The object store cannot tell the age while it is unavailable. The file exists only while the backup fails,
//! so the downtime of a broker with a current backup does not count. All functions block on the disk.

use std::io;

use ottla_protocol::model::Timestamp;
use ottla_replication::replicas::Replicas;

const FILE: &str = "ottla-backup-stale";

/// When the backup was last current. The latest copy counts, because a directory may have been offline.
pub(crate) fn read(replicas: &Replicas) -> Option<Timestamp> {
    let copies = replicas.read_state_file(FILE);
    copies.iter().filter_map(|text| text.trim().parse().ok()).max().map(Timestamp)
}

/// Stores the time, or removes the file for `None`.
pub(crate) fn write(replicas: &Replicas, since: Option<Timestamp>) -> io::Result<()> {
    replicas.write_state_file(FILE, since.map(|since| format!("{}\n", since.0)).as_deref())
}
