//! Repeats remote reads that failed or timed out, and reports those that keep failing.
//!
//! A consumer may give up after one error, and its reads of other offsets prove nothing. So the broker
//! retries by itself, and only that retry sets or clears the failure.
//! Invariant: a partition has one read here.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use ottla_protocol::model::{MonoTime, Timestamp, TopicPartition};
use ottla_replication::partition::{Partition, ReadPlan, TimeSearches};
use ottla_storage::MinOneBatch;
use ottla_tiering::{RemoteReadError, RemoteReader};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::platform::clock::Clock;
use crate::platform::failures::{Subject, TaskReporter};
use crate::platform::stop::StopSignal;

/// A consumer that only met a cold cache has got its records by then.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Longer than the reader's own retries, so that their error is the cause.
const RETRY_TIMEOUT: Duration = Duration::from_secs(60);
const CONCURRENCY: usize = 16;

/// What a client asked for.
#[derive(Clone, Copy, Debug)]
pub(super) enum Request {
    Fetch(ReadPlan),
    Lookup(Timestamp),
}

#[derive(Clone, Debug)]
struct FailedRead {
    partition: Weak<Partition>,
    request: Request,
    was_leader: bool,
    due: MonoTime,
}

/// The reads to repeat.
#[derive(Debug, Default)]
pub(crate) struct FailedReads {
    has_any: AtomicBool,
    reads: Mutex<BTreeMap<TopicPartition, FailedRead>>,
    added: Notify,
}

impl FailedReads {
    pub(super) fn add(&self, partition: &Arc<Partition>, request: Request, now: MonoTime) {
        self.change(|reads| {
            reads.entry(partition.name().clone()).or_insert_with(|| FailedRead {
                partition: Arc::downgrade(partition),
                request,
                was_leader: partition.is_leader(),
                due: now.plus(RETRY_INTERVAL),
            });
        });
        self.added.notify_one();
    }

    /// A consumer has got the records, so they need not be downloaded again.
    pub(super) fn on_fetched(&self, name: &TopicPartition, plan: &ReadPlan) {
        let is_same = |read: &FailedRead| {
            matches!(read.request, Request::Fetch(failed)
                if (failed.from, failed.isolation) == (plan.from, plan.isolation))
        };
        if self.has_any.load(Ordering::Relaxed) {
            self.change(|reads| {
                if reads.get(name).is_some_and(is_same) {
                    reads.remove(name);
                }
            });
        }
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<TopicPartition, FailedRead>)) {
        let mut reads = self.reads.lock();
        change(&mut reads);
        self.has_any.store(!reads.is_empty(), Ordering::Relaxed);
    }

    /// Retries until the broker stops.
    pub(super) async fn run(
        &self,
        (reader, clock, searches): (&RemoteReader, &Clock, &TimeSearches),
        failures: &TaskReporter,
        mut stopping: StopSignal,
    ) {
        let retry_all = async {
            loop {
                let mut reads = Vec::from_iter(self.reads.lock().clone());
                reads.sort_by_key(|(_, read)| read.due);
                failures.retain(|subject| match subject {
                    Subject::Partition(name) => self.reads.lock().contains_key(name),
                    _ => false,
                });
                let now = clock.now().mono;
                match reads.first().map(|(_, read)| read.due) {
                    None => self.added.notified().await,
                    Some(due) if due > now => clock.sleep_until(due).await,
                    Some(_) => {
                        let due = reads.iter().filter(|(_, read)| read.due <= now);
                        let retry = |read| self.retry((reader, clock, searches), failures, read);
                        let retries: Vec<_> = due.take(CONCURRENCY).map(retry).collect();
                        join_all(retries).await;
                    }
                }
            }
        };
        tokio::select! {
            biased;
            () = stopping.stopped() => {}
            () = retry_all => {}
        }
    }

    async fn retry(
        &self,
        (reader, clock, searches): (&RemoteReader, &Clock, &TimeSearches),
        failures: &TaskReporter,
        (name, read): &(TopicPartition, FailedRead),
    ) {
        let result = read.repeat(reader, searches, clock.now().mono.plus(RETRY_TIMEOUT)).await;
        failures.record(&Subject::partition(name), &result);
        let due = clock.now().mono.plus(RETRY_INTERVAL);
        self.change(|reads| match result {
            Ok(()) => drop(reads.remove(name)),
            Err(_) => drop(reads.insert(name.clone(), FailedRead { due, ..read.clone() })),
        });
    }
}

impl FailedRead {
    /// Also succeeds if this broker no longer has to serve the records.
    async fn repeat(
        &self,
        reader: &RemoteReader,
        searches: &TimeSearches,
        deadline: MonoTime,
    ) -> Result<(), String> {
        let is_served = |partition: &Arc<Partition>| {
            partition.health().may_read() && (partition.is_leader() || !self.was_leader)
        };
        let Some(partition) = self.partition.upgrade().filter(is_served) else { return Ok(()) };
        let (place, error) = match self.request {
            Request::Fetch(plan) => {
                let plan = ReadPlan { bytes_max: 1, min_one: MinOneBatch::Yes, ..plan };
                let error = match Box::pin(reader.read(&partition, plan, deadline)).await {
                    Ok(found) => found.is_timed_out.then_some(RemoteReadError::Timeout),
                    Err(error) => Some(error),
                };
                (format!("offset {}", plan.from), error)
            }
            Request::Lookup(time) => {
                let found =
                    Box::pin(reader.offset_for_time(&partition, time, deadline, searches)).await;
                (format!("timestamp {time}"), found.err())
            }
        };
        match error.filter(RemoteReadError::is_failure) {
            Some(error) if is_served(&partition) => Err(format!("{place}: {error}")),
            _ => Ok(()),
        }
    }
}
