//! ListTransactions (key 66), versions 0-2.
//!
//! Behaviour: the transactional ids that this broker coordinates (KIP-664), by state, producer id, how long
//! their transaction has run (v1, KIP-994) and a pattern that the whole id has to match (v2, KIP-1152).
//! Differences from Apache Kafka: none known.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::list_transactions_response::TransactionState;
use kafka_protocol::messages::{ListTransactionsRequest, ListTransactionsResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_coordinator::transaction::{
    Input, ListRequest, ListedTransaction, Reply as TransactionReply, TransactionError,
};
use ottla_protocol::error_code::{ErrorCode, KafkaError};
use ottla_protocol::model::ProducerId;
use ottla_regex::{Charset, Error, Regex, Syntax};

use super::handler::{ApiHandler, Reply, RequestContext};
use super::wire;

/// The size limit of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 1 << 20;

#[derive(Debug)]
pub(crate) struct ListTransactions;

impl ApiHandler for ListTransactions {
    type Request = ListTransactionsRequest;
    const NAME: &'static str = "ListTransactions";
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;

    fn handle(
        ctx: &RequestContext,
        request: ListTransactionsRequest,
    ) -> Reply<ListTransactionsResponse> {
        let pattern = match request.transactional_id_pattern.as_deref().map(compile_pattern) {
            None | Some(Ok(None)) => None,
            Some(Ok(Some(pattern))) => Some(pattern),
            Some(Err(_)) => {
                return Reply::message(error_response(ErrorCode::InvalidRegularExpression));
            }
        };
        let filters = ListRequest {
            states: request.state_filters.iter().map(wire::shared).collect(),
            producer_ids: request.producer_id_filters.iter().map(|id| ProducerId(id.0)).collect(),
            longer_than: u64::try_from(request.duration_filter).ok().map(Duration::from_millis),
        };
        let submitted = ctx
            .services
            .transactions
            .submit_to_all(ctx.now, |token| Input::List(token, filters.clone()));
        let replies = match submitted {
            Ok(replies) => replies,
            Err(error) => return Reply::message(error_response(error.code())),
        };
        let unknown = ottla_coordinator::transaction::unknown_states(&filters.states);
        Reply::staged(async move {
            let mut states = Vec::new();
            for pending in replies {
                match pending.wait::<TransactionError>().await {
                    Ok(TransactionReply::List(listed)) => {
                        let matching =
                            listed.into_iter().filter(|txn| matches(pattern.as_ref(), txn));
                        states.extend(matching.map(state));
                    }
                    // The shard is moving. The client queries its next coordinator too.
                    Ok(_) | Err(TransactionError::NotCoordinator) => {}
                    Err(error) => return error_response(error.code()),
                }
            }
            let unknown = unknown.iter().map(|name: &Arc<str>| wire::text(name)).collect();
            ListTransactionsResponse::default()
                .with_unknown_state_filters(unknown)
                .with_transaction_states(states)
        })
    }
}

/// Compiles a pattern that must match a whole id. The empty pattern matches all ids.
fn compile_pattern(text: &str) -> Result<Option<Regex>, Error> {
    if text.is_empty() {
        return Ok(None);
    }
    ottla_regex::compile(text, Syntax::Re2, Charset::Any, PATTERN_BYTES_MAX).map(Some)
}

fn matches(pattern: Option<&Regex>, listed: &ListedTransaction) -> bool {
    pattern.is_none_or(|pattern| pattern.is_match(&listed.transactional_id))
}

fn state(listed: ListedTransaction) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(wire::text(&listed.transactional_id).into())
        .with_producer_id(listed.producer_id.get().into())
        .with_transaction_state(StrBytes::from_static_str(listed.state.name()))
}

fn error_response(code: ErrorCode) -> ListTransactionsResponse {
    ListTransactionsResponse::default().with_error_code(code.code())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_must_match_the_whole_id() {
        let regex = |text: &str| compile_pattern(text).unwrap().unwrap();
        assert!(regex("a|ab").is_match("ab") && !regex("a|b").is_match("ab"));
        assert!(regex("job-.*").is_match("job-1") && !regex("ob-.").is_match("job-1"));
        assert!(
            regex(r"\Qjob.1\E|\pL+").is_match("job.1") && !regex(r"\Qjob.1\E").is_match("job-1")
        );
        assert!(compile_pattern("").unwrap().is_none());
        for bad in ["(", "a)(b", "[", "*"] {
            assert!(compile_pattern(bad).is_err(), "{bad}");
        }
    }
}
