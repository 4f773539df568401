//! Supplies the verdict for the `/may-stop` probe, and the cached report for the metrics.
//!
//! Invariant: HTTP callers are not authenticated, so the work is limited however often they ask.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ottla_balancer::admin::{AnyRequest, Request, Response};
use ottla_balancer::{Report, StopVerdict};

use crate::Balancer;
use crate::admin::VisibleTopics;

/// The shortest time between two observations for the probe.
const PROBE_SPACING: Duration = Duration::from_millis(500);
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// After this, a scrape uses the previous report.
const REFRESH_WAIT: Duration = Duration::from_millis(500);

impl Balancer {
    /// Whether this broker may stop, without topic names. Concurrent callers share an observation, but only
    /// one that began after they asked: another broker may have stopped just before.
    pub async fn may_stop(self: &Arc<Self>) -> StopVerdict {
        let (clock, broker) = (&self.parts.clock, self.parts.me.0);
        let asked = clock.now().mono;
        let mut last = self.verdict.lock().await;
        if let Some((began, verdict)) = &*last {
            if *began > asked {
                return verdict.clone();
            }
            tokio::time::sleep(PROBE_SPACING.saturating_sub(clock.now().mono.since(*began))).await;
        }
        let began = clock.now().mono;
        let refusal = |reason: String| StopVerdict {
            broker,
            reasons: vec![reason],
            ..StopVerdict::default()
        };
        // Stored first, so that the spacing also holds if this caller disconnects.
        *last = Some((began, refusal("the check was interrupted; try again".to_owned())));
        let hidden = VisibleTopics::Only(BTreeSet::new());
        let request = AnyRequest::Balancer(Request::MayStop { broker });
        let verdict = match Arc::clone(self).handle(request, hidden).await {
            Response::MayStop(verdict) => verdict,
            Response::Refused { message, .. } => refusal(message),
            _ => refusal("the controller's response cannot be read".to_owned()),
        };
        *last = Some((began, verdict.clone()));
        verdict
    }

    /// The report of the last [`Self::refresh_report`], on the active controller or a standalone broker.
    #[must_use]
    pub fn latest_report(&self) -> Option<Arc<Report>> {
        let report = self.report.lock().clone();
        report.filter(|_| self.is_controller())
    }

    /// Renews [`Self::latest_report`] unless it is recent, and waits briefly for that.
    pub async fn refresh_report(self: &Arc<Self>) {
        let Ok(mut refreshed) = Arc::clone(&self.refreshed).try_lock_owned() else { return };
        let now = self.parts.clock.now().mono;
        let age_max = self.parts.config.get().broker.balance.interval.min(REPORT_AGE_MAX);
        if !self.is_controller() || refreshed.is_some_and(|at| now.since(at) < age_max) {
            return;
        }
        let balancer = Arc::clone(self);
        let refresh = tokio::spawn(async move {
            let response =
                balancer.execute(AnyRequest::Balancer(Request::Report), VisibleTopics::All).await;
            if let Response::Report(report) = response {
                *balancer.report.lock() = Some(Arc::new(report));
            }
            *refreshed = Some(now);
        });
        let _goes_on = tokio::time::timeout(REFRESH_WAIT, refresh).await;
    }
}
