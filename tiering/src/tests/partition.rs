//! A mock replicated partition as its leaders see it, without a cluster.
//!
//! Every remote state is checked when it is committed, and uploaded records are then dropped locally at once.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_object_store::memory::MemoryStore;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp, TopicPartition, Uuid};
use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};
use ottla_replication::partition::{
    NewerList, PartitionError, RemoteState, RemoteStateError, UploadRange, UploadSource,
};
use ottla_storage::leader_epoch::EpochEntry;
use ottla_storage::producer_state::{ProducerState, snapshot};
use ottla_storage::{ClosedRange, LogRead, LogSlice};
use ottla_tiering_model::checksums::HeaderChecksums;
use ottla_tiering_model::{Manifest, ObjectKind, Page, Segment, SegmentList, UploadState, names};
use parking_lot::Mutex;

use crate::leader_partition::LeaderPartition;

/// The state that the replicas share.
pub(super) struct MockLog {
    name: TopicPartition,
    topic_id: Uuid,
    pub(super) store: MemoryStore,
    state: Mutex<State>,
}

#[derive(Clone)]
pub(super) struct State {
    /// All segments ever written. The last one is active.
    segments: Vec<(ClosedRange, Bytes)>,
    local_start: Offset,
    remote_state: Option<RemoteState>,
    term: u32,
    /// Whether the check at each commit is skipped.
    skips_checks: bool,
    newer_list: Option<NewerList>,
}

/// The number of records per segment.
const RECORDS: i64 = 10;

impl MockLog {
    /// Creates one segment of ten records for each timestamp.
    pub(super) fn new(store: MemoryStore, times: &[Timestamp]) -> Arc<Self> {
        let segment = |(number, time): (i64, &Timestamp)| {
            let from = Offset(number * RECORDS);
            let mut builder = BatchBuilder::new(Compression::NONE)
                .with_base_offset(from)
                .with_leader_epoch(LeaderEpoch::ZERO);
            for _ in 0..RECORDS {
                builder.push(NewRecord { value: Some(b"x"), ..NewRecord::at(*time) }).unwrap();
            }
            let bytes = builder.build().unwrap();
            let (to, max_timestamp) = (from.plus(RECORDS), *time);
            (ClosedRange { from, to, bytes: bytes.len() as u64, max_timestamp }, bytes)
        };
        let state = State {
            segments: (0..).zip(times).map(segment).collect(),
            local_start: Offset::ZERO,
            remote_state: None,
            term: 0,
            skips_checks: false,
            newer_list: None,
        };
        Arc::new(Self {
            name: TopicPartition::new("orders", 3),
            topic_id: Uuid::from_u128(77),
            store,
            state: Mutex::new(state),
        })
    }

    /// Elects a new leader, without notifying the previous one.
    pub(super) fn elect(self: &Arc<Self>) -> Arc<MockLeader> {
        let mut state = self.state.lock();
        state.term += 1;
        let halt = Mutex::new(Halt { commits: 0, at: None, is_halted: false });
        Arc::new(MockLeader {
            log: Arc::clone(self),
            term: state.term,
            halt,
            last: Mutex::default(),
        })
    }

    pub(super) fn remote_state(&self) -> RemoteState {
        self.state.lock().remote_state.clone().expect("a round has run")
    }

    pub(super) fn upload_state(&self) -> UploadState {
        UploadState::decode(&self.remote_state().upload_state).expect("a note")
    }

    /// Skips checking all segments at each commit, which is slow for a long log.
    pub(super) fn skip_commit_checks(&self) {
        self.state.lock().skips_checks = true;
    }

    /// Flips one bit of the first segment. A second call restores it.
    pub(super) fn toggle_corruption(&self) {
        let bytes = &mut self.state.lock().segments[0].1;
        let mut wrong = bytes.to_vec();
        *wrong.last_mut().expect("records") ^= 1;
        *bytes = wrong.into();
    }

    /// Sets the modification time of all segments, regardless of their record timestamps.
    pub(super) fn close_at(&self, time: Timestamp) {
        self.state.lock().segments.iter_mut().for_each(|(range, _)| range.max_timestamp = time);
    }

    /// A copy of the replicas' disks.
    pub(super) fn save(&self) -> State {
        self.state.lock().clone()
    }

    /// Puts a copy back, with only its first `segments`.
    pub(super) fn restore(&self, mut copy: State, segments: usize) {
        copy.segments.truncate(segments);
        *self.state.lock() = copy;
    }

    /// Replaces the records that are not uploaded by others with the same offsets and leader epoch.
    pub(super) fn rewrite(&self, time: Timestamp) {
        let mut state = self.state.lock();
        let other = Self::new(self.store.new_client(0), &vec![time; state.segments.len()]).save();
        let kept = state.segments.partition_point(|(range, _)| range.to <= state.local_start);
        state.segments[kept..].clone_from_slice(&other.segments[kept..]);
    }

    /// Producers are refused while there is one.
    pub(super) fn newer_list(&self) -> Option<NewerList> {
        let state = self.state.lock();
        let known = state.remote_state.as_ref().map_or(0, |remote| remote.generation);
        state.newer_list.filter(|list| list.generation > known)
    }

    /// DeleteRecords.
    pub(super) fn delete_records(&self, start: Offset) {
        let mut state = self.state.lock();
        state.local_start = state.local_start.max(start);
        if let Some(remote) = &mut state.remote_state {
            remote.start = remote.start.max(start);
        }
    }

    fn apply(&self, term: u32, remote: &RemoteState) -> Result<(), RemoteStateError> {
        let mut state = self.state.lock();
        if term != state.term {
            return Err(PartitionError::NotLeader(self.name.clone()).into());
        }
        let before = state.remote_state.as_ref();
        if remote.generation != before.map_or(0, |before| before.generation) + 1 {
            return Err(RemoteStateError::Stale(before.cloned()));
        }
        let start = before.map_or(remote.start, |before| before.start.max(remote.start));
        let remote = RemoteState { start, ..remote.clone() };
        let upload_state = UploadState::decode(&remote.upload_state).expect("a note");
        if !upload_state.is_disabling {
            if !state.skips_checks {
                self.check_uploaded(&state, &remote, &upload_state);
            }
            // Drop local records as early as allowed.
            state.local_start = state.local_start.max(remote.uploaded);
        }
        state.remote_state = Some(remote);
        Ok(())
    }

    /// Asserts that the store has all records from the start offset to the uploaded offset.
    fn check_uploaded(&self, state: &State, remote: &RemoteState, upload_state: &UploadState) {
        let mut next = remote.start;
        for segment in self.listed(upload_state).iter().filter(|segment| segment.to > remote.start)
        {
            assert!(segment.from <= next, "{next} is in no segment of {remote:?}");
            next = segment.to;
            let records = state
                .segments
                .iter()
                .filter(|(range, _)| segment.base <= range.from && range.to <= segment.to);
            let expected: Vec<u8> = records.flat_map(|(_, bytes)| bytes.to_vec()).collect();
            let stored = self.store.peek(&segment.name(ObjectKind::Log));
            assert_eq!(stored.as_deref(), Some(&*expected), "the records of {segment:?}");
            let manifest = self.store.peek(&segment.name(ObjectKind::Manifest));
            let manifest = Manifest::decode(&manifest.expect("a manifest")).expect("it decodes");
            assert!(manifest.is_plain());
            assert_eq!(manifest.indexes.sizes(), Some(segment.indexes));
            let indexes = self.store.peek(&segment.name(ObjectKind::Indexes)).expect("indexes");
            assert!(matches!(HeaderChecksums::verify(&indexes, &segment.indexes), Ok(Some(_))));
        }
        assert!(next >= remote.uploaded, "offsets {next} up to {} are missing", remote.uploaded);
    }

    fn list(&self, upload_state: &UploadState) -> SegmentList {
        let Some(id) = upload_state.list else { return SegmentList::default() };
        let name = names::list(self.topic_id, self.name.partition, id);
        SegmentList::decode(&self.store.peek(&name).expect("the list")).expect("a list")
    }

    fn listed(&self, upload_state: &UploadState) -> Vec<Segment> {
        let list = self.list(upload_state);
        let pages = list.pages.iter().flat_map(|page| {
            let name = names::page(self.topic_id, self.name.partition, page.id);
            Page::decode(&self.store.peek(&name).expect("the page")).expect("a page").segments
        });
        let all = pages.chain(list.newest.iter().cloned());
        all.filter(|segment| segment.to > list.start).collect()
    }

    /// Asserts that the store has exactly the listed objects, and that only expired records were deleted.
    pub(super) fn check_final_state(&self, is_old: impl Fn(&ClosedRange) -> bool) {
        let (remote, upload_state) = (self.remote_state(), self.upload_state());
        assert_eq!(
            (upload_state.step, upload_state.cleanups.len()),
            (None, 0),
            "no step is in progress"
        );
        let segments = self.listed(&upload_state);
        let mut expected: BTreeSet<String> = segments
            .iter()
            .flat_map(|segment| ObjectKind::ALL.map(|kind| segment.name(kind)))
            .collect();
        let partition = self.name.partition;
        expected.extend(upload_state.list.map(|id| names::list(self.topic_id, partition, id)));
        let pages = self.list(&upload_state).pages;
        expected.extend(pages.iter().map(|page| names::page(self.topic_id, partition, page.id)));
        let stored: BTreeSet<String> = self.store.names().into_iter().collect();
        assert_eq!(stored, expected, "of {remote:?}");
        assert_eq!(self.store.unfinished(), Vec::<String>::new());
        assert!(
            segments.iter().all(|segment| segment.to > remote.start),
            "{remote:?}: {segments:?}"
        );
        assert_eq!(upload_state.totals.segments, segments.len() as u64);
        assert_eq!(
            upload_state.totals.bytes,
            segments.iter().map(|segment| segment.bytes).sum::<u64>()
        );
        for (range, _) in &self.state.lock().segments {
            assert!(range.to > remote.start || is_old(range), "{range:?} was deleted too early");
        }
    }
}

/// A current or former leader of the partition.
pub(super) struct MockLeader {
    log: Arc<MockLog>,
    term: u32,
    halt: Mutex<Halt>,
    /// The last remote state that it saw as the leader.
    last: Mutex<Option<RemoteState>>,
}

struct Halt {
    commits: u32,
    /// The broker stops at this commit, before or after it takes effect.
    at: Option<(u32, bool)>,
    is_halted: bool,
}

impl MockLeader {
    pub(super) fn halt_at(&self, commit: u32, is_after: bool) {
        self.halt.lock().at = Some((commit, is_after));
    }

    pub(super) fn is_halted(&self) -> bool {
        self.halt.lock().is_halted
    }

    async fn maybe_halt(&self, is_after: bool) {
        let halts = {
            let mut halt = self.halt.lock();
            halt.is_halted |= halt.at == Some((halt.commits, is_after));
            halt.is_halted
        };
        if halts {
            std::future::pending::<()>().await;
        }
    }
}

impl LeaderPartition for MockLeader {
    fn name(&self) -> &TopicPartition {
        &self.log.name
    }

    fn topic_id(&self) -> Uuid {
        self.log.topic_id
    }

    fn is_leader(&self) -> bool {
        self.log.state.lock().term == self.term
    }

    fn local_start(&self) -> Offset {
        self.log.state.lock().local_start
    }

    fn log_end(&self) -> Offset {
        self.log.state.lock().segments.last().map_or(Offset::ZERO, |(range, _)| range.to)
    }

    fn first_batch(&self, from: Offset, _: Offset) -> Result<LogRead, PartitionError> {
        let state = self.log.state.lock();
        let (range, bytes) = state.segments.iter().find(|(range, _)| range.to > from).unwrap();
        Ok(LogRead {
            slices: vec![LogSlice::Memory(bytes.clone())],
            first_offset: range.from,
            next_offset: range.to,
            bytes: bytes.len() as u32,
        })
    }

    fn newer_list(&self) -> Option<NewerList> {
        self.log.newer_list()
    }

    fn missing_own_uploads(&self) -> Option<Offset> {
        let uploaded = self.log.state.lock().remote_state.as_ref()?.uploaded;
        (uploaded > self.log_end()).then_some(uploaded)
    }

    fn set_newer_list(&self, list: Option<NewerList>) {
        self.log.state.lock().newer_list = list;
    }

    fn roll_for_upload(
        &self,
        _: Option<std::time::Duration>,
        _: ottla_protocol::model::Now,
    ) -> Result<(), PartitionError> {
        Ok(())
    }

    fn source(&self) -> Result<UploadSource, PartitionError> {
        let state = self.log.state.lock();
        let mut last = self.last.lock();
        if state.term == self.term {
            last.clone_from(&state.remote_state);
        }
        let uploaded = last.as_ref().map_or(Offset::ZERO, |remote| remote.uploaded);
        let from = uploaded.max(state.local_start);
        let later = state.segments.iter().map(|(range, _)| *range).filter(|range| range.to > from);
        let (bytes, mut closed) =
            (later.clone().map(|range| range.bytes).sum(), later.collect::<Vec<_>>());
        closed.pop();
        Ok(UploadSource { remote_state: last.clone(), from, closed, bytes })
    }

    fn range(&self, from: Offset, to: Offset) -> Result<UploadRange, PartitionError> {
        let state = self.log.state.lock();
        if state.term == self.term {
            assert!(
                from >= state.local_start || state.local_start < to,
                "offset {from} was deleted locally"
            );
        }
        let within =
            state.segments.iter().filter(|(range, _)| from <= range.from && range.to <= to);
        Ok(UploadRange {
            batches: within.map(|(_, bytes)| LogSlice::Memory(bytes.clone())).collect(),
            epochs: vec![EpochEntry { epoch: LeaderEpoch::ZERO, start: Offset::ZERO }],
            last_epoch: LeaderEpoch::ZERO,
            producers: snapshot::encode(&ProducerState::default()).into(),
            aborted: Vec::new(),
        })
    }

    fn commit_state_locally(&self, _: &RemoteState) -> Option<Result<(), RemoteStateError>> {
        None
    }

    fn commit_state(&self, remote: RemoteState) -> BoxFuture<'_, Result<(), RemoteStateError>> {
        Box::pin(async move {
            self.halt.lock().commits += 1;
            self.maybe_halt(false).await;
            self.log.apply(self.term, &remote)?;
            self.maybe_halt(true).await;
            Ok(())
        })
    }
}
