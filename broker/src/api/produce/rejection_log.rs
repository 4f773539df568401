//! Logs why batches are rejected, because many clients hide the error message, and counts the invalid ones.
//!
//! The log line is rate limited. Other modules decide to reject. The brokers' own writes, such as dead
//! letters, are left out: their sender may succeed with a smaller batch, and logs what it finally loses.

use std::sync::Arc;

use ottla_protocol::error_code::ErrorCode;

use super::rejection::Rejection;
use crate::api::handler::RequestContext;
use crate::metadata::topics::TopicEntry;

/// Counts a rejection, and logs it if the rate limit allows.
pub(super) fn report(
    ctx: &RequestContext,
    topic: &TopicEntry,
    partition: i32,
    rejection: &Rejection,
) {
    if !is_invalid_batch(rejection.code) || ctx.from_broker.is_some() {
        return;
    }
    ctx.services.metrics.count_rejected_batch(rejection.code);
    log(ctx, topic, partition, rejection.code, rejection.message.as_deref().unwrap_or_default());
}

/// Logs the rejection of a valid batch that the cluster could not store.
pub(super) fn report_failure(
    ctx: &RequestContext,
    topic: Option<&TopicEntry>,
    partition: i32,
    rejection: &Rejection,
) {
    let cause = match rejection.code {
        ErrorCode::RequestTimedOut => "the disk or the followers did not store them in time",
        ErrorCode::KafkaStorageError => "the partition's log is offline",
        ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend => {
            "the ISR is smaller than min.insync.replicas"
        }
        _ => return,
    };
    let reason = rejection.message.as_deref().unwrap_or(cause);
    // An older producer gets this whenever it is faster than the markers of its previous transaction.
    let is_routine = reason.ends_with(ErrorCode::ConcurrentTransactions.name());
    if let Some(topic) = topic.filter(|_| !is_routine && ctx.from_broker.is_none()) {
        log(ctx, topic, partition, rejection.code, reason);
    }
}

fn log(ctx: &RequestContext, topic: &TopicEntry, partition: i32, code: ErrorCode, reason: &str) {
    let Some(suppressed) =
        ctx.services.rejected_batches.record((Arc::clone(&topic.name), code), ctx.now.mono)
    else {
        return;
    };
    let error = code.name();
    let (client, address) = (ctx.client_id.as_deref().unwrap_or_default(), ctx.connection.peer);
    tracing::warn!(
        topic = &*topic.name, partition, client, %address, error, reason, suppressed,
        // The released name of `suppressed`, which log parsers may read.
        untold = suppressed,
        "rejected produced records"
    );
}

/// Whether the records themselves are invalid, so that a retry would be rejected too.
const fn is_invalid_batch(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CorruptMessage
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp
            | ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            // An unknown codec, or data that cannot be decompressed.
            | ErrorCode::UnknownServerError
            | ErrorCode::UnsupportedCompressionType
            | ErrorCode::UnsupportedForMessageFormat
    )
}
