//! A producer that writes to some partitions, ends the transaction, and begins the next.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Abort, Commit, Message, PARTITIONS, Random, Sender, Transaction, Write};
use crate::shard::{Producer, TransactionResult};
use crate::transaction::{EndVersion, Reply, TransactionError};

#[derive(Clone, Debug)]
pub(super) enum Phase {
    Starting(Option<Producer>),
    Ready(Producer),
    Writing { producer: Producer, left: BTreeSet<usize>, written: BTreeSet<usize> },
    Ending { producer: Producer, result: TransactionResult, written: BTreeSet<usize> },
}

/// A client's view of a finished transaction.
#[derive(Debug)]
pub(super) struct ReportedOutcome {
    pub(super) result: TransactionResult,
    pub(super) written: BTreeSet<usize>,
}

pub(super) struct Client {
    index: usize,
    id: Arc<str>,
    pub(super) version: EndVersion,
    phase: Phase,
    /// Counts the phases: replies to requests of an earlier one are ignored.
    pub(super) phase_id: u32,
    transactions: u32,
    pub(super) outcomes: BTreeMap<Transaction, ReportedOutcome>,
}

impl Client {
    /// Clients 0 and 1 share an id, as do 2 and 3. The last client has its own id and uses version 1.
    pub(super) fn new(index: usize) -> Self {
        Self {
            index,
            id: format!("id-{}", index / 2).into(),
            version: if index == 4 { EndVersion::SameEpoch } else { EndVersion::NewEpoch },
            phase: Phase::Starting(None),
            phase_id: 0,
            transactions: 0,
            outcomes: BTreeMap::new(),
        }
    }

    /// Whether a late request or verification result is dropped. Version 1 cannot fence late messages, so the
    /// test never delivers them for such a client.
    pub(super) fn is_lost(&self, phase_id: u32) -> bool {
        self.version == EndVersion::SameEpoch && phase_id != self.phase_id
    }

    pub(super) fn transactional_id(&self) -> Arc<str> {
        Arc::clone(&self.id)
    }

    fn enter_phase(&mut self, phase: Phase) {
        self.phase_id += 1;
        self.phase = phase;
    }

    /// Sends or resends the requests of the current phase.
    pub(super) fn act(&mut self, random: &mut Random) -> Vec<Message> {
        if random.one_in(60) {
            // The process restarts.
            self.enter_phase(Phase::Starting(None));
        }
        if let Phase::Ready(producer) = self.phase {
            self.transactions += 1;
            let left = (0..=random.below(PARTITIONS)).map(|_| random.below(PARTITIONS)).collect();
            self.enter_phase(Phase::Writing { producer, left, written: BTreeSet::new() });
        }
        if let Phase::Writing { producer, left, written } = self.phase.clone()
            && (left.is_empty() || random.one_in(8))
        {
            let commits = left.is_empty() && !random.one_in(4);
            let result = if commits { Commit } else { Abort };
            self.enter_phase(Phase::Ending { producer, result, written });
        }
        let sender = Sender { client: self.index, phase_id: self.phase_id };
        let transaction = (self.index, self.transactions);
        match &self.phase {
            Phase::Starting(current) => vec![Message::Init(sender, *current)],
            Phase::Writing { producer, left, .. } => {
                let write = |partition| Write { producer: *producer, transaction, partition };
                left.iter().map(|partition| Message::Write(sender, write(*partition))).collect()
            }
            Phase::Ending { producer, result, .. } => {
                vec![Message::End(sender, *producer, *result)]
            }
            Phase::Ready(_) => Vec::new(),
        }
    }

    pub(super) fn on_reply(&mut self, phase_id: u32, reply: &Reply, random: &mut Random) {
        if phase_id != self.phase_id {
            return;
        }
        match (reply, self.phase.clone()) {
            (Reply::Init(Ok(producer)), _) => self.enter_phase(Phase::Ready(*producer)),
            (Reply::End(Ok(next)), Phase::Ending { result, written, .. }) => {
                let transaction = (self.index, self.transactions);
                self.outcomes.insert(transaction, ReportedOutcome { result, written });
                self.enter_phase(Phase::Ready(*next));
            }
            (Reply::Init(Err(error)) | Reply::End(Err(error)), phase) => {
                self.on_error(*error, phase, random);
            }
            (other, phase) => panic!("{phase:?} was answered {other:?}"),
        }
    }

    fn on_error(&mut self, error: TransactionError, phase: Phase, random: &mut Random) {
        match (error, phase) {
            (TransactionError::ConcurrentTransactions, _) => {}
            // Recover like Kafka's producer (KIP-360), or restart the application.
            (_, Phase::Ending { producer, .. }) if random.one_in(2) => {
                self.enter_phase(Phase::Starting(Some(producer)));
            }
            _ => self.enter_phase(Phase::Starting(None)),
        }
    }

    pub(super) fn on_written(
        &mut self,
        phase_id: u32,
        write: Write,
        result: Result<(), TransactionError>,
    ) {
        if phase_id != self.phase_id {
            return;
        }
        let Phase::Writing { producer, left, written } = &mut self.phase else { return };
        match result {
            Ok(()) => {
                left.remove(&write.partition);
                written.insert(write.partition);
            }
            Err(TransactionError::ConcurrentTransactions) => {}
            Err(_) => {
                let (producer, written) = (*producer, std::mem::take(written));
                self.enter_phase(Phase::Ending { producer, result: Abort, written });
            }
        }
    }
}
