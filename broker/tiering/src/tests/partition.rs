//! A partition with several replicas, as its leaders see it, without a cluster.
//!
//! Every mark is checked when it begins to hold, and from then on the disks have nothing that they need not have.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_objects::memory::MemoryStore;
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp, TopicPartition, Uuid};
use ottla_protocol::records::{BatchBuilder, Compression, NewRecord};
use ottla_remote::{List, Manifest, Note, ObjectKind, Page, Segment, names};
use ottla_replication::partition::{
    PartitionError, RemoteMark, RemoteMarkError, RemoteRange, RemoteSource,
};
use ottla_storage::leader_epoch::EpochEntry;
use ottla_storage::{ClosedRange, LogSlice};
use parking_lot::Mutex;

use crate::led::Led;

/// What the replicas have together.
pub(super) struct Log {
    name: TopicPartition,
    topic_id: Uuid,
    pub(super) store: MemoryStore,
    state: Mutex<State>,
}

struct State {
    /// All that there ever were, the last one still growing.
    segments: Vec<(ClosedRange, Bytes)>,
    local_start: Offset,
    mark: Option<RemoteMark>,
    term: u32,
    /// Not each mark is checked.
    is_long: bool,
}

/// Records of a segment.
const RECORDS: i64 = 10;

impl Log {
    /// Segments of ten records whose times are these.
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
            mark: None,
            term: 0,
            is_long: false,
        };
        Arc::new(Self {
            name: TopicPartition::new("orders", 3),
            topic_id: Uuid::from_u128(77),
            store,
            state: Mutex::new(state),
        })
    }

    /// Elects somebody; whoever led before does not know yet.
    pub(super) fn elect(self: &Arc<Self>) -> Arc<Leader> {
        let mut state = self.state.lock();
        state.term += 1;
        let halt = Mutex::new(Halt { marks: 0, at: None, is_halted: false });
        Arc::new(Leader { log: Arc::clone(self), term: state.term, halt, last: Mutex::default() })
    }

    pub(super) fn mark(&self) -> RemoteMark {
        self.state.lock().mark.clone().expect("there was work")
    }

    pub(super) fn note(&self) -> Note {
        Note::decode(&self.mark().note).expect("a note")
    }

    /// Looking at all segments with each mark would take long.
    pub(super) fn check_seldom(&self) {
        self.state.lock().is_long = true;
    }

    /// A bit of the first segment is another one; or is as it was again.
    pub(super) fn spoil(&self) {
        let bytes = &mut self.state.lock().segments[0].1;
        let mut wrong = bytes.to_vec();
        *wrong.last_mut().expect("records") ^= 1;
        *bytes = wrong.into();
    }

    /// When the disk says that all segments were written, whatever their records say.
    pub(super) fn close_at(&self, time: Timestamp) {
        self.state.lock().segments.iter_mut().for_each(|(range, _)| range.max_timestamp = time);
    }

    /// DeleteRecords.
    pub(super) fn delete_records(&self, start: Offset) {
        let mut state = self.state.lock();
        state.local_start = state.local_start.max(start);
        if let Some(mark) = &mut state.mark {
            mark.start = mark.start.max(start);
        }
    }

    fn apply(&self, term: u32, mark: &RemoteMark) -> Result<(), RemoteMarkError> {
        let mut state = self.state.lock();
        if term != state.term {
            return Err(PartitionError::NotLeader(self.name.clone()).into());
        }
        let before = state.mark.as_ref();
        if mark.generation != before.map_or(0, |before| before.generation) + 1 {
            return Err(RemoteMarkError::Stale(before.cloned()));
        }
        let start = before.map_or(mark.start, |before| before.start.max(mark.start));
        let mark = RemoteMark { start, ..mark.clone() };
        let note = Note::decode(&mark.note).expect("a note");
        if !note.closing {
            if !state.is_long {
                self.check_copied(&state, &mark, &note);
            }
            // The disks keep no more than they must.
            state.local_start = state.local_start.max(mark.copied);
        }
        state.mark = Some(mark);
        Ok(())
    }

    /// All from the start up to `copied` is in the store.
    fn check_copied(&self, state: &State, mark: &RemoteMark, note: &Note) {
        let mut next = mark.start;
        for segment in self.listed(note).iter().filter(|segment| segment.to > mark.start) {
            assert!(segment.from <= next, "{next} is in no segment of {mark:?}");
            next = segment.to;
            let records = state
                .segments
                .iter()
                .filter(|(range, _)| segment.base <= range.from && range.to <= segment.to);
            let expected: Vec<u8> = records.flat_map(|(_, bytes)| bytes.to_vec()).collect();
            let stored = self.store.held(&segment.name(ObjectKind::Log));
            assert_eq!(stored.as_deref(), Some(&*expected), "the records of {segment:?}");
            let manifest = self.store.held(&segment.name(ObjectKind::Manifest));
            let manifest = Manifest::decode(&manifest.expect("a manifest")).expect("one of ours");
            assert!(manifest.is_plain());
            assert_eq!(manifest.indexes.sizes(), Some(segment.indexes));
            let indexes = self.store.held(&segment.name(ObjectKind::Indexes)).expect("indexes");
            let sizes = segment.indexes;
            let size = sizes.offsets + sizes.times + sizes.producers + sizes.epochs + sizes.aborted;
            assert_eq!(indexes.len(), size as usize);
        }
        assert!(next >= mark.copied, "what lies from {next} up to {} is gone", mark.copied);
    }

    fn list(&self, note: &Note) -> List {
        let Some(id) = note.list else { return List::default() };
        let name = names::list(self.topic_id, self.name.partition, id);
        List::decode(&self.store.held(&name).expect("the list")).expect("a list")
    }

    fn listed(&self, note: &Note) -> Vec<Segment> {
        let list = self.list(note);
        let pages = list.pages.iter().flat_map(|page| {
            let name = names::page(self.topic_id, self.name.partition, page.id);
            Page::decode(&self.store.held(&name).expect("the page")).expect("a page").segments
        });
        let all = pages.chain(list.newest.iter().cloned());
        all.filter(|segment| segment.to > list.start).collect()
    }

    /// The store has what the list says, and nothing else; and what is gone was old enough.
    pub(super) fn check_end(&self, is_old: impl Fn(&ClosedRange) -> bool) {
        let (mark, note) = (self.mark(), self.note());
        assert_eq!((note.step, note.ended.len()), (None, 0), "nothing is under way");
        let segments = self.listed(&note);
        let mut expected: BTreeSet<String> = segments
            .iter()
            .flat_map(|segment| ObjectKind::ALL.map(|kind| segment.name(kind)))
            .collect();
        let partition = self.name.partition;
        expected.extend(note.list.map(|id| names::list(self.topic_id, partition, id)));
        let pages = self.list(&note).pages;
        expected.extend(pages.iter().map(|page| names::page(self.topic_id, partition, page.id)));
        let stored: BTreeSet<String> = self.store.names().into_iter().collect();
        assert_eq!(stored, expected, "of {mark:?}");
        assert_eq!(self.store.unfinished(), Vec::<String>::new());
        assert!(segments.iter().all(|segment| segment.to > mark.start), "{mark:?}: {segments:?}");
        assert_eq!(note.totals.segments, segments.len() as u64);
        assert_eq!(note.totals.bytes, segments.iter().map(|segment| segment.bytes).sum::<u64>());
        for (range, _) in &self.state.lock().segments {
            assert!(range.to > mark.start || is_old(range), "{range:?} is gone too early");
        }
    }
}

/// One of those who lead the partition, or led it.
pub(super) struct Leader {
    log: Arc<Log>,
    term: u32,
    halt: Mutex<Halt>,
    /// What it saw when it still led.
    last: Mutex<Option<RemoteMark>>,
}

struct Halt {
    marks: u32,
    /// The broker stops at this mark, before or after it holds.
    at: Option<(u32, bool)>,
    is_halted: bool,
}

impl Leader {
    pub(super) fn halt_at(&self, mark: u32, is_after: bool) {
        self.halt.lock().at = Some((mark, is_after));
    }

    pub(super) fn is_halted(&self) -> bool {
        self.halt.lock().is_halted
    }

    async fn maybe_halt(&self, is_after: bool) {
        let halts = {
            let mut halt = self.halt.lock();
            halt.is_halted |= halt.at == Some((halt.marks, is_after));
            halt.is_halted
        };
        if halts {
            std::future::pending::<()>().await;
        }
    }
}

impl Led for Leader {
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

    fn roll_for_upload(
        &self,
        _: Option<std::time::Duration>,
        _: ottla_protocol::model::Now,
    ) -> Result<(), PartitionError> {
        Ok(())
    }

    fn source(&self) -> Result<RemoteSource, PartitionError> {
        let state = self.log.state.lock();
        let mut last = self.last.lock();
        if state.term == self.term {
            last.clone_from(&state.mark);
        }
        let copied = last.as_ref().map_or(Offset::ZERO, |mark| mark.copied);
        let from = copied.max(state.local_start);
        let later = state.segments.iter().map(|(range, _)| *range).filter(|it| it.to > from);
        let (bytes, mut closed) =
            (later.clone().map(|it| it.bytes).sum(), later.collect::<Vec<_>>());
        closed.pop();
        Ok(RemoteSource { mark: last.clone(), from, closed, bytes })
    }

    fn range(&self, from: Offset, to: Offset) -> Result<RemoteRange, PartitionError> {
        let state = self.log.state.lock();
        if state.term == self.term {
            assert!(
                from >= state.local_start || state.local_start < to,
                "the disk let go of {from}"
            );
        }
        let within = state.segments.iter().filter(|(it, _)| from <= it.from && it.to <= to);
        Ok(RemoteRange {
            batches: within.map(|(_, bytes)| LogSlice::Memory(bytes.clone())).collect(),
            epochs: vec![EpochEntry { epoch: LeaderEpoch::ZERO, start: Offset::ZERO }],
            last_epoch: LeaderEpoch::ZERO,
            producers: Bytes::from_static(b"producers"),
            aborted: Vec::new(),
        })
    }

    fn set_mark_alone(&self, _: &RemoteMark) -> Option<Result<(), RemoteMarkError>> {
        None
    }

    fn set_mark(&self, mark: RemoteMark) -> BoxFuture<'_, Result<(), RemoteMarkError>> {
        Box::pin(async move {
            self.halt.lock().marks += 1;
            self.maybe_halt(false).await;
            self.log.apply(self.term, &mark)?;
            self.maybe_halt(true).await;
            Ok(())
        })
    }
}
