//! Validates acknowledgements and applies them to a share partition.
//!
//! A member can only acknowledge records that it holds.

use ottla_protocol::model::MonoTime;
use thiserror::Error;

use super::{Limits, NextState, RecordState, SharePartition};

/// The type of acknowledgement for one record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap,
    Accept,
    /// The record may be delivered again.
    Release,
    /// The record must not be delivered again.
    Reject,
    /// The member needs more time: extend the lock.
    Renew,
}

impl AcknowledgeType {
    /// `None` for an unknown code.
    #[must_use]
    pub const fn from_code(code: i8) -> Option<Self> {
        match code {
            0 => Some(Self::Gap),
            1 => Some(Self::Accept),
            2 => Some(Self::Release),
            3 => Some(Self::Reject),
            4 => Some(Self::Renew),
            _ => None,
        }
    }
}

/// Acknowledges a range, with one type for all records or one type per record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AcknowledgementBatch {
    pub first: i64,
    pub last: i64,
    pub types: Vec<AcknowledgeType>,
}

/// The reason why a member's acknowledgements were all rejected.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum AcknowledgeError {
    #[error("the acknowledgement ranges or their types are inconsistent")]
    Invalid,
    #[error("the member does not hold record {0}: its lock expired, or it was never acquired")]
    NotLocked(i64),
}

impl AcknowledgementBatch {
    /// Splits the batch into ranges of one acknowledgement type.
    fn ranges(&self) -> Result<Vec<(i64, i64, AcknowledgeType)>, AcknowledgeError> {
        let invalid = AcknowledgeError::Invalid;
        let records = self.last.checked_sub(self.first).filter(|span| *span >= 0).ok_or(invalid)?;
        if let [one] = self.types[..] {
            return Ok(vec![(self.first, self.last, one)]);
        }
        if usize::try_from(records).ok().and_then(|value| value.checked_add(1))
            != Some(self.types.len())
        {
            return Err(invalid);
        }
        let mut ranges: Vec<(i64, i64, AcknowledgeType)> = Vec::new();
        for (offset, kind) in (self.first..=self.last).zip(&self.types) {
            match ranges.last_mut() {
                Some((_, last, value)) if value == kind => *last = offset,
                _ => ranges.push((offset, offset, *kind)),
            }
        }
        Ok(ranges)
    }
}

impl SharePartition {
    /// Applies a member's acknowledgements. They take effect once the update with the returned number is
    /// persisted; `None` if no write is needed.
    ///
    /// # Errors
    /// On error, none of the acknowledgements is applied.
    pub fn acknowledge(
        &mut self,
        now: MonoTime,
        member: &str,
        batches: &[AcknowledgementBatch],
        limits: &Limits,
    ) -> Result<Option<u64>, AcknowledgeError> {
        let mut ranges = Vec::with_capacity(batches.len());
        for batch in batches {
            ranges.extend(batch.ranges()?);
        }
        if ranges.windows(2).any(|pair| pair[0].1 >= pair[1].0) {
            return Err(AcknowledgeError::Invalid);
        }
        // Offsets before the start are done, or deleted from the log.
        ranges.retain_mut(|(first, last, _)| {
            *first = (*first).max(self.start);
            first <= last
        });
        for (first, last, _) in &ranges {
            self.check_locked(member, *first, *last)?;
        }
        let update = self.next_update;
        let mut needs_write = false;
        for (first, last, kind) in ranges {
            needs_write |= kind != AcknowledgeType::Renew;
            self.apply_acknowledgement(now, (first, last), kind, limits);
        }
        Ok(needs_write.then_some(update))
    }

    fn check_locked(&self, member: &str, first: i64, last: i64) -> Result<(), AcknowledgeError> {
        let mut next = first;
        for (from, to, state) in self.states.within(first, last) {
            let is_owned = matches!(state, RecordState::Locked(lock) if *lock.member == *member);
            if !is_owned {
                return Err(AcknowledgeError::NotLocked(from));
            }
            next = to + 1;
        }
        if next > last { Ok(()) } else { Err(AcknowledgeError::NotLocked(next)) }
    }

    fn apply_acknowledgement(
        &mut self,
        now: MonoTime,
        (first, last): (i64, i64),
        kind: AcknowledgeType,
        limits: &Limits,
    ) {
        let locked =
            self.states.within(first, last).filter_map(|(first, last, state)| match state {
                RecordState::Locked(lock) => Some((first, last, lock.clone())),
                _ => None,
            });
        let locked: Vec<_> = locked.collect();
        for (first, last, mut lock) in locked {
            let to = match kind {
                AcknowledgeType::Renew => {
                    lock.until = now.plus(limits.lock);
                    self.states.set(first, last, RecordState::Locked(lock));
                    continue;
                }
                AcknowledgeType::Accept | AcknowledgeType::Gap => NextState::Done,
                AcknowledgeType::Release => lock.on_failure(now, limits),
                AcknowledgeType::Reject => lock.on_reject(limits),
            };
            let update = self.next_update;
            self.set_state(first, last, RecordState::Acknowledging { lock, to, update });
        }
    }
}
