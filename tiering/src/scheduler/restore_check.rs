//! Compares all tiered replicas with the store at startup, and decides which take writes if that fails.
//!
//! After an ordinary restart they all do. On a disk that may have been restored they wait for the store.
//! Invariant: [`LastUse`] is not renewed while a replica waits or is behind, so a restart changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt as _};
use futures_util::stream::{self, StreamExt as _};
use ottla_platform::failures::{RoundFailures, Subject, Task};
use ottla_platform::stop::StopSignal;
use ottla_protocol::model::{MonoTime, Uuid};
use ottla_replication::partition::Partition;
use ottla_replication::peer::{Peers, WitnessUse};
use ottla_replication::raft::GroupId;
use ottla_replication::replicas::Replicas;

use super::{Tiering, VERIFICATIONS_MAX};
use crate::last_use::LastUse;

/// How long startup waits without any response from the store, and how long later attempts do.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const RENEW_INTERVAL: Duration = Duration::from_secs(60);

/// Keeps restored disks from reusing the offsets of uploaded records.
pub struct RestoreCheck {
    tiering: Arc<Tiering>,
    replicas: Arc<Replicas>,
    /// `None` on a standalone broker.
    peers: Option<Arc<Peers>>,
    /// The replicas that are not compared yet, each with the last use of its disk if that may be restored.
    pending: Vec<(Arc<Partition>, Option<Arc<LastUse>>)>,
    /// When the disks may next be marked as behind the store.
    mark_at: MonoTime,
}

impl std::fmt::Debug for RestoreCheck {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RestoreCheck").finish_non_exhaustive()
    }
}

impl RestoreCheck {
    /// Makes the first attempt, and then ends [`Replicas::startup_check`].
    pub fn start(
        tiering: Arc<Tiering>,
        replicas: Arc<Replicas>,
        peers: Option<Arc<Peers>>,
    ) -> BoxFuture<'static, Self> {
        let mut check =
            Self { tiering, replicas, peers, pending: Vec::new(), mark_at: MonoTime::default() };
        Box::pin(async move {
            let restored = check.restored_directories();
            for partition in check.tiered_replicas() {
                let directory = check.replicas.directory_of(partition.name());
                let last = directory.and_then(|id| restored.get(&id)).cloned();
                if last.is_some() {
                    partition.set_awaits_store(true);
                }
                check.pending.push((partition, last));
            }
            let failed = check.attempt(STARTUP_TIMEOUT, false).await;
            check.replicas.startup_check().end();
            if failed > 0 {
                tracing::warn!(
                    replicas = failed,
                    refusing_writes = check.pending.len(),
                    "serving tiered replicas that could not be compared with the object store yet"
                );
            }
            check
        })
    }

    /// Retries the replicas that wait, and records the use of the disks, until the broker stops.
    pub fn run(mut self, mut stopping: StopSignal) -> BoxFuture<'static, ()> {
        let work = async move {
            let clock = Arc::clone(&self.tiering.context.clock);
            while !self.pending.is_empty() {
                clock.sleep_until(clock.now().mono.plus(RETRY_INTERVAL)).await;
                self.attempt(RETRY_TIMEOUT, !self.tiering.is_suspended()).await;
            }
            while !self.replicas.is_volatile() {
                let pause = self.record_use().await;
                clock.sleep_until(clock.now().mono.plus(pause)).await;
            }
        };
        Box::pin(async move {
            tokio::select! {
                biased;
                () = stopping.stopped() => {}
                () = work => {}
            }
        })
    }

    fn restored_directories(&self) -> BTreeMap<Uuid, Arc<LastUse>> {
        let restored = |id| {
            let last = match self.replicas.responsive_log_dir(id) {
                Some(dir) => LastUse::if_restored(
                    &**dir.file_system(),
                    dir.path(),
                    self.tiering.context.wall(),
                )?,
                None => LastUse::default(),
            };
            Some((id, Arc::new(last)))
        };
        self.replicas.directory_ids().into_iter().filter_map(restored).collect()
    }

    fn tiered_replicas(&self) -> Vec<Arc<Partition>> {
        let topics = self.tiering.topics.all();
        let tiered = topics.iter().filter(|topic| topic.config.tier.is_some());
        tiered.flat_map(|topic| topic.partitions().map(|(_, one)| Arc::clone(one))).collect()
    }

    /// Compares the pending replicas, and keeps those that must still wait. Returns how many failed.
    async fn attempt(&mut self, timeout: Duration, is_own_store: bool) -> usize {
        let (compared, cause) = self.compare(timeout, is_own_store).await;
        let (failed, mut released) = (self.pending.len() - compared.len(), Vec::new());
        for (at, (partition, last)) in std::mem::take(&mut self.pending).into_iter().enumerate() {
            match last {
                Some(last) if !compared.contains(&at) && self.must_wait(&partition, &last) => {
                    self.pending.push((partition, Some(last)))
                }
                Some(_) => released.push(partition),
                None => {}
            }
        }
        let context = &self.tiering.context;
        let release = move || released.iter().for_each(|one| one.set_awaits_store(false));
        let _cannot_panic = context.host.run_blocking(release).await;
        let cause = format!("its disk may have been restored from a copy, and {cause}");
        let waiting =
            self.pending.iter().map(|(one, _)| (Subject::partition(one.name()), cause.clone()));
        context.failures.of(Task::RestoreCheck).record_round(waiting.collect());
        failed
    }

    /// Returns the positions of the replicas that were compared, and why the others were not.
    async fn compare(&self, timeout: Duration, is_own_store: bool) -> (BTreeSet<usize>, String) {
        let mut checks = stream::iter(0..self.pending.len())
            .map(|at| {
                let (partition, last) = &self.pending[at];
                let check = self.tiering.check_replica(partition, last.is_some() && !is_own_store);
                check.map(move |result| (at, result)).boxed()
            })
            .buffer_unordered(VERIFICATIONS_MAX);
        let (mut compared, mut cause) =
            (BTreeSet::new(), "the object store does not respond".to_owned());
        while let Ok(Some((at, result))) = tokio::time::timeout(timeout, checks.next()).await {
            let Err(error) = result else {
                compared.insert(at);
                continue;
            };
            cause = format!("the comparison fails: {error}");
            if error.is_store_outage() {
                break;
            }
        }
        (compared, cause)
    }

    fn must_wait(&self, partition: &Partition, last: &LastUse) -> bool {
        let id = GroupId { topic: partition.topic_id(), partition: partition.name().partition };
        let is_tiered = self.tiering.topics.by_id(id.topic).is_some_and(|topic| {
            topic.config.tier.is_some()
                && topic
                    .partition(id.partition.get())
                    .is_ok_and(|one| std::ptr::eq(&*one, partition))
        });
        // Raft compares the replica with one that has been running ever since.
        let has_current_peer = self.peers.as_ref().is_some_and(|peers| {
            // With a witness, that one may be stale itself.
            let group =
                peers.groups().get(&id).filter(|group| group.witness() == WitnessUse::Absent);
            let voters = group.map(|group| group.voters()).unwrap_or_default();
            peers
                .incarnations()
                .iter()
                .any(|peer| voters.contains(&peer.0) && last.peers.contains(peer))
        });
        is_tiered
            // It may have caught up with a leader that takes writes.
            && partition.awaits_store() != Some(false)
            && !has_current_peer
            && self.tiering.context.config.get().broker.remote.checks_restores
    }

    /// Returns when to call it again.
    async fn record_use(&mut self) -> Duration {
        let (context, tiered) = (Arc::clone(&self.tiering.context), self.tiered_replicas());
        let newer: Vec<_> = tiered.iter().filter_map(|one| one.newer_list()).collect();
        let now = context.clock.now();
        let last = if newer.is_empty() {
            let peers = self.peers.as_ref().map(|peers| peers.incarnations()).unwrap_or_default();
            LastUse { at_ms: now.wall.0, peers }
        } else if now.mono >= self.mark_at && newer.iter().any(|list| list.missing_up_to.is_some())
        {
            self.mark_at = now.mono.plus(RENEW_INTERVAL);
            LastUse::default()
        } else {
            return RETRY_INTERVAL;
        };
        let replicas = Arc::clone(&self.replicas);
        let failed = context.host.run_blocking(move || write_all(&replicas, &last)).await;
        let failed = failed.unwrap_or_else(|error| vec![(Subject::Broker, error.to_string())]);
        context.failures.of(Task::LastUse).record_round(failed);
        if newer.is_empty() { RENEW_INTERVAL } else { RETRY_INTERVAL }
    }
}

fn write_all(replicas: &Replicas, last: &LastUse) -> RoundFailures {
    let write = |id| {
        let dir = replicas.responsive_log_dir(id)?;
        let error = last.write(&**dir.file_system(), dir.path()).err()?;
        Some((Subject::Other(dir.path().display().to_string()), error.to_string()))
    };
    replicas.directory_ids().into_iter().filter_map(write).collect()
}
