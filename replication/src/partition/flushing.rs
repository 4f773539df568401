//! Flushes of one partition's log.
//!
//! Owns: asking for one, what a flush thread calls back, and the high watermark's move when it is done.
//! Never: syncs. Invariant: a flush of a log that the partition has left (it moved to another directory), or
//! of a partition that is deleted, changes nothing.

use std::io;
use std::sync::atomic::{AtomicI64, AtomicU32, Ordering};
use std::sync::{Arc, Weak};

use ottla_protocol::model::{MonoTime, Now, Offset};
use ottla_storage::flush::{FlushJob, FlushTarget, FlushTicket, Left};
use ottla_storage::{LogError, LogHealth};

use super::group::Rule;
use super::{Partition, Serving, State, Woken};
use crate::home::Home;
use ottla_turns::turn;

/// The log that a partition has now, to its flush thread.
#[derive(Debug)]
pub(super) struct LogFlush {
    partition: Weak<Partition>,
    ticket: FlushTicket,
}

impl LogFlush {
    pub(super) const fn new(partition: Weak<Partition>) -> Self {
        Self { partition, ticket: FlushTicket::new() }
    }

    /// Whether this is the partition's log still, and anybody cares: a deleted one has its folder under
    /// another name, or none.
    fn is_wanted(&self, state: &State) -> bool {
        let is_of = std::ptr::eq(&raw const *self, &raw const *state.flush);
        is_of && state.serving != Serving::Deleted
    }
}

/// A flush to be asked for once the lock is released.
pub(super) struct FlushRequest {
    home: Home,
    pub(super) target: Arc<dyn FlushTarget>,
    /// What was appended since the last one began.
    bytes: u64,
}

impl FlushRequest {
    pub(super) fn send(self) {
        self.home.flusher.request(&self.target);
    }

    pub(super) fn leave(self) -> Option<Left> {
        self.home.flusher.leave(&self.target, self.bytes)
    }
}

impl State {
    pub(super) fn flush_request(&self) -> FlushRequest {
        let target: Arc<dyn FlushTarget> = Arc::<LogFlush>::clone(&self.flush);
        let bytes = self.bytes_appended.saturating_sub(self.bytes_flushing);
        FlushRequest { home: self.home.clone(), target, bytes }
    }
}

/// How long a log has been left alone: of thousands most are, and looking at them is most of what an idle
/// broker does.
#[derive(Debug, Default)]
pub(super) struct Rest {
    /// Where the log ended at the last look.
    end: AtomicI64,
    /// Looks since then that found nothing to do.
    looks: AtomicU32,
}

impl Rest {
    /// What follows from the last append is done after so many looks.
    const DEEP: u32 = 4;
    /// One in so many looks is a whole one, however deep the rest.
    const SELDOM: u32 = 15;

    /// Whether a look may be left out, of a log that ends at `end`.
    fn is_deep(&self, end: Offset) -> bool {
        if self.end.swap(end.get(), Ordering::Relaxed) != end.get() {
            self.end();
        }
        let looks = self.looks.fetch_add(1, Ordering::Relaxed);
        looks > Self::DEEP && !looks.is_multiple_of(Self::SELDOM)
    }

    fn end(&self) {
        self.looks.store(0, Ordering::Relaxed);
    }
}

impl Partition {
    /// Asks for a flush when `flush.ms` or `flush.messages` want one, when somebody still waits for one (the
    /// disk was full when it was to begin), or when only epochs or new files are missing: nobody else flushes
    /// a log that is not written to, its recovery point would stay behind, and its files open.
    pub fn flush_if_due(self: &Arc<Self>, now: MonoTime) {
        if self.rest.is_deep(self.log_end()) {
            return;
        }
        // Before the lock: the group looks at the log under its own.
        let group = match &self.state.lock().rule {
            Rule::Solo => None,
            Rule::Group(events) => Some(events.clone()),
        };
        let events = group.map(|events| events.upgrade());
        events.iter().flatten().for_each(|events| events.passed());
        let awaited = events.map(|of| of.is_some_and(|events| events.awaits_flush()));
        let mut state = self.state.lock();
        let since = now.since(state.flush_checked);
        let awaited =
            awaited.unwrap_or_else(|| !(state.acks.is_empty() && state.submissions.is_empty()));
        let epochs = state.log.recovery_point() < state.log.flushed();
        let left = epochs || state.log.holds_new_files();
        let due = state.serving == Serving::Yes && (awaited || left || state.log.flush_due(since));
        if due || !state.log.needs_flush() {
            state.flush_checked = now;
        }
        if due || state.log.needs_flush() {
            self.rest.end();
        }
        let flush = due.then(|| state.flush_request());
        drop(state);
        if let Some(flush) = flush {
            flush.send();
        }
    }

    /// Opens a log anew whose last flush found no room. What is still there is made durable, and who waits
    /// for the rest is told.
    ///
    /// # Errors
    /// There is still no room, or the disk fails.
    pub(crate) fn reopen_if_full(self: &Arc<Self>, now: Now) -> Result<(), LogError> {
        if !self.is_full() {
            return Ok(());
        }
        let mut state = self.state.lock();
        if *state.log.health() != LogHealth::Full || state.serving != Serving::Yes {
            return Ok(());
        }
        let reopened = state.log.reopen(now).and_then(|mut log| log.flush_now().map(|()| log));
        let log = match reopened {
            Ok(log) => log,
            Err(error) => {
                self.after(state, &error);
                return Err(error);
            }
        };
        self.full.store(false, Ordering::Release);
        let end = log.log_end();
        tracing::info!(partition = %self.name, %end, "there is room again: the log goes on");
        state.log = log;
        // What is left of the flushes of the log before is not this one's.
        state.flush = Arc::new(LogFlush::new(Arc::downgrade(self)));
        self.log_end.store(end.get(), Ordering::Release);
        let high_watermark = state.high_watermark.min(end);
        state.high_watermark = high_watermark;
        state.log.on_high_watermark(high_watermark);
        self.high_watermark.store(high_watermark.get(), Ordering::Release);
        let (solo, bytes) = (matches!(state.rule, Rule::Solo), state.bytes_appended);
        // Of several replicas the group says what is committed, once it runs again.
        let mut woken = if solo { self.advance(&mut state, end, bytes) } else { Woken::default() };
        woken.lost.extend(state.submissions.drain(..).map(|(_, submission)| submission));
        woken.acks.extend(state.acks.drain(..).map(|(_, wait)| wait));
        drop(state);
        woken.tell();
        Ok(())
    }

    /// Whether the last flush found no room.
    pub(crate) fn is_full(&self) -> bool {
        self.full.load(Ordering::Acquire)
    }

    /// Asks for a flush of everything appended so far, whatever the durability says.
    pub fn request_flush(self: &Arc<Self>) {
        let flush = self.state.lock().flush_request();
        flush.send();
    }

    /// The same from a task of a group: what it has to send goes out first, and where nothing else is to
    /// be done the flush needs no other thread.
    pub(crate) fn flush_after_sending(self: &Arc<Self>) {
        let flush = self.state.lock().flush_request();
        if let Some(left) = flush.leave() {
            turn::flush_last(left);
        }
    }
}

impl FlushTarget for LogFlush {
    fn ticket(&self) -> &FlushTicket {
        &self.ticket
    }

    fn begin(&self) -> FlushJob {
        let Some(partition) = self.partition.upgrade() else { return FlushJob::default() };
        let mut state = partition.state.lock();
        if !self.is_wanted(&state) {
            return FlushJob::default();
        }
        state.bytes_flushing = state.bytes_appended;
        match state.log.begin_flush() {
            Ok(job) => job,
            Err(error) => {
                tracing::error!(partition = %partition.name, %error, "flush did not begin");
                let job = FlushJob { up_to: state.log.flushed(), ..FlushJob::default() };
                // A full disk is waited out: the next append asks for a flush again, or upkeep does.
                partition.after(state, &error);
                job
            }
        }
    }

    fn complete(&self, job: FlushJob, result: io::Result<()>) {
        let Some(partition) = self.partition.upgrade() else { return };
        let mut state = partition.state.lock();
        if !self.is_wanted(&state) {
            return;
        }
        let completed = match result {
            Ok(()) => state.log.complete_flush(job.up_to),
            Err(error) => {
                state.log.fail_flush(&error);
                Err(LogError::Io {
                    action: "sync",
                    path: state.log.dir().to_path_buf(),
                    source: error,
                })
            }
        };
        match completed {
            Ok(()) => match state.rule.clone() {
                Rule::Solo => {
                    let bytes = state.bytes_flushing;
                    let woken = partition.advance(&mut state, job.up_to, bytes);
                    drop(state);
                    woken.tell();
                }
                Rule::Group(events) => {
                    let flushed = state.log.flushed();
                    drop(state);
                    if let Some(events) = events.upgrade() {
                        events.flushed(flushed);
                    }
                }
            },
            Err(_) if *state.log.health() == LogHealth::Full => {
                partition.full.store(true, Ordering::Release);
                state.home.health.note_missing();
                let rule = state.rule.clone();
                drop(state);
                if let Rule::Group(events) = rule
                    && let Some(events) = events.upgrade()
                {
                    // Started again, the replica opens its log anew.
                    events.failed();
                }
            }
            Err(error) => {
                tracing::error!(partition = %partition.name, %error, "flush failed");
                // Whatever the error: what lies past the last good flush is unknown for good.
                state.home.sync_failed(&error.to_string());
                drop(state);
                partition.take_offline();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use ottla_config::topic::Durability;
    use ottla_protocol::model::{
        LeaderEpoch, MonoTime, NodeId, Now, Timestamp, TopicPartition, Uuid,
    };
    use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};
    use ottla_storage::flush::{FlushCoordinator, SyncPolicy};
    use ottla_storage::fs::FileSystem;
    use ottla_storage::fs::sim::{SimFileSystem, SimOptions};
    use ottla_storage::log_dir::DirHealth;
    use ottla_storage::{LogResources, LogSettings, OpenContext, PartitionLog};

    use super::*;
    use crate::home::Home;
    use crate::partition::{Copies, PartitionParts};

    const FOLDER: &str = "/data/topic-0";

    fn now() -> Now {
        Now { mono: MonoTime::from_start(std::time::Duration::ZERO), wall: Timestamp(0) }
    }

    /// A new partition, of which nothing is durable yet.
    fn fresh(fs: &SimFileSystem) -> (Arc<Partition>, Home) {
        let fs: Arc<dyn FileSystem> = Arc::new(fs.clone());
        let dir = Path::new("/data");
        let policy = SyncPolicy { single_max: 100, single_limit: 100 };
        let home = Home {
            flusher: FlushCoordinator::manual(Arc::clone(&fs), dir.into(), policy),
            health: Arc::new(DirHealth::new(dir.into())),
            alarm: Arc::default(),
        };
        let now = Now { mono: MonoTime::from_start(std::time::Duration::ZERO), wall: Timestamp(0) };
        let context = OpenContext::new(now, LogResources::new(8, 1 << 20));
        let log =
            PartitionLog::create(fs, FOLDER.into(), LogSettings::default(), &context).unwrap();
        let partition = Partition::new(PartitionParts {
            name: TopicPartition::new("topic", 0),
            topic_id: Uuid::from_u128(1),
            node: NodeId(1),
            log,
            epoch: LeaderEpoch(0),
            copies: Copies::One,
            durability: Durability::Fsync,
            home: home.clone(),
            flush_is_free: false,
        });
        (partition, home)
    }

    fn roll(log: &mut PartitionLog) {
        let mut builder = BatchBuilder::new(Compression::NONE);
        builder.push(NewRecord::at(Timestamp(0))).unwrap();
        log.append_as_follower(&builder.build().unwrap(), now()).unwrap();
        log.roll(now()).unwrap();
    }

    /// As a partition's removal does: its folder gets another name.
    fn delete(fs: &SimFileSystem, partition: &Partition) {
        partition.mark_deleted();
        fs.rename(Path::new(FOLDER), Path::new("/data/topic-0.1-delete")).unwrap();
    }

    #[test]
    fn a_log_that_is_left_alone_is_looked_at_now_and_then() {
        let rest = Rest::default();
        let looked = |looks: u32, end| (0..looks).filter(|_| !rest.is_deep(Offset(end))).count();
        assert_eq!(looked(5, 7), 5, "the last append may leave something to do");
        assert_eq!(looked(60, 7), 4);
        assert_eq!(looked(5, 8), 5, "it has grown");
        assert_eq!(looked(60, 8), 4);
        rest.end();
        assert_eq!(looked(5, 8), 5, "there was something to do");
    }

    /// With ten thousand partitions a process would have no file left for its clients.
    #[test]
    fn a_new_log_that_nobody_writes_to_lets_go_of_its_files() {
        let (partition, home) = fresh(&SimFileSystem::new(1, SimOptions::default()));
        let holds = || partition.maintain(|log, _| log.holds_new_files()).unwrap();
        assert!(holds());
        partition.flush_if_due(now().mono);
        home.flusher.flush_pending();
        assert!(!holds());
    }

    #[test]
    fn a_flush_of_a_deleted_partition_does_not_fail_its_directory() {
        let fs = SimFileSystem::new(1, SimOptions::default());
        let (partition, home) = fresh(&fs);
        partition.request_flush();
        while home.flusher.waiting() > 0 {
            home.flusher.flush_pending();
        }
        // The names of its new segment are not durable.
        partition.maintain(|log, _| roll(log)).unwrap();
        partition.request_flush();
        delete(&fs, &partition);
        home.flusher.flush_pending();
        assert_eq!(home.health.reason(), None, "it was to begin when the folder was gone");

        let fs = SimFileSystem::new(2, SimOptions::default());
        let (partition, home) = fresh(&fs);
        let flush = Arc::clone(&partition.state.lock().flush);
        let job = flush.begin();
        delete(&fs, &partition);
        let synced = job.dirs.iter().try_for_each(|dir| fs.sync_dir(dir));
        assert!(synced.is_err(), "the folder that it names is gone");
        flush.complete(job, synced);
        assert_eq!(home.health.reason(), None, "it was under way when the folder went");
    }
}
