//! Describes what a partition may lose if a recovery continues it from one replica, or from its backup.

use ottla_protocol::model::{LeaderEpoch, Offset};
use ottla_storage::BackupEnd;

/// `None` if the partition has no backup.
type Backup<'a> = Option<&'a Result<BackupEnd, String>>;

/// For a replica on this node, whose log has this end and last leader epoch.
pub(super) fn here(log: Option<(Offset, Option<LeaderEpoch>)>, backup: Backup<'_>) -> String {
    let (end, epoch) = log.unwrap_or((Offset::ZERO, None));
    let loss = match (backup, log) {
        (Some(Ok(backup)), _) if backup.is_ahead_of(end, epoch, Offset::ZERO) => {
            format!(
                "records from offset {} on (from the backup), and open transactions",
                backup.offset
            )
        }
        (_, Some(_)) => format!("records from offset {end} on, and open transactions"),
        (_, None) => "all records: its log was not found here".to_owned(),
    };
    with_failure(loss, backup)
}

/// For a replica on another node.
pub(super) fn elsewhere(backup: Backup<'_>) -> String {
    let from = match backup {
        Some(Ok(backup)) => format!(" from offset {} on (from the backup)", backup.offset),
        _ => String::new(),
    };
    with_failure(format!("records{from} which that node lacks, and open transactions"), backup)
}

fn with_failure(loss: String, backup: Backup<'_>) -> String {
    match backup {
        Some(Err(cause)) => {
            format!("{loss}; its backup may have more, but cannot be read: {cause}")
        }
        _ => loss,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_counts_only_if_it_is_ahead_and_readable() {
        let backup = |offset, epoch| {
            Ok(BackupEnd { offset: Offset(offset), epoch: Some(LeaderEpoch(epoch)) })
        };
        let log = Some((Offset(5), Some(LeaderEpoch(2))));
        for (log, backup, expected) in [
            (log, backup(9, 2), "offset 9 on (from the backup)"),
            (None, backup(9, 2), "offset 9 on (from the backup)"),
            (log, backup(4, 2), "offset 5 on, and"),
            (log, backup(9, 1), "offset 5 on, and"),
            (log, Err("no bucket".to_owned()), "cannot be read: no bucket"),
        ] {
            let text = here(log, Some(&backup));
            assert!(text.contains(expected), "{backup:?}: {text}");
        }
    }
}
