//! Detects corrupt batches from repeated fetches, and fails over to replicas that have them intact.
//!
//! Fetched data goes from the file to the socket unchecked, and clients verify it. A client that finds a
//! corrupt batch can only fetch it again, which would loop forever unless the leader noticed. So a batch is
//! verified when it is fetched twice, and only then.

use ottla_protocol::model::Offset;
use ottla_protocol::records::Batch;
use ottla_storage::MinOneBatch;
use parking_lot::Mutex;

use super::group::CommitRule;
use super::{Partition, PartitionError, PartitionRead, ReadPlan};

/// The start offsets of the last file reads: enough for a few concurrent readers.
#[derive(Debug, Default)]
pub(super) struct RecentReads(Mutex<([Option<Offset>; 4], usize)>);

impl RecentReads {
    /// Records a read, and returns whether it repeats a recent one.
    fn record(&self, from: Offset) -> bool {
        let (last, next) = &mut *self.0.lock();
        let repeated = last.contains(&Some(from));
        if !repeated {
            last[*next] = Some(from);
            *next = (*next + 1) % last.len();
        }
        repeated
    }
}

impl Partition {
    /// As [`Self::read`], for a client that verifies checksums.
    ///
    /// # Errors
    /// As [`Self::read`]; `NotLeader` if the first batch is damaged and another replica takes over.
    pub fn read_for_client(&self, plan: ReadPlan) -> Result<PartitionRead, PartitionError> {
        let found = self.read(plan)?;
        let from_files = found.dir_handle.is_some();
        if from_files && self.recent_reads.record(plan.from) && self.is_replicated() {
            let one = ReadPlan { bytes_max: 0, min_one: MinOneBatch::Yes, ..plan };
            let one = self.read(one)?.read;
            // An unreadable file is reported by the code that sends it.
            let is_valid = one.to_bytes().map_or(true, |bytes| {
                Batch::parse(&bytes).is_ok_and(|batch| batch.check_crc().is_ok())
            });
            if !is_valid && self.try_repair_from_peers(one.first_offset) {
                return Err(PartitionError::NotLeader(self.name.clone()));
            }
        }
        Ok(found)
    }

    /// Handles a damaged batch at `base`. If the group can do without this leader, the replica stops and
    /// recovers the batch from its peers. Returns whether it does.
    fn try_repair_from_peers(&self, base: Offset) -> bool {
        let can_stop = self.running_group().is_some_and(|group| group.has_quorum_without_leader());
        if !can_stop {
            tracing::error!(partition = %self.name, offset = %base, "a batch is damaged");
        }
        can_stop && self.report_damage(base)
    }

    /// Handles a damaged batch at `base` without which this broker cannot use the log. If the other replicas
    /// can elect a leader, this one stops and recovers the batch from them.
    pub fn repair_from_peers(&self, base: Offset) {
        if self.running_group().is_some_and(|group| group.is_replaceable()) {
            self.report_damage(base);
        }
    }

    fn report_damage(&self, base: Offset) -> bool {
        let rule = self.state.lock().commit_rule.clone();
        let CommitRule::Group(events) = rule else { return false };
        events.upgrade().is_some_and(|events| {
            events.on_damage(base);
            true
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_reads_are_distinguished_from_new_ones() {
        let reads = RecentReads::default();
        let repeated = [0, 10, 0, 20, 30, 40, 10, 0].map(|from| reads.record(Offset(from)));
        assert_eq!(repeated, [false, false, true, false, false, false, true, false]);
    }
}
