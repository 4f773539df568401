//! Transactions that want to begin while their producer's last one still ends.
//!
//! Owns: the requests that wait for that end, and until when. Never: decides one. Invariant: each leaves
//! once, and those of one id in the order in which they came.
//!
//! Kafka answers CONCURRENT_TRANSACTIONS and has them asked again after a pause, which is most of the time of
//! a producer that commits often. Here they go on in the step that completes the last one, and share its
//! sync.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_protocol::model::MonoTime;

use super::request::AddPartitionsRequest;
use crate::shard::ReplyToken;

/// Of one transactional id; a producer has one under way to each broker, or a few.
const WAITING_MAX: usize = 256;

#[derive(Clone, Debug)]
struct Successor {
    token: ReplyToken,
    request: AddPartitionsRequest,
    until: MonoTime,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Successors {
    by_id: BTreeMap<Arc<str>, Vec<Successor>>,
    /// Nobody's patience ends before.
    earliest: Option<MonoTime>,
}

impl Successors {
    pub(super) fn has_room(&self, id: &str) -> bool {
        self.by_id.get(id).is_none_or(|waiting| waiting.len() < WAITING_MAX)
    }

    pub(super) fn add(&mut self, now: MonoTime, token: ReplyToken, request: AddPartitionsRequest) {
        let until = now.plus(request.patience);
        self.earliest = Some(self.earliest.map_or(until, |earliest| earliest.min(until)));
        let waiting = self.by_id.entry(Arc::clone(&request.transactional_id)).or_default();
        waiting.push(Successor { token, request, until });
    }

    /// Those that waited for the end of this id's transaction.
    pub(super) fn take(
        &mut self,
        id: &str,
    ) -> impl Iterator<Item = (ReplyToken, AddPartitionsRequest)> + use<> {
        let waiting = self.by_id.remove(id).unwrap_or_default();
        if self.by_id.is_empty() {
            self.earliest = None;
        }
        waiting.into_iter().map(|of| (of.token, of.request))
    }

    /// Those whose patience is over.
    pub(super) fn take_late(&mut self, now: MonoTime) -> Vec<ReplyToken> {
        let mut late = Vec::new();
        if self.earliest.is_some_and(|earliest| earliest <= now) {
            self.by_id.retain(|_, waiting| {
                late.extend(waiting.extract_if(.., |of| of.until <= now).map(|of| of.token));
                !waiting.is_empty()
            });
            self.earliest = self.by_id.values().flatten().map(|of| of.until).min();
        }
        late
    }

    pub(super) const fn deadline(&self) -> Option<MonoTime> {
        self.earliest
    }

    /// The ids for whose end somebody waits.
    pub(super) fn ids(&self) -> impl Iterator<Item = &Arc<str>> {
        self.by_id.keys()
    }

    pub(super) fn into_tokens(self) -> impl Iterator<Item = ReplyToken> {
        self.by_id.into_values().flatten().map(|of| of.token)
    }
}
