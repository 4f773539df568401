//! The records of one copy on their way to the store.
//!
//! Owns: reading them piece by piece, checking each batch on the way, and the objects that go with them.
//! Never: holds a segment in memory, or goes on for a partition that somebody else leads by now.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use ottla_objects::{Parts, StoreError, Trouble};
use ottla_protocol::model::{LeaderEpoch, Offset, Timestamp};
use ottla_remote::indexes::{Aborted, Indexed, Indexer, join};
use ottla_remote::list::Segment;
use ottla_remote::manifest::{IndexSpans, SegmentFacts};
use ottla_remote::note::{Step, Work};
use ottla_remote::{ChunkIndex, Manifest, ManifestError, ObjectKind};
use ottla_replication::partition::RemoteRange;
use ottla_storage::LogSlice;
use ottla_storage::leader_epoch::{EpochEntry, LeaderEpochCache};

use crate::current::Current;
use crate::failure::Failure;
use crate::led::Led;
use crate::sealing::{CHUNK, SealedParts, Sealing};
use crate::tools::Tools;

/// What is read at once.
const PIECE: u64 = 1 << 20;

/// A segment whose log is stored, with the objects that follow it.
#[derive(Clone, Debug)]
pub(crate) struct Uploaded {
    pub(crate) segment: Segment,
    /// The size of the log object, which encryption makes larger than the segment.
    pub(crate) log_bytes: u64,
    pub(crate) indexes: Bytes,
    pub(crate) manifest: Bytes,
}

struct LogParts<'a> {
    tools: &'a Tools,
    led: &'a dyn Led,
    slices: VecDeque<LogSlice>,
    /// Within the first slice.
    position: u64,
    bytes: u64,
    indexer: Indexer,
}

impl<'a> LogParts<'a> {
    fn of(tools: &'a Tools, current: &'a Current, range: &mut RemoteRange, base: Offset) -> Self {
        let slices: VecDeque<LogSlice> = std::mem::take(&mut range.batches).into();
        Self {
            tools,
            led: &*current.led,
            bytes: slices.iter().map(|slice| slice.len() as u64).sum(),
            slices,
            position: 0,
            indexer: Indexer::new(base),
        }
    }

    /// What comes next, as the disk has it and as it was written.
    async fn read(&mut self) -> io::Result<Option<Bytes>> {
        let Some(slice) = self.slices.front() else { return Ok(None) };
        if !self.led.is_leader() {
            return Err(io::Error::other("another broker leads the partition by now"));
        }
        let (len, from) = (slice.len() as u64, self.position);
        let size = (len - from).min(PIECE);
        let piece = match slice {
            LogSlice::Memory(bytes) => bytes.slice(from as usize..(from + size) as usize),
            LogSlice::File { file, position, .. } => {
                let (file, at) = (Arc::clone(file), position + from);
                let read = move || {
                    let mut piece = vec![0; size as usize];
                    file.read_exact_at(&mut piece, at).map(|()| Bytes::from(piece))
                };
                self.tools.on_disk(read).await.map_err(io::Error::other)??
            }
        };
        self.position += size;
        if self.position == len {
            self.slices.pop_front();
            self.position = 0;
        }
        let checked = self.indexer.pass(&piece);
        checked.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(Some(piece))
    }
}

#[async_trait]
impl Parts for LogParts<'_> {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let piece = self.read().await?;
        if let Some(piece) = &piece {
            self.tools.wait_for_pace(piece.len() as u64).await;
        }
        Ok(piece)
    }

    fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// Stores the records from `from` on, of which the first batch begins at `base`, up to `to`.
pub(crate) async fn upload(
    tools: &Tools,
    current: &Current,
    step: Step,
    [base, from, to]: [Offset; 3],
    sealing: Option<&Sealing>,
) -> Result<Uploaded, Failure> {
    let led = Arc::clone(&current.led);
    let mut range = tools.on_disk(move || led.range(base, to)).await??;
    let folder: Arc<str> = current.folder().into();
    let name = ottla_remote::names::segment(&folder, base, step.id, ObjectKind::Log);
    let mut parts = LogParts::of(tools, current, &mut range, base);
    let stored = match sealing {
        None => put(tools, &name, &mut parts).await?,
        Some(sealing) => {
            put(tools, &name, &mut SealedParts::new(&mut parts, sealing, &tools.host)).await?
        }
    };
    check_length(tools, name, stored).await?;
    let mut indexed = parts.indexer.finish().map_err(|error| spoilt(current, &error))?;
    if indexed.max_timestamp == Timestamp::NONE {
        // Records without a time are as old as their segment is.
        let within = current.source.closed.iter().filter(|range| range.to <= to);
        let newest = within.map(|range| range.max_timestamp).max();
        indexed.max_timestamp = newest.unwrap_or_else(|| tools.wall());
    }
    let facts = facts(tools, current, step, [base, to], &range, &indexed);
    describe(indexed, &range, facts, (folder, from, stored), sealing)
}

/// Gives how many bytes the store has to have.
async fn put(tools: &Tools, name: &str, parts: &mut dyn Parts) -> Result<u64, StoreError> {
    let bytes = parts.bytes();
    tools.store.put(name, parts).await.map(|()| bytes)
}

/// Whether what is to be copied can be read to its end, so that the store gets nothing of it otherwise.
pub(crate) async fn check_disk(
    tools: &Tools,
    current: &Current,
    work: Work,
) -> Result<(), Failure> {
    let Work::Copy { base, to, .. } = work else { return Ok(()) };
    let led = Arc::clone(&current.led);
    let mut range = tools.on_disk(move || led.range(base, to)).await??;
    let mut parts = LogParts::of(tools, current, &mut range, base);
    while parts.read().await.map_err(|error| spoilt(current, &error))?.is_some() {}
    parts.indexer.finish().map_err(|error| spoilt(current, &error))?;
    Ok(())
}

fn spoilt(current: &Current, error: &dyn std::fmt::Display) -> StoreError {
    let cause = format!("the log of {} is damaged: {error}", current.led.name());
    StoreError::new(Trouble::Source, cause, "let another replica lead it")
}

/// Whether the store has as many bytes as were written.
pub(crate) async fn check_length(
    tools: &Tools,
    name: String,
    expected: u64,
) -> Result<(), Failure> {
    match tools.store.size(&name).await?.unwrap_or_default() {
        found if found == expected => Ok(()),
        found => Err(Failure::Length { name, expected, found }),
    }
}

fn facts(
    tools: &Tools,
    current: &Current,
    step: Step,
    [base, to]: [Offset; 2],
    range: &RemoteRange,
    indexed: &Indexed,
) -> SegmentFacts {
    let mut epochs = BTreeMap::new();
    for entry in &range.epochs {
        if entry.start <= base {
            // Only the last one of these has records here.
            epochs.clear();
        }
        epochs.insert(entry.epoch.get(), entry.start.max(base).get());
    }
    let name = current.led.name();
    SegmentFacts {
        topic: name.topic.to_string(),
        topic_id: current.topic_id(),
        partition: name.partition,
        id: step.id,
        from: base,
        to,
        max_timestamp: indexed.max_timestamp,
        broker: tools.node,
        copied_at: tools.wall(),
        epochs,
    }
}

fn describe(
    indexed: Indexed,
    range: &RemoteRange,
    facts: SegmentFacts,
    (folder, from, log_bytes): (Arc<str>, Offset, u64),
    sealing: Option<&Sealing>,
) -> Result<Uploaded, Failure> {
    let aborted: Vec<Aborted> = range
        .aborted
        .iter()
        .map(|txn| Aborted {
            producer_id: txn.producer_id,
            first_offset: txn.first_offset,
            last_offset: txn.last_offset,
            last_stable: txn.last_stable,
        })
        .collect();
    let epochs = epochs_text(&range.epochs);
    let (mut indexes, mut sizes) = join(&indexed, &range.producers, epochs.as_bytes(), &aborted)?;
    let size = u32::try_from(indexed.bytes)?;
    let chunks = match sealing {
        None => ChunkIndex::plain(size, CHUNK).map_err(ManifestError::from)?,
        Some(sealing) => {
            (indexes, sizes) = sealing.indexes(&indexes, sizes)?;
            Sealing::chunks(size)?
        }
    };
    let (first, last) = indexed.epochs.unwrap_or((LeaderEpoch::NONE, LeaderEpoch::NONE));
    let segment = Segment {
        id: facts.id,
        folder,
        base: facts.from,
        from,
        to: facts.to,
        bytes: indexed.bytes,
        max_timestamp: indexed.max_timestamp,
        first_epoch: first,
        last_epoch: last,
        indexes: sizes,
        transformed: sealing.is_some(),
    };
    let manifest = Manifest {
        chunks,
        indexes: IndexSpans::of(&sizes),
        compressed: false,
        encryption: sealing.map(|sealing| sealing.encryption.clone()),
        segment: Some(facts),
    };
    Ok(Uploaded {
        segment,
        log_bytes,
        indexes: indexes.into(),
        manifest: manifest.encode()?.into(),
    })
}

/// As in `leader-epoch-checkpoint`.
fn epochs_text(entries: &[EpochEntry]) -> String {
    let mut epochs = LeaderEpochCache::default();
    for entry in entries {
        epochs.assign(entry.epoch, entry.start);
    }
    epochs.to_text()
}
