//! Holds AddPartitionsToTxn requests until the producer's previous transaction completes or they time out.
//!
//! It does not handle the requests. Each is returned exactly once, in arrival order per transactional id.
//!
//! Kafka returns CONCURRENT_TRANSACTIONS and the sender retries after a backoff, which takes most of the time
//! of a producer that commits often. Here the requests resume in the step that completes the previous
//! transaction, and share its fsync.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::model::MonoTime;

use super::request::AddPartitionsRequest;
use crate::shard::ReplyToken;

/// The limit per transactional id. A producer has one or a few requests in flight per broker.
const WAITING_MAX: usize = 256;

#[derive(Clone, Debug)]
struct DeferredAdd {
    token: ReplyToken,
    request: AddPartitionsRequest,
    deadline: MonoTime,
}

#[derive(Clone, Debug, Default)]
pub(super) struct DeferredAdds {
    by_id: BTreeMap<Arc<str>, Vec<DeferredAdd>>,
    /// No request times out before this time.
    earliest: Option<MonoTime>,
}

impl DeferredAdds {
    pub(super) fn has_capacity(&self, id: &str) -> bool {
        self.by_id.get(id).is_none_or(|waiting| waiting.len() < WAITING_MAX)
    }

    pub(super) fn add(&mut self, now: MonoTime, token: ReplyToken, request: AddPartitionsRequest) {
        let deadline = now.plus(request.max_wait);
        self.earliest = Some(self.earliest.map_or(deadline, |earliest| earliest.min(deadline)));
        let waiting = self.by_id.entry(Arc::clone(&request.transactional_id)).or_default();
        waiting.push(DeferredAdd { token, request, deadline });
    }

    /// Takes the requests that wait for this id's transaction.
    pub(super) fn take(
        &mut self,
        id: &str,
    ) -> impl Iterator<Item = (ReplyToken, AddPartitionsRequest)> + use<> {
        let waiting = self.by_id.remove(id).unwrap_or_default();
        if self.by_id.is_empty() {
            self.earliest = None;
        }
        waiting.into_iter().map(|entry| (entry.token, entry.request))
    }

    /// Takes the requests that have timed out.
    pub(super) fn take_expired(&mut self, now: MonoTime) -> Vec<ReplyToken> {
        let mut expired = Vec::new();
        if self.earliest.is_some_and(|earliest| earliest <= now) {
            self.by_id.retain(|_, waiting| {
                expired.extend(
                    waiting.extract_if(.., |entry| entry.deadline <= now).map(|entry| entry.token),
                );
                !waiting.is_empty()
            });
            self.earliest = self.by_id.values().flatten().map(|entry| entry.deadline).min();
        }
        expired
    }

    pub(super) const fn deadline(&self) -> Option<MonoTime> {
        self.earliest
    }

    /// The transactional ids with deferred requests.
    pub(super) fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_id.keys()
    }

    pub(super) fn into_tokens(self) -> impl Iterator<Item = ReplyToken> {
        self.by_id.into_values().flatten().map(|entry| entry.token)
    }
}
