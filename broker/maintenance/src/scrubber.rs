//! Reads every local replica from its disk, so that damage is found while other replicas are still intact.
//!
//! The scrubber only finds damage. The segment records it, and the repair task takes over.

use std::sync::Arc;
use std::time::Duration;

use ottla_platform::background::{BackgroundThread, ThreadPriority};
use ottla_platform::failures::{Subject, TaskReporter};
use ottla_platform::host::Host;
use ottla_protocol::model::Offset;
use ottla_replication::partition::Partition;
use ottla_replication::replicas::{Replicas, ScrubPass};
use ottla_storage::Inspection;
use tokio::time::{Instant, sleep, timeout};

use crate::Maintenance;

const STEP_BYTES: u64 = 1 << 20;
/// The throttle counts at least this much for a segment, for its seeks.
const SEGMENT_BYTES_MIN: u64 = 64 << 10;
const SAVE_INTERVAL: Duration = Duration::from_secs(10);
/// How soon a changed interval takes effect.
const CONFIG_INTERVAL: Duration = Duration::from_secs(60);

struct Scrubber {
    context: Arc<Maintenance>,
    thread: BackgroundThread,
    saved: Instant,
    failures: TaskReporter,
}

/// Runs until the broker stops.
pub(crate) async fn run(context: Arc<Maintenance>, failures: TaskReporter) {
    let mut stopping = context.stopping.clone();
    let mut scrubber = Scrubber {
        context,
        thread: BackgroundThread::new(ThreadPriority::Low),
        saved: Instant::now(),
        failures,
    };
    tokio::select! {
        biased;
        () = stopping.stopped() => {}
        () = Box::pin(scrubber.run()) => {}
    }
}

impl Scrubber {
    async fn run(&mut self) {
        let (context, started) = (Arc::clone(&self.context), Instant::now());
        let scrub = context.replicas.scrub();
        context.replicas.load_scrub_state();
        loop {
            self.failures.retain(|subject| match subject {
                Subject::Partition(name) => {
                    context.replicas.partition(name).is_some_and(|one| one.health().may_read())
                }
                _ => true,
            });
            if self.failures.failure(&Subject::Broker).is_some() {
                self.save().await;
            }
            let interval = context.config.get().broker.log.scrub_interval;
            let wait = scrub.state.lock().time_to_next(
                interval,
                started.elapsed(),
                context.clock.now().wall,
            );
            if wait.is_zero() {
                self.run_pass().await;
            } else {
                let _elapsed = timeout(wait.min(CONFIG_INTERVAL), scrub.requested.notified()).await;
            }
        }
    }

    /// Returns `None` if an operator's request has replaced the pass.
    async fn run_pass(&mut self) -> Option<()> {
        let replicas = Arc::clone(&self.context.replicas);
        let mut pass = replicas.scrub().state.lock().pass.get_or_insert_default().clone();
        self.save().await;
        for name in
            replicas.all().into_iter().map(|partition| partition.name().clone()).collect::<Vec<_>>()
        {
            let mut offset = match &pass.position {
                Some((at, _)) if name < *at => continue,
                Some((at, offset)) if name == *at => *offset,
                _ => Offset::ZERO,
            };
            let Some(partition) = replicas.partition(&name) else { continue };
            // Later records are for the next pass, or a busy partition would never end.
            let end = partition.log_end();
            self.failures.clear(&Subject::partition(&name));
            while offset < end
                && let Some(next) = self.verify_or_report(&partition, offset, &mut pass).await
            {
                offset = next.max(offset.next());
                pass.position = Some((name.clone(), offset));
                self.publish(&pass)?;
                if self.saved.elapsed() >= SAVE_INTERVAL {
                    self.save().await;
                }
            }
            self.publish(&pass)?;
        }
        self.on_disk(Replicas::rewrite_journals).await;
        {
            let mut state = replicas.scrub().state.lock();
            state.pass.take_if(|current| *current == pass)?;
            state.completed = Some(self.context.clock.now().wall);
        }
        self.save().await;
        Some(())
    }

    fn publish(&self, pass: &ScrubPass) -> Option<()> {
        let mut state = self.context.replicas.scrub().state.lock();
        let current =
            state.pass.as_mut().filter(|current| current.is_requested == pass.is_requested)?;
        current.clone_from(pass);
        Some(())
    }

    async fn save(&mut self) {
        if let Some(saved) = self.on_disk(Replicas::save_scrub_state).await {
            self.failures.record(&Subject::Broker, &saved);
        }
        self.saved = Instant::now();
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Replicas) -> T + Send + 'static,
    ) -> Option<T> {
        let replicas = Arc::clone(&self.context.replicas);
        self.context.host.run_blocking(move || work(&replicas)).await.ok()
    }

    /// Returns where the next segment begins. The next pass is days away, so an error is retried at once.
    async fn verify_or_report(
        &self,
        partition: &Arc<Partition>,
        offset: Offset,
        pass: &mut ScrubPass,
    ) -> Option<Offset> {
        let mut verified = self.verify_segment(partition, offset, pass).await?;
        if verified.is_err() {
            verified = self.verify_segment(partition, offset, pass).await?;
        }
        // Health has its own report of a replica that is out of service or damaged.
        let is_reported = || partition.known_damage().is_none_or(|damage| !damage.is_empty());
        if let Err(cause) = &verified
            && partition.health().may_write()
            && !is_reported()
        {
            self.failures.fail(&Subject::partition(partition.name()), cause);
        }
        verified.ok()
    }

    /// `None` if the pass has been replaced, or the broker stops.
    async fn verify_segment(
        &self,
        partition: &Arc<Partition>,
        offset: Offset,
        pass: &mut ScrubPass,
    ) -> Option<Result<Offset, String>> {
        let (first, last) = (Arc::clone(partition), Arc::clone(partition));
        let begin =
            move |_: &Replicas| first.begin_inspection(offset).inspect(Inspection::drop_page_cache);
        let mut inspection = match self.on_disk(begin).await? {
            Ok(inspection) => inspection,
            Err(error) => return Some(Err(error.to_string())),
        };
        self.throttle(SEGMENT_BYTES_MIN, Instant::now()).await;
        while !inspection.is_done() {
            let (began, read) = (Instant::now(), Arc::clone(partition));
            let step = move || {
                (read.read_in_background(STEP_BYTES, || inspection.advance(STEP_BYTES)), inspection)
            };
            let (bytes, rest) = match self.context.host {
                Host::System => self.thread.execute(step).await?,
                Host::Simulated(_) => self.context.host.run_blocking(step).await.ok()?,
            };
            let bytes = match bytes.inspect_err(|error| partition.report_log_error(error)) {
                Ok(bytes) => bytes,
                Err(error) => return Some(Err(error.to_string())),
            };
            inspection = rest;
            pass.verified_bytes += bytes;
            self.publish(pass)?;
            self.throttle(bytes, began).await;
        }
        let end = inspection.end();
        let finish = move |_: &Replicas| {
            inspection.drop_page_cache();
            // The replica's health or the repair task reports the result.
            drop(last.finish_inspection(inspection));
        };
        self.on_disk(finish).await.map(|()| Ok(end))
    }

    async fn throttle(&self, bytes: u64, began: Instant) {
        let rate = self.context.config.get().broker.log.scrub_bytes_per_second;
        sleep(Duration::from_secs_f64(bytes as f64 / rate as f64).saturating_sub(began.elapsed()))
            .await;
    }
}
