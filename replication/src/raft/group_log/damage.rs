//! Passes what a starting replica has found to the repair decision, and turns a refusal into its error.

use std::ops::Range;

use ottla_protocol::model::Offset;
use ottla_storage::{AfterDamage, PartitionLog};

use super::{GroupLog, RecoverError};
use crate::partition::Partition;
use crate::raft::journal::Record;
use crate::repair::{Copies, DamageKind, Facts, Role, Step, next_step};

/// What a starting replica does if its log has records after damage.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OnDamage {
    /// Truncates the log, and copies the records from the leader. This carries out [`Step::Truncate`].
    Truncate,
    /// Fails to start, and leaves the records on disk.
    StayOffline,
}

impl GroupLog {
    /// Stops the replica because intact batches contradict its entries. Its next start compares all of them.
    pub(super) fn on_inconsistency(&self, base: Offset) {
        if self.failure().is_some() {
            return;
        }
        if let Err(error) = self.journal.write(&[Record::Verify(self.id)]) {
            tracing::error!(group = %self.id, %error, "cannot record the damage in the journal");
        }
        self.fail(&format!("the log and the Raft entries disagree at offset {base}"));
    }
}

/// One thing that is wrong with a starting replica's log.
pub(super) struct Finding {
    pub(super) damage: DamageKind,
    pub(super) offsets: Range<Offset>,
    pub(super) cause: String,
}

impl Finding {
    /// The log cannot be used from `from` on.
    pub(super) fn at(log: &PartitionLog, from: Offset, cause: String) -> Self {
        Self { damage: (&log.after_damage(from)).into(), offsets: from..log.log_end(), cause }
    }

    fn error(&self, partition: &Partition, log: &PartitionLog) -> RecoverError {
        use AfterDamage::{LaterSegments, Nothing, OldFormat, RestOfSegment, SegmentsFrom};
        let (partition, from) = (partition.name().clone(), self.offsets.start);
        match (self.damage, log.after_damage(from)) {
            (DamageKind::MissingSegments { .. }, _) => {
                RecoverError::Gap { partition, from, to: self.offsets.end }
            }
            (DamageKind::NoJournalPosition { .. }, _) | (_, Nothing) => {
                RecoverError::Inconsistent(self.cause.clone())
            }
            (_, SegmentsFrom(to)) => RecoverError::Gap { partition, from, to },
            (_, RestOfSegment(file) | LaterSegments(file) | OldFormat(file)) => {
                RecoverError::Damaged { partition, file, from }
            }
        }
    }
}

impl OnDamage {
    /// Fails if the replica has to wait.
    pub(super) fn decide(
        self,
        partition: &Partition,
        finding: &Finding,
    ) -> Result<Step, RecoverError> {
        let copies = if self == Self::Truncate { Copies::Verified } else { Copies::NotAsked };
        partition.inspect(|log, _| {
            let (damage, is_accepted) =
                (finding.damage, log.is_loss_accepted(finding.offsets.start));
            match next_step(Facts { damage, copies, role: Role::Starting, is_accepted }) {
                Step::Wait => Err(finding.error(partition, log)),
                step => Ok(step),
            }
        })?
    }

    /// Fails unless a log that ends at damage may be truncated there.
    pub(in crate::raft) fn check_log_end(self, partition: &Partition) -> Result<(), RecoverError> {
        let cause = "the log ends at damage".to_owned();
        let finding = partition.inspect(|log, _| Finding::at(log, log.log_end(), cause))?;
        self.decide(partition, &finding).map(drop)
    }
}
