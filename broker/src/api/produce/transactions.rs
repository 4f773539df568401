//! Verifies transactional writes with the transaction coordinator before the append (KIP-890).
//!
//! Selects the partitions to verify, and maps the coordinator's errors to codes that each client version
//! understands. The verification service sends the request. This module appends nothing.

use std::collections::BTreeMap;

use kafka_protocol::messages::produce_request::TopicProduceData;
use kafka_protocol::messages::{ProduceRequest, TopicName};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::{ProducerEpoch, ProducerId};
use ottla_protocol::records::BatchHeader;
use ottla_storage::{AppendOrigin, VerificationGuard, VerificationMode};

use super::rejection::Rejection;
use super::state::{PartitionWrite, ProduceState, Stage, TopicWrite};
use crate::api::handler::RequestContext;
use crate::api::wire;
use crate::coordinators::transactions::verification::TransactionalWrite;
use crate::metadata::topics::TopicEntry;

/// From this version on a partition joins a transaction by being written to.
const ADDS_FROM: i16 = 12;
/// From this version on clients know TRANSACTION_ABORTABLE.
const ABORTABLE_FROM: i16 = 11;

/// The header of a batch that belongs to a transaction.
fn transactional_header(records: &[u8]) -> Option<BatchHeader> {
    let header = BatchHeader::parse(records).ok()?;
    header.attributes.is_transactional().then_some(header)
}

fn producer(header: &BatchHeader) -> Option<(ProducerId, ProducerEpoch)> {
    header.has_producer_id().then_some((header.producer_id, header.producer_epoch))
}

/// Rejects a whole request whose transactional records lack a transactional id or have several producers.
pub(super) fn request_error(request: &ProduceRequest) -> Option<Rejection> {
    let data = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut headers =
        data.filter_map(|data| transactional_header(data.records.as_deref()?)).peekable();
    headers.peek()?;
    if request.transactional_id.is_none() {
        return Some(ErrorCode::TransactionalIdAuthorizationFailed.into());
    }
    let mut producers = headers.filter_map(|header| producer(&header));
    let first = producers.next()?;
    producers.any(|other| other != first).then(|| {
        let text = "records of one transaction have more than one producer id".to_owned();
        Rejection::new(ErrorCode::InvalidProducerIdMapping, text)
    })
}

/// A verification that must finish before a request's records are appended.
pub(super) struct PendingVerification(TransactionalWrite);

/// `None` if no verification is needed: the request starts no transaction on any partition.
pub(super) fn prepare_verification(
    ctx: &RequestContext,
    request: &mut ProduceState,
) -> Option<PendingVerification> {
    let transactional_id = request.transactional_id.clone()?;
    let mode =
        if ctx.version >= ADDS_FROM { VerificationMode::Add } else { VerificationMode::Verify };
    // The setting applies only to older clients. Newer ones have no other way to add a partition.
    let is_verified = ctx.services.configuration().broker.transactions.partition_verification;
    if mode == VerificationMode::Verify && !is_verified {
        return None;
    }
    acquire_guards(ctx, request, mode);
    let mut writer = None;
    let mut partitions: BTreeMap<TopicName, Vec<i32>> = BTreeMap::new();
    for (_, entry, write) in guarded_partitions(request) {
        writer = writer.or_else(|| {
            write.pending_records().and_then(transactional_header).as_ref().and_then(producer)
        });
        partitions.entry(TopicName(wire::text(&entry.name))).or_default().push(write.index);
    }
    let (producer_id, epoch) = writer?;
    Some(PendingVerification(TransactionalWrite {
        transactional_id,
        producer_id,
        epoch,
        mode,
        partitions,
    }))
}

impl PendingVerification {
    /// Calls the coordinator, and rejects the partitions that are not in the transaction.
    pub(super) async fn verify(self, ctx: &mut RequestContext, request: &mut ProduceState) {
        let result = loop {
            let result = ctx.services.verification.verify(self.0.clone()).await;
            ctx.now = ctx.services.clock.now();
            // The marker of the producer's previous transaction may have invalidated a verification guard
            // meanwhile. In that case, verify again with a new guard.
            if result.is_err() || !acquire_guards(ctx, request, self.0.mode) {
                break result;
            }
        };
        for (wire_topic, entry, write) in guarded_partitions(request) {
            let code = match &result {
                Err(code) => Some(*code),
                Ok(errors) => {
                    errors.get(&(TopicName(wire::text(&entry.name)), write.index)).copied()
                }
            };
            if let Some(code) = code {
                let rejection = rejection_for(ctx.version, code);
                *write = PartitionWrite::rejected(
                    ctx,
                    (wire_topic, Some(entry)),
                    (write.index, write.sequence),
                    rejection,
                );
            }
        }
    }
}

/// Gets a verification guard for each partition on which the transaction is not open. Returns whether
/// anything changed since the last call.
fn acquire_guards(
    ctx: &RequestContext,
    request: &mut ProduceState,
    mode: VerificationMode,
) -> bool {
    let mut changed = false;
    for TopicWrite { wire_topic, entry, partitions } in &mut request.topics {
        for write in partitions {
            let Stage::Checked { partition, records, origin, .. } = &mut write.stage else {
                continue;
            };
            let batch = transactional_header(records).filter(BatchHeader::has_producer_id);
            let Some(batch) = batch else { continue };
            let now = ctx.now.wall;
            let begun = partition.maintain(|log, _| {
                // Once the partition is in the transaction, its marker adds the producer in any case.
                log.admit_producer(batch.producer_id)
                    .map_err(|error| Rejection::new(error.code(), error.to_string()))?;
                Ok(log.verify_transaction(&batch, mode, now))
            });
            match begun.unwrap_or_else(|error| Err(Rejection::from(error.code()))) {
                Ok(guard) => {
                    let guard = guard.unwrap_or(VerificationGuard::NONE);
                    let before = std::mem::replace(origin, AppendOrigin::Transaction(guard));
                    changed |= before != *origin;
                }
                Err(rejection) => {
                    let (target, position) =
                        ((&*wire_topic, entry.as_deref()), (write.index, write.sequence));
                    *write = PartitionWrite::rejected(ctx, target, position, rejection);
                    changed = true;
                }
            }
        }
    }
    changed
}

/// The partitions that need verification.
fn guarded_partitions(
    request: &mut ProduceState,
) -> impl Iterator<Item = (&TopicProduceData, &TopicEntry, &mut PartitionWrite)> {
    let topics = request.topics.iter_mut();
    let known = topics.filter_map(|TopicWrite { wire_topic, entry, partitions }| {
        Some((&*wire_topic, entry.as_deref()?, partitions))
    });
    known.flat_map(|(wire_topic, entry, partitions)| {
        partitions
            .iter_mut()
            .filter(|write| write.has_guard())
            .map(move |write| (wire_topic, entry, write))
    })
}

/// Maps a coordinator error for the producer. Older clients treat retriable coordinator errors as fatal;
/// NOT_ENOUGH_REPLICAS makes all of them retry without a metadata refresh.
fn rejection_for(version: i16, code: ErrorCode) -> Rejection {
    let mapped = match code {
        ErrorCode::TransactionAbortable if version < ABORTABLE_FROM => ErrorCode::InvalidTxnState,
        ErrorCode::ConcurrentTransactions if version >= ADDS_FROM => code,
        ErrorCode::ConcurrentTransactions
        | ErrorCode::NetworkException
        | ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator => ErrorCode::NotEnoughReplicas,
        code => code,
    };
    match mapped {
        ErrorCode::InvalidTxnState => {
            Rejection::new(mapped, "the partition does not belong to the transaction".to_owned())
        }
        ErrorCode::NotEnoughReplicas => {
            let name = code.name();
            Rejection::new(
                mapped,
                format!("the transaction coordinator could not verify the partition: {name}"),
            )
        }
        mapped => mapped.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_version_gets_error_codes_that_it_recovers_from() {
        use ErrorCode::{
            ConcurrentTransactions, InvalidProducerEpoch, InvalidTxnState, NetworkException,
            NotCoordinator, NotEnoughReplicas, TransactionAbortable,
        };
        for (version, code, mapped) in [
            (9, TransactionAbortable, InvalidTxnState),
            (10, TransactionAbortable, InvalidTxnState),
            (11, TransactionAbortable, TransactionAbortable),
            (11, ConcurrentTransactions, NotEnoughReplicas),
            (12, ConcurrentTransactions, ConcurrentTransactions),
            (12, NotCoordinator, NotEnoughReplicas),
            (3, NetworkException, NotEnoughReplicas),
            (12, InvalidProducerEpoch, InvalidProducerEpoch),
        ] {
            assert_eq!(rejection_for(version, code).code, mapped, "{code:?} for v{version}");
        }
    }
}
