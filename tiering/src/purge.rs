//! Purges the objects of deleted topics: finds them by topic id, and deletes them until none is left.
//!
//! Objects of other or unknown topics are never deleted, because another cluster may share the bucket.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::{BoxFuture, join_all};
use ottla_object_store::ObjectStore;
use ottla_platform::failures::{Subject, Task};
use ottla_platform::stop::StopSignal;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::{MonoTime, PartitionId, TopicName, Uuid};
use ottla_tiering_model::names::{self, ListName};
use ottla_tiering_model::{ListId, ObjectKind};

use crate::context::TieringContext;
use crate::error::TieringError;
use crate::orphans::LATE_UPLOAD_WINDOW;
use crate::segment_lists::{ListLoader, SegmentCursor};

/// A deleted topic that used tiered storage.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TopicToPurge {
    pub id: Uuid,
    pub name: TopicName,
}

/// Tracks the deleted topics that have yet to be purged.
pub trait PurgeQueue: Send + Sync + std::fmt::Debug {
    /// The topics that this broker must purge. Empty on all brokers except the responsible one.
    fn pending(&self) -> Vec<TopicToPurge>;
    /// Records that these topics have no objects left.
    fn mark_purged(&self, topics: Vec<Uuid>) -> BoxFuture<'_, Result<(), ErrorCode>>;
}

/// Deletes all of a topic's objects, and returns their number.
///
/// # Errors
/// A store request fails. Completed deletes stay in effect, and a retry starts from the beginning.
pub async fn purge(store: &dyn ObjectStore, topic: &TopicToPurge) -> Result<u64, TieringError> {
    // Segments taken over from another cluster are in other directories, which only the lists record.
    let mut deleted = delete_adopted(store, topic).await?;
    deleted += delete_prefix(store, &names::topic_prefix(&topic.name, topic.id)).await?;
    deleted += delete_prefix(store, &names::topic_lists_dir(topic.id)).await?;
    Ok(deleted)
}

async fn delete_adopted(
    store: &dyn ObjectStore,
    topic: &TopicToPurge,
) -> Result<u64, TieringError> {
    let (topic_dir, mut deleted) = (names::topic_prefix(&topic.name, topic.id), 0);
    for (partition, id) in newest_lists(store, topic.id).await? {
        let lists = ListLoader { store, topic_id: topic.id, partition };
        let list = match lists.list(id).await {
            Err(TieringError::Store(error)) if error.is_not_found() => continue,
            list => list?,
        };
        let mut cursor = SegmentCursor::new(&list, lists);
        loop {
            let segment = match cursor.next().await {
                // Pages are deleted after their segments, so an earlier purge already got this far.
                Err(TieringError::Store(error)) if error.is_not_found() => break,
                next => next?,
            };
            let Some(segment) = segment else { break };
            if segment.dir.starts_with(&topic_dir) {
                continue;
            }
            let names = ObjectKind::ALL.map(|kind| segment.name(kind));
            delete_all(store, &names).await?;
            deleted += names.len() as u64;
        }
    }
    Ok(deleted)
}

/// The newest list of each partition that has one.
async fn newest_lists(
    store: &dyn ObjectStore,
    topic_id: Uuid,
) -> Result<BTreeMap<PartitionId, ListId>, TieringError> {
    let (prefix, mut newest) = (names::topic_lists_dir(topic_id), BTreeMap::new());
    let mut after: Option<String> = None;
    loop {
        let found = store.list(&prefix, after.as_deref()).await?;
        let Some(last) = found.last() else { return Ok(newest) };
        after = Some(last.name.clone());
        for list in found.iter().filter_map(|object| ListName::parse(&object.name)) {
            let known = newest.entry(list.partition).or_insert(list.list);
            *known = (*known).max(list.list);
        }
    }
}

async fn delete_prefix(store: &dyn ObjectStore, prefix: &str) -> Result<u64, TieringError> {
    let (mut deleted, mut after): (u64, Option<String>) = (0, None);
    loop {
        let found = store.list(prefix, after.as_deref()).await?;
        let names: Vec<String> = found.into_iter().map(|object| object.name).collect();
        let Some(last) = names.last() else { return Ok(deleted) };
        after = Some(last.clone());
        delete_all(store, &names).await?;
        deleted += names.len() as u64;
    }
}

/// Deletes objects, a few at a time.
async fn delete_all(store: &dyn ObjectStore, names: &[String]) -> Result<(), TieringError> {
    for names in names.chunks(16) {
        let deleted = join_all(names.iter().map(|name| store.delete(name))).await;
        deleted.into_iter().collect::<Result<Vec<()>, _>>()?;
    }
    Ok(())
}

/// Purges deleted topics until the broker stops.
pub(crate) async fn run(
    context: &TieringContext,
    queue: Arc<dyn PurgeQueue>,
    mut stopping: StopSignal,
) {
    // When each topic was first found empty.
    let mut empty: HashMap<Uuid, MonoTime> = HashMap::new();
    loop {
        let interval = context.config.get().broker.remote.task_interval;
        if stopping.pause(&context.clock, interval).await.is_break() {
            return;
        }
        tokio::select! {
            biased;
            () = stopping.stopped() => return,
            () = purge_due(context, &*queue, &mut empty) => {}
        }
    }
}

async fn purge_due(
    context: &TieringContext,
    queue: &dyn PurgeQueue,
    empty: &mut HashMap<Uuid, MonoTime>,
) {
    if context.is_suspended.load(Ordering::Relaxed) {
        return;
    }
    let (pending, mut done) = (queue.pending(), Vec::new());
    let ids: BTreeSet<Uuid> = pending.iter().map(|topic| topic.id).collect();
    empty.retain(|id, _| ids.contains(id));
    let mut failed = Vec::new();
    for topic in pending {
        let now = context.clock.now().mono;
        let since = empty.get(&topic.id).copied();
        if since.is_some_and(|since| now.since(since) < LATE_UPLOAD_WINDOW) {
            continue;
        }
        match purge(&*context.store, &topic).await {
            Ok(0) if since.is_some() => done.push(topic.id),
            Ok(deleted) => {
                tracing::info!(topic = %topic.name, deleted, "purged the objects of a deleted topic");
                empty.insert(topic.id, now);
            }
            Err(error) => {
                tracing::warn!(topic = %topic.name, %error, "cannot purge the objects of a deleted topic; will retry");
                failed.push((Subject::Topic(topic.name), error.to_string()));
            }
        }
    }
    if !done.is_empty()
        && let Err(error) = queue.mark_purged(done).await
    {
        tracing::debug!(?error, "cannot record that deleted topics were purged; will retry");
        failed.push((Subject::Broker, error.to_string()));
    }
    context.failures.of(Task::TopicPurge).record_round(failed);
}
