//! A member of a share group takes records, or waits for some.
//!
//! Owns: the order in which its partitions are looked at, and what wakes it. Never: an answer.
//! Invariant: what one partition waits for keeps no member from the records of another.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::MonoTime;
use ottla_replication::wait::{Waiting, Watch};
use ottla_share::partition::Want;

use super::Fetching;
use crate::coordinators::sharing::rules::GroupRules;
use crate::coordinators::sharing::sessions::SessionPartition;
use crate::coordinators::sharing::{Delivery, Fetched, Opening, Shared, Turn, Waits, Wish};

/// What is read of one partition at once; members want some hundred records.
const PARTITION_BYTES_MAX: u32 = 1024 * 1024;

/// For the second tiers of all partitions together: what was read before lies on a disk here, and takes no
/// longer.
const MOMENT: Duration = Duration::from_millis(20);

/// What one partition has for the member.
pub(super) type Found = (SessionPartition, Result<Option<Delivery>, ErrorCode>);

/// Whether it is worth an answer: records, or an error.
pub(super) fn is_something(found: &Found) -> bool {
    !matches!(found.1, Ok(None))
}

/// A partition that the member reads, or why it cannot.
type Place = (SessionPartition, Result<Opening, ErrorCode>);

/// What a look at all partitions gives.
#[derive(Default)]
struct Round {
    found: Vec<Found>,
    /// What is not loaded yet.
    opening: Vec<Opening>,
    /// Where the member waits.
    turns: Vec<Turn>,
    /// There is more to look at.
    goes_on: bool,
    /// When the member is answered without records, since its own are in the way.
    until: Option<MonoTime>,
}

impl Fetching {
    /// Takes what is free, and waits for it where the member has the time.
    pub(super) async fn fetch(&self, may_wait: bool) -> Vec<Found> {
        let services = &self.ctx.services;
        let open = |of: &SessionPartition| (*of, self.member.open(&self.ctx, *of));
        let places: Vec<_> = self.partitions.iter().map(open).collect();
        let (mut deadline, mut timer) = (self.deadline, services.clock.sleep_until(self.deadline));
        let mut stopping = services.stopping.clone();
        let mut expired = !may_wait;
        let mut turns = Vec::new();
        loop {
            let watch = Watch::for_bytes(self.bytes_min);
            let round = self.once(&places, &watch).await;
            if expired || round.found.iter().any(is_something) {
                return round.found;
            }
            if let Some(until) = round.until.filter(|until| *until < deadline) {
                (deadline, timer) = (until, services.clock.sleep_until(until));
            }
            // Not before the member has looked again: then whoever waits behind it is told of what is left.
            drop(std::mem::replace(&mut turns, round.turns));
            let mut opening: FuturesUnordered<Opening> = round.opening.into_iter().collect();
            expired = tokio::select! {
                biased;
                () = stopping.stopped() => true,
                () = Waiting(watch) => false,
                Some(_) = opening.next() => false,
                () = &mut timer => true,
                () = tokio::task::yield_now(), if round.goes_on => false,
            };
        }
    }

    /// Looks at every partition once.
    async fn once(&self, places: &[Place], watch: &Arc<Watch>) -> Round {
        let rules = self.ctx.services.sharing.rules(&self.member.group);
        let mut round = Round::default();
        let (mut records, mut bytes) = (self.want.records_max, self.bytes_max);
        let (now, longest) =
            (self.ctx.services.clock.now().mono, self.ctx.services.second_tier.fetch_wait_max());
        let waits = Waits { until: now.plus(MOMENT.min(longest)), aside_until: now.plus(longest) };
        for (partition, place) in places {
            if records <= 0 || bytes == 0 {
                break;
            }
            let opened = match place {
                Err(code) => Err(*code),
                Ok(opening) => match opening.peek() {
                    Some(opened) => opened.clone(),
                    // Its coordinator keeps nobody from the records of others.
                    None => {
                        round.opening.push(opening.clone());
                        continue;
                    }
                },
            };
            let wish = Wish {
                member: Arc::clone(&self.member.id),
                want: Want { records_max: records, ..self.want },
                bytes_max: bytes.min(PARTITION_BYTES_MAX),
                now: self.ctx.services.clock.now().mono,
                watch: Arc::clone(watch),
            };
            let fetched = match opened {
                Ok(shared) => {
                    self.take(&shared, (&wish, &rules, waits)).await.map(|of| (shared, of))
                }
                Err(code) => Err(code),
            };
            let fetched = fetched.map(|(shared, mut fetched)| {
                records -= fetched.records();
                bytes = bytes.saturating_sub(u32::try_from(fetched.bytes()).unwrap_or(u32::MAX));
                round.goes_on |= fetched.goes_on;
                round.turns.extend(fetched.turn.take());
                let until = fetched.patience.map(|patience| now.plus(patience));
                round.until = round.until.into_iter().chain(until).min();
                Delivery::of(&shared, &self.member.id, fetched)
            });
            round.found.push((*partition, fetched));
        }
        round
    }

    /// Takes what one partition has, or a place in its line.
    async fn take(
        &self,
        shared: &Arc<Shared>,
        (wish, rules, waits): (&Wish, &GroupRules, Waits),
    ) -> Result<Fetched, ErrorCode> {
        let sharing = &self.ctx.services.sharing;
        let fetched = sharing.acquire(shared, wish, rules, waits).await?;
        sharing.look_at(shared.deadline());
        sharing.write(shared);
        Ok(fetched)
    }
}
