//! What a request costs a client that has a quota.
//!
//! Owns: what it is charged with, and for how long its client pauses then. Never: the books (`quotas`), their
//! arithmetic (`ottla_security::quota`), or a connection's reading, which keeps the pause. Invariant: where
//! nobody has a quota nothing is counted.

use std::time::Duration;

use ottla_security::quota::QuotaKind;
use ottla_security::quota::ledger::Client;

use super::context::RequestContext;
use crate::quotas::{millis, span};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;

/// With the default quota windows, a ShareFetch response holds about one second of the client's quota.
const SHARE_FETCH_FRACTION: u32 = 10;

/// The size of the records in a response. It is charged to `consumer_byte_rate`, whichever API sends them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RecordBytes {
    /// They are sent in any case.
    Sent(usize),
    /// A throttled client gets none of them (`Answer::Weighed`).
    UnlessThrottled(usize),
}

/// Whether anything is counted: not where nobody has a quota, nor for brokers.
pub(crate) fn counts(ctx: &RequestContext) -> bool {
    ctx.broker.is_none() && !ctx.services.metadata.image().security().quotas().is_empty()
}

/// One request of a client that may have a quota.
#[derive(Debug)]
pub(crate) struct Meter {
    ctx: RequestContext,
    /// How long the handler took.
    busy: Duration,
    /// For how long its changes of partitions have it pause.
    changes_ms: i64,
}

impl Meter {
    /// `None` for whom nothing is counted.
    pub(crate) fn of(ctx: &RequestContext) -> Option<Self> {
        counts(ctx).then(|| Self { ctx: ctx.clone(), busy: Duration::ZERO, changes_ms: 0 })
    }

    /// Takes out of a list what changes more partitions than the client may, one after the other. One that
    /// does not understand such an answer is served, and pauses for longer (KIP-599).
    pub(crate) fn take_excess<T>(
        &mut self,
        all: &mut Vec<T>,
        understands: bool,
        changes: impl Fn(&T) -> usize,
    ) -> Vec<T> {
        let image = self.ctx.services.metadata.image();
        let mut ledger = self.ctx.services.quotas.by(image.security().quotas());
        let now = millis(self.ctx.now.mono);
        let (kept, excess) = std::mem::take(all).into_iter().partition(|one| {
            let wait = match changes(one) {
                0 => 0,
                count if understands => ledger.mutate(client(&self.ctx), count as f64, now),
                count => ledger.overdraw(client(&self.ctx), count as f64, now),
            };
            self.changes_ms = self.changes_ms.max(wait);
            wait == 0 || !understands
        });
        *all = kept;
        excess
    }

    /// The handler has returned; what it waits for takes no processor.
    pub(crate) fn handled(&mut self) {
        self.busy = self.ctx.services.clock.now().mono.since(self.ctx.now.mono);
    }

    /// Charges the client; its connection pauses for the milliseconds that it is told.
    pub(crate) fn charge(self, key: i16, records: RecordBytes) -> i32 {
        let (RecordBytes::Sent(answer_bytes) | RecordBytes::UnlessThrottled(answer_bytes)) =
            records;
        let reads = key == FETCH || answer_bytes > 0;
        let Self { ctx, busy, changes_ms } = self;
        let services = &ctx.services;
        let mono = services.clock.now().mono;
        let now = millis(mono);
        let client = client(&ctx);
        let image = services.metadata.image();
        let mut ledger = services.quotas.by(image.security().quotas());
        let bandwidth = match key {
            PRODUCE => ledger.charge(QuotaKind::Produce, client, ctx.frame_bytes as f64, now),
            _ if reads => {
                // One batch may be more than ten seconds' worth. Kafka never gives it out.
                let is_first = ledger.is_unused(QuotaKind::Fetch, client, now);
                let wait = ledger.charge(QuotaKind::Fetch, client, answer_bytes as f64, now);
                if is_first { 0 } else { wait }
            }
            _ => 0,
        };
        let percent = busy.as_secs_f64() * 100.0;
        let time = span(ledger.charge(QuotaKind::Request, client, percent, now));
        let pause = span(bandwidth.max(changes_ms)).max(time.min(services.quotas.window()));
        if reads && matches!(records, RecordBytes::UnlessThrottled(_)) && !pause.is_zero() {
            ledger.refund(QuotaKind::Fetch, client, answer_bytes as f64, now);
        }
        drop(ledger);
        if !pause.is_zero() {
            ctx.connection.visitor.pause_until(mono.plus(pause));
        }
        i32::try_from(pause.as_millis()).unwrap_or(i32::MAX)
    }
}

fn client(ctx: &RequestContext) -> Client<'_> {
    let user = &ctx.connection.visitor.session().principal().name;
    Client { user, id: ctx.client_id.as_deref().unwrap_or_default() }
}

/// The most that a fetch gives to a client with a quota: more would always be too much.
pub(crate) fn fetch_bytes_max(ctx: &RequestContext, asked: u32) -> u32 {
    let image = ctx.services.metadata.image();
    let quotas = image.security().quotas();
    if quotas.is_empty() {
        return asked;
    }
    let ledger = ctx.services.quotas.by(quotas);
    let most = ledger.most(QuotaKind::Fetch, client(ctx));
    most.map_or(asked, |most| asked.min(most as u32))
}

/// The size limit of a ShareFetch response. It is smaller than that of Fetch to keep pauses short: a paused
/// connection also holds back acknowledgements, while the locks of their records run out.
pub(crate) fn share_fetch_bytes_max(ctx: &RequestContext, asked: u32) -> u32 {
    asked.min((fetch_bytes_max(ctx, u32::MAX) / SHARE_FETCH_FRACTION).max(1))
}
