//! Charges a request to its client's quotas and computes the throttle time.
//!
//! Usage is stored in `quotas`, the rate arithmetic is in `ottla_security::quota`, and the connection
//! enforces the throttle by not reading.
//! Invariant: nothing is counted while no quota is configured.

use std::time::Duration;

use ottla_security::quota::QuotaKind;
use ottla_security::quota::tracker::Client;

use super::context::RequestContext;
use crate::quotas::{millis, throttle_duration};

const PRODUCE: i16 = 0;
const FETCH: i16 = 1;

/// With the default quota windows, a ShareFetch response holds about one second of the client's quota.
const SHARE_FETCH_FRACTION: u32 = 10;

/// The size of the records in a response. It is charged to `consumer_byte_rate`, whichever API sends them.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RecordBytes {
    /// They are sent in any case.
    Sent(usize),
    /// A throttled client gets none of them (`Answer::Throttleable`).
    UnlessThrottled(usize),
}

/// Whether the request is counted: some quota is configured, and the sender is not a broker.
pub(crate) fn is_enabled(ctx: &RequestContext) -> bool {
    ctx.from_broker.is_none() && !ctx.services.metadata.image().security().quotas().is_empty()
}

/// The quota accounting of one request.
#[derive(Debug)]
pub(crate) struct QuotaAccounting {
    ctx: RequestContext,
    /// How long the handler took.
    handler_time: Duration,
    /// The throttle time caused by the request's partition mutations.
    mutation_throttle_ms: i64,
    /// The throttle time caused by the request's records.
    produce_throttle_ms: i64,
}

impl QuotaAccounting {
    /// `None` if the request is not counted.
    pub(crate) fn for_request(ctx: &RequestContext) -> Option<Self> {
        is_enabled(ctx).then(|| Self {
            ctx: ctx.clone(),
            handler_time: Duration::ZERO,
            mutation_throttle_ms: 0,
            produce_throttle_ms: 0,
        })
    }

    /// Charges the items in order, and removes and returns those over the controller mutation quota. A client
    /// that does not understand the quota error keeps all items and is throttled for longer (KIP-599).
    pub(crate) fn take_excess<T>(
        &mut self,
        items: &mut Vec<T>,
        is_strict: bool,
        changes: impl Fn(&T) -> usize,
    ) -> Vec<T> {
        let image = self.ctx.services.metadata.image();
        let mut ledger = self.ctx.services.quotas.lock(image.security().quotas());
        let now = millis(self.ctx.now.mono);
        let (kept, excess) = std::mem::take(items).into_iter().partition(|item| {
            let wait = match changes(item) {
                0 => 0,
                count if is_strict => {
                    ledger.try_charge_mutations(client(&self.ctx), count as f64, now)
                }
                count => ledger.force_charge_mutations(client(&self.ctx), count as f64, now),
            };
            self.mutation_throttle_ms = self.mutation_throttle_ms.max(wait);
            wait == 0 || !is_strict
        });
        *items = kept;
        excess
    }

    /// Records that the handler has returned. Later waits use no CPU time.
    pub(crate) fn stop_timer(&mut self) {
        self.handler_time = self.ctx.services.clock.now().mono.since(self.ctx.now.mono);
    }

    /// Charges a Produce request before its commit. By the time of its response, the connection would have
    /// read and appended every request that the client has pipelined.
    pub(crate) fn charge_received(&mut self, key: i16) {
        if key != PRODUCE {
            return;
        }
        let ctx = &self.ctx;
        let (image, now) = (ctx.services.metadata.image(), ctx.services.clock.now().mono);
        let mut ledger = ctx.services.quotas.lock(image.security().quotas());
        let wait =
            ledger.charge(QuotaKind::Produce, client(ctx), ctx.frame_bytes as f64, millis(now));
        if wait > 0 {
            ctx.connection.client.throttle_until(now.plus(throttle_duration(wait)));
        }
        self.produce_throttle_ms = wait;
    }

    /// Charges the client and throttles its connection. Returns the throttle time in milliseconds.
    pub(crate) fn charge(self, key: i16, records: RecordBytes) -> i32 {
        let (RecordBytes::Sent(response_bytes) | RecordBytes::UnlessThrottled(response_bytes)) =
            records;
        let reads = key == FETCH || response_bytes > 0;
        let Self { ctx, handler_time, mutation_throttle_ms, produce_throttle_ms } = self;
        let services = &ctx.services;
        let mono = services.clock.now().mono;
        let now = millis(mono);
        let client = client(&ctx);
        let image = services.metadata.image();
        let mut ledger = services.quotas.lock(image.security().quotas());
        let bandwidth = match key {
            PRODUCE => produce_throttle_ms,
            _ if reads => {
                // One batch may exceed ten seconds of quota. Kafka never returns such a batch.
                let is_first = ledger.is_unused(QuotaKind::Fetch, client, now);
                let wait = ledger.charge(QuotaKind::Fetch, client, response_bytes as f64, now);
                if is_first { 0 } else { wait }
            }
            _ => 0,
        };
        let percent = handler_time.as_secs_f64() * 100.0;
        let time = throttle_duration(ledger.charge(QuotaKind::Request, client, percent, now));
        let throttle = throttle_duration(bandwidth.max(mutation_throttle_ms))
            .max(time.min(services.quotas.window()));
        if reads && matches!(records, RecordBytes::UnlessThrottled(_)) && !throttle.is_zero() {
            ledger.refund(QuotaKind::Fetch, client, response_bytes as f64, now);
        }
        drop(ledger);
        if !throttle.is_zero() {
            ctx.connection.client.throttle_until(mono.plus(throttle));
            let cause = if throttle == throttle_duration(bandwidth) {
                if key == PRODUCE { QuotaKind::Produce } else { QuotaKind::Fetch }
            } else if throttle == throttle_duration(mutation_throttle_ms) {
                QuotaKind::ControllerMutation
            } else {
                QuotaKind::Request
            };
            services.quotas.count_throttle(cause, throttle);
        }
        i32::try_from(throttle.as_millis()).unwrap_or(i32::MAX)
    }
}

fn client(ctx: &RequestContext) -> Client<'_> {
    let user = ctx.connection.client.session().user_name();
    Client { user, id: ctx.client_id.as_deref().unwrap_or_default() }
}

/// The size limit of a Fetch response under the client's quota. A larger response would always be throttled.
pub(crate) fn fetch_bytes_max(ctx: &RequestContext, requested: u32) -> u32 {
    let image = ctx.services.metadata.image();
    let quotas = image.security().quotas();
    if quotas.is_empty() {
        return requested;
    }
    let ledger = ctx.services.quotas.lock(quotas);
    let max = ledger.max_in_window(QuotaKind::Fetch, client(ctx));
    max.map_or(requested, |max| requested.min(max as u32))
}

/// The size limit of a ShareFetch response. It is smaller than that of Fetch to keep pauses short: a paused
/// connection also holds back acknowledgements, while the locks of their records run out.
pub(crate) fn share_fetch_bytes_max(ctx: &RequestContext, requested: u32) -> u32 {
    requested.min((fetch_bytes_max(ctx, u32::MAX) / SHARE_FETCH_FRACTION).max(1))
}
