//! The result of comparing a partition's replicas, and the decision which of them to replace.
//!
//! Invariant: [`Remedy::Replace`] keeps only replicas that were read to the end and agree, and these are a
//! majority unless each of the others contradicts its own log. They lack no record at which another differs.

use std::cmp::Reverse;
use std::ops::Range;

use ottla_protocol::error_code::ErrorCode;

use crate::error::ClientError;
use crate::metadata::PartitionView;

const KEY_BYTES_SHOWN: usize = 100;

/// The start of a record's key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Key {
    pub bytes: Box<[u8]>,
    pub is_truncated: bool,
}

impl Key {
    pub(super) fn new(key: &[u8]) -> Self {
        let bytes = key.get(..KEY_BYTES_SHOWN).unwrap_or(key).into();
        Self { bytes, is_truncated: key.len() > KEY_BYTES_SHOWN }
    }
}

/// What a `read_committed` consumer gets from a replica at one offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Delivered {
    Record {
        digest: u64,
        is_transactional: bool,
    },
    /// A record whose transaction ends with an abort marker in the same log.
    AbortedRecord,
    HiddenAsAborted,
    /// No record, and an earlier value remains the key's last.
    OlderValue,
    Nothing,
    /// The last stable offset stays here.
    OpenTransaction,
    NoOpenTransaction,
}

/// The replicas that deliver the same at one offset.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Side {
    pub brokers: Vec<i32>,
    pub delivered: Delivered,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Difference {
    pub offset: i64,
    pub key: Option<Key>,
    /// The largest first. [`Delivered::AbortedRecord`] is always the only one.
    pub sides: Vec<Side>,
}

impl Difference {
    pub(super) fn new(
        offset: i64,
        key: Option<Key>,
        replicas: impl IntoIterator<Item = (i32, Delivered)>,
    ) -> Self {
        let mut sides: Vec<Side> = Vec::new();
        for (broker, delivered) in replicas {
            match sides.iter_mut().find(|side| side.delivered == delivered) {
                Some(side) => side.brokers.push(broker),
                None => sides.push(Side { brokers: vec![broker], delivered }),
            }
        }
        sides.sort_by_key(|side| Reverse(side.brokers.len()));
        Self { offset, key, sides }
    }

    fn is_proven(&self) -> bool {
        self.sides.iter().all(|side| side.delivered == Delivered::AbortedRecord)
    }

    /// The replicas that are proven wrong, or else those outside the largest side.
    pub fn differing(&self) -> Vec<i32> {
        let sides = self.sides.iter().skip(usize::from(!self.is_proven()));
        sides.flat_map(|side| &side.brokers).copied().collect()
    }

    /// Whether the largest side delivers a record that the others may have rightly dropped as aborted. New
    /// replicas inherit that fault from their leader, so it can reach a majority.
    fn largest_may_deliver_aborted(&self) -> bool {
        let Some((largest, others)) = self.sides.split_first() else { return false };
        let drops = |side: &Side| {
            matches!(side.delivered, Delivered::HiddenAsAborted | Delivered::OlderValue)
        };
        matches!(largest.delivered, Delivered::Record { is_transactional: true, .. })
            && others.iter().any(drops)
    }

    /// Whether only a smaller side delivers a record. A loss is inherited too, so that may be its last copy.
    fn largest_may_have_lost(&self) -> bool {
        let is_record = |side: &Side| matches!(side.delivered, Delivered::Record { .. });
        self.sides.iter().position(is_record).is_some_and(|position| position > 0)
    }
}

/// Why a replica was not compared.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SkipReason {
    #[error("it is offline")]
    Offline,
    #[error("it is not in sync")]
    NotInSync,
    #[error("the partition has no leader")]
    NoLeader,
    #[error("the partition has too many replicas")]
    TooManyReplicas,
    #[error("it stays {0} offsets behind")]
    Behind(i64),
    #[error("{0}")]
    NoResponse(Box<ClientError>),
    #[error("{}", .0.message())]
    Refused(ErrorCode),
    #[error("it returns no records below its last stable offset")]
    NoRecords,
    #[error("the client's consume quota is used up")]
    Throttled,
    #[error("a batch is corrupt {0}")]
    Corrupt(String),
    #[error("every reading showed other differences")]
    Unsettled,
}

impl From<ClientError> for SkipReason {
    fn from(error: ClientError) -> Self {
        Self::NoResponse(Box::new(error))
    }
}

#[derive(Clone, Debug)]
pub struct Skipped {
    pub broker: i32,
    pub reason: SkipReason,
}

#[derive(Clone, Debug)]
pub struct Comparison {
    /// All replicas, in their assigned order.
    pub replicas: Vec<i32>,
    /// The replicas that neither differ nor were skipped.
    pub agreeing: Vec<i32>,
    /// The offsets in which those were compared; `None` if there was nothing to compare them with.
    pub offsets: Option<Range<i64>>,
    /// The first difference of all replicas, then the first of those that remained, and so on.
    pub differences: Vec<Difference>,
    pub skipped: Vec<Skipped>,
    /// In a topic that is not compacted, the first record that some replicas lack and a later one with its
    /// key replaces. That is no fault if the topic was compacted earlier.
    pub overwritten: Option<i64>,
}

/// What to do about the differences.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Remedy {
    /// Remove all replicas but the agreeing ones, and add them again.
    Replace,
    /// A skipped replica may be wrong too, or may decide the majority.
    CompareSkipped,
    NoMajority,
    /// The majority delivers a record that may be aborted.
    DoubtfulMajority,
    /// The majority lacks a record that another replica delivers.
    MajorityLacksRecord,
    NoIntactReplica,
}

impl Comparison {
    /// Before any request: the replicas that the metadata does not rule out count as agreeing.
    pub(super) fn new(view: &PartitionView, replicas_max: usize) -> Self {
        let mut result = Self {
            replicas: view.replicas.clone(),
            agreeing: view.replicas.clone(),
            offsets: None,
            differences: Vec::new(),
            skipped: Vec::new(),
            overwritten: None,
        };
        for (index, &broker) in view.replicas.iter().enumerate() {
            let reason = match broker {
                _ if view.offline.contains(&broker) => SkipReason::Offline,
                _ if view.leader < 0 => SkipReason::NoLeader,
                _ if !view.in_sync.contains(&broker) => SkipReason::NotInSync,
                _ if index >= replicas_max => SkipReason::TooManyReplicas,
                _ => continue,
            };
            result.skip(Skipped { broker, reason });
        }
        result
    }

    pub(super) fn skip(&mut self, skipped: Skipped) {
        self.agreeing.retain(|broker| *broker != skipped.broker);
        self.skipped.push(skipped);
    }

    pub(super) fn skip_all(&mut self, reason: &SkipReason) {
        let skipped = |broker| Skipped { broker, reason: reason.clone() };
        self.skipped.extend(self.agreeing.drain(..).map(skipped));
    }

    pub(super) fn add_difference(&mut self, difference: Difference) {
        let differing = difference.differing();
        assert!(!differing.is_empty(), "the same replicas would be compared forever");
        self.agreeing.retain(|broker| !differing.contains(broker));
        self.differences.push(difference);
    }

    /// `None` without a difference.
    pub fn remedy(&self) -> Option<Remedy> {
        let mut differences = self.differences.iter();
        Some(match self.agreeing.len() {
            _ if self.differences.is_empty() => return None,
            _ if !self.skipped.is_empty() => Remedy::CompareSkipped,
            0 => Remedy::NoIntactReplica,
            _ if differences.clone().all(Difference::is_proven) => Remedy::Replace,
            agreeing if agreeing * 2 <= self.replicas.len() => Remedy::NoMajority,
            _ if differences.clone().any(Difference::largest_may_have_lost) => {
                Remedy::MajorityLacksRecord
            }
            _ if differences.any(Difference::largest_may_deliver_aborted) => {
                Remedy::DoubtfulMajority
            }
            _ => Remedy::Replace,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Delivered::{AbortedRecord, HiddenAsAborted, Nothing, OlderValue};
    use super::*;

    const PLAIN: Delivered = Delivered::Record { digest: 1, is_transactional: false };
    const TRANSACTIONAL: Delivered = Delivered::Record { digest: 2, is_transactional: true };

    fn view(replicas: i32) -> PartitionView {
        let replicas = Vec::from_iter(1..=replicas);
        PartitionView { leader: 1, in_sync: replicas.clone(), replicas, ..PartitionView::default() }
    }

    /// Each difference lists the last of the replicas that still agree.
    fn decide(view: &PartitionView, differences: &[&[Delivered]]) -> (Option<Remedy>, Vec<i32>) {
        let mut result = Comparison::new(view, 64);
        for delivered in differences {
            let brokers = result.agreeing[result.agreeing.len() - delivered.len()..].to_vec();
            let sides = brokers.into_iter().zip(delivered.iter().copied());
            result.add_difference(Difference::new(0, None, sides));
        }
        (result.remedy(), result.agreeing)
    }

    #[test]
    fn the_majority_is_kept_even_against_the_leader() {
        assert_eq!(decide(&view(3), &[]), (None, vec![1, 2, 3]));
        for odd_one_out in [[OlderValue, PLAIN, PLAIN], [Nothing, TRANSACTIONAL, TRANSACTIONAL]] {
            assert_eq!(decide(&view(3), &[&odd_one_out]), (Some(Remedy::Replace), vec![2, 3]));
        }
    }

    #[test]
    fn no_replica_is_chosen_without_a_majority() {
        assert_eq!(decide(&view(2), &[&[PLAIN, Nothing]]).0, Some(Remedy::NoMajority));
        let twice: [&[_]; 2] = [&[PLAIN, PLAIN, Nothing], &[PLAIN, Nothing]];
        assert_eq!(decide(&view(3), &twice).0, Some(Remedy::NoMajority));
    }

    #[test]
    fn a_majority_that_may_deliver_an_aborted_record_is_not_trusted() {
        for minority in [HiddenAsAborted, OlderValue] {
            let remedy = decide(&view(3), &[&[TRANSACTIONAL, TRANSACTIONAL, minority]]).0;
            assert_eq!(remedy, Some(Remedy::DoubtfulMajority));
        }
    }

    #[test]
    fn the_last_copy_of_a_record_is_never_given_up_for_a_majority() {
        for record in [PLAIN, TRANSACTIONAL] {
            for lack in [Nothing, OlderValue, HiddenAsAborted] {
                let remedy = decide(&view(3), &[&[record, lack, lack]]).0;
                assert_eq!(remedy, Some(Remedy::MajorityLacksRecord));
            }
        }
    }

    #[test]
    fn an_abort_marker_outweighs_a_majority() {
        let proven: &[Delivered] = &[AbortedRecord];
        assert_eq!(decide(&view(3), &[proven; 2]), (Some(Remedy::Replace), vec![1]));
        assert_eq!(decide(&view(3), &[proven; 3]).0, Some(Remedy::NoIntactReplica));
    }

    #[test]
    fn nothing_is_replaced_while_a_replica_is_skipped() {
        let lagging = PartitionView { in_sync: vec![1, 2, 3, 4], ..view(5) };
        let remedy = decide(&lagging, &[&[PLAIN, PLAIN, PLAIN, Nothing]]).0;
        assert_eq!(remedy, Some(Remedy::CompareSkipped));
    }
}
