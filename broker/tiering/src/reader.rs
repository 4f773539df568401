//! Reading what only the object store has.
//!
//! ```text
//!   offset ──> list (mark) ──> segment ──> layout (its indexes) ──> piece, of whole batches ──> the socket
//!              in memory                   in memory                on disk, up to a limit
//! ```
//!
//! Owns: the way of a read, and how long it may take. Never: changes anything in the store.
//! Invariants: what was begun goes on when the fetch that wanted it gave up, so that the next one finds it;
//! each thing is fetched once for all who want it; nothing is given out that was not found whole and sound.

mod cache;
mod coming;
mod failure;
mod kept;
mod layout;
mod once;
mod pieces;
mod runs;
mod shelf;
mod source;
mod times;
mod trails;
mod transactions;

use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryFutureExt as _;
use ottla_objects::ObjectStore;
use ottla_platform::clock::Clock;
use ottla_platform::host::Host;
use ottla_platform::live_config::LiveConfig;
use ottla_protocol::model::{MonoTime, Offset, Timestamp, Uuid};
use ottla_remote::Segment;
use ottla_replication::partition::{Isolation, Partition, ReadPlan};
use ottla_storage::fs::FileSystem;
use ottla_storage::{AbortedTxn, LogRead, LogSlice, MinOneBatch, TimestampedOffset};

use crate::counts::Throttled;
use cache::{Cache, Piece, PieceId};
pub use failure::ReadFailure;
use kept::Kept;
use layout::Layout;
use once::{Once, Waiting};
use pieces::{Expanded, Found};
use runs::Runs;
use shelf::{Lists, Shelf};
use source::Source;
use trails::{Plan, Trails};

/// Where the records of segments stand, in memory.
const LAYOUTS_BYTES: usize = 32 << 20;

/// Reads the second tier for all partitions of this broker. Clones are the same.
#[derive(Clone, Debug)]
pub struct Reader(Arc<Parts>);

/// What a [`Reader`] is made of.
#[derive(Debug)]
pub struct ReaderParts {
    pub store: Arc<dyn ObjectStore>,
    pub clock: Clock,
    pub host: Host,
    pub config: Arc<LiveConfig>,
    pub files: Arc<dyn FileSystem>,
    /// For what was read; nobody else writes there. It is emptied.
    pub folder: PathBuf,
}

/// What a read found.
#[derive(Debug)]
pub struct RemoteRead {
    pub read: LogRead,
    /// Set for [`Isolation::ReadCommitted`] only.
    pub aborted: Option<Vec<AbortedTxn>>,
    /// The time was up, and nothing was read. What is wanted is on its way, for whoever asks again.
    pub is_late: bool,
}

#[derive(Debug)]
struct Parts {
    source: Source,
    host: Host,
    cache: Arc<Cache>,
    lists: Lists,
    layouts: Kept<Uuid, Arc<Layout>>,
    fetched_layouts: Once<Uuid, Arc<Layout>>,
    fetched_pieces: Once<PieceId, Piece>,
    fetched_chunks: Once<(Uuid, u32), Bytes>,
    expanded: Expanded,
    trails: Trails,
    runs: Runs,
}

impl Reader {
    /// Waits for the disk.
    ///
    /// # Errors
    /// The folder cannot be made or emptied.
    pub fn new(parts: ReaderParts) -> io::Result<Self> {
        let ReaderParts { store, clock, host, config, files, folder } = parts;
        let bytes_max = config.get().broker.remote.cache.bytes_max.0;
        Ok(Self(Arc::new(Parts {
            source: Source::new(store, clock, config),
            host,
            cache: Arc::new(Cache::new(files, folder, bytes_max)?),
            lists: Lists::default(),
            layouts: Kept::new(LAYOUTS_BYTES),
            fetched_layouts: Once::default(),
            fetched_pieces: Once::default(),
            fetched_chunks: Once::default(),
            expanded: pieces::expanded(),
            trails: Trails::default(),
            runs: Runs::default(),
        })))
    }

    /// Batches from the one with `plan.from` on, as [`Partition::read`] answers them where the disk has
    /// them.
    ///
    /// # Errors
    /// The offset is not in the store; or the store failed for longer than anybody waits.
    pub async fn read(
        &self,
        partition: &Partition,
        plan: ReadPlan,
        until: MonoTime,
    ) -> Result<RemoteRead, ReadFailure> {
        let shelf = Shelf::of(partition)?;
        if plan.from < shelf.start || plan.from >= shelf.copied {
            return Err(ReadFailure::OutOfRange {
                offset: plan.from,
                start: shelf.start,
                end: shelf.copied,
            });
        }
        let reading = async {
            let read = self.0.read(&shelf, &plan).await?;
            let aborted = match plan.isolation {
                Isolation::ReadCommitted => {
                    let local = |from, upto| transactions::of_disk(partition, from, upto);
                    let range = plan.from..read.next_offset;
                    Some(self.0.aborted(shelf, range, local, || Shelf::of(partition)).await?)
                }
                _ => None,
            };
            Ok(RemoteRead { read, aborted, is_late: false })
        };
        tokio::select! {
            biased;
            read = reading => read,
            () = self.0.source.sleep_until(until) => {
                let aborted = (plan.isolation == Isolation::ReadCommitted).then(Vec::new);
                Ok(RemoteRead { read: nothing(plan.from), aborted, is_late: true })
            }
        }
    }

    /// The first record of this time or a later one, in either tier.
    ///
    /// # Errors
    /// [`ReadFailure::Late`], or as [`Self::read`].
    pub async fn offset_for_time(
        &self,
        partition: &Partition,
        time: Timestamp,
        until: MonoTime,
    ) -> Result<Option<TimestampedOffset>, ReadFailure> {
        let disk = || times::of_disk(partition, time);
        let looking = self.0.first_since(time, disk, || Shelf::of(partition));
        tokio::select! {
            biased;
            found = looking => found,
            () = self.0.source.sleep_until(until) => Err(ReadFailure::Late),
        }
    }

    /// Requests to the store that are under way or wait for their turn.
    #[must_use]
    pub fn requests(&self) -> usize {
        self.0.source.asked()
    }

    /// How long the limit on bytes has held up reads.
    #[must_use]
    pub fn throttled(&self) -> Throttled {
        self.0.source.throttled()
    }
}

const fn nothing(at: Offset) -> LogRead {
    LogRead { slices: Vec::new(), first_offset: at, next_offset: at, bytes: 0 }
}

impl Parts {
    async fn read(
        self: &Arc<Self>,
        shelf: &Shelf,
        plan: &ReadPlan,
    ) -> Result<LogRead, ReadFailure> {
        let trail = (shelf.topic_id, shelf.partition, plan.from);
        let waits = !self.is_here(shelf, plan.from);
        let now = self.source.now();
        let fetching = self.trails.plan(trail, waits, self.cache.bytes_max(), now);
        if fetching.ahead > 0 {
            tokio::spawn(Arc::clone(self).read_ahead(*shelf, plan.from, fetching));
        }
        let mut read = nothing(plan.from);
        while read.next_offset < shelf.copied {
            let (at, left) = (read.next_offset, plan.bytes_max.saturating_sub(read.bytes));
            // Who has something does not wait for more.
            if !read.is_empty() && (left == 0 || !self.is_here(shelf, at)) {
                break;
            }
            let Some(segment) = self.segment(shelf, at).await? else { break };
            let end = segment.to;
            let min_one = if read.is_empty() { plan.min_one } else { MinOneBatch::No };
            let Some((piece, found)) =
                self.stretch(segment, at, (left, min_one), fetching.bytes).await?
            else {
                read.next_offset = end;
                continue;
            };
            if found.bytes == 0 {
                break;
            }
            if read.is_empty() {
                read.first_offset = found.first_offset;
            }
            read.bytes += found.bytes;
            read.next_offset = found.next_offset;
            let Found { position, bytes: len, .. } = found;
            read.slices.push(LogSlice::File { file: piece.file, position, len });
        }
        self.trails.go_on(trail, read.next_offset, read.bytes, self.source.now());
        Ok(read)
    }

    /// Whether the record at `from` can be read without asking the store.
    fn is_here(&self, shelf: &Shelf, from: Offset) -> bool {
        let layout = self.known_segment(shelf, from).and_then(|it| self.layouts.get(&it.id));
        layout.is_some_and(|it| self.cache.range(it.segment.id, it.position_of(from)).is_some())
    }

    /// Batches of one segment, and the piece that has them.
    async fn stretch(
        self: &Arc<Self>,
        segment: Segment,
        from: Offset,
        wanted: (u32, MinOneBatch),
        piece_bytes: u64,
    ) -> Result<Option<(Piece, Found)>, ReadFailure> {
        let layout = self.layout(segment).await?;
        let (id, mut position) = (layout.segment.id, layout.position_of(from));
        loop {
            let of = Arc::clone(&layout);
            let look = move |piece: Piece| {
                let found = pieces::find(&piece, &of.segment, position, from, wanted);
                (piece, found)
            };
            // Each way to the disk's threads takes its time: what is open is searched at once, as a log is,
            // and what is here is opened and searched in one go.
            let (cache, search) = (Arc::clone(&self.cache), look.clone());
            let here = match self.cache.ready(id, position) {
                Some(piece) => Some(search(piece)),
                None => self.host.on_disk(move || cache.open(id, position).map(search)).await?,
            };
            let (piece, found) = match here {
                Some(looked) => looked,
                None => {
                    let piece = match self.coming(id, position) {
                        Some((_, coming)) => coming,
                        None => match layout.piece(position, piece_bytes) {
                            Some(range) => self.fetch_in_order(&layout, range),
                            None => return Ok(None),
                        },
                    };
                    let piece = piece.await?;
                    self.host.on_disk(move || look(piece)).await?
                }
            };
            let start = piece.range.start;
            if found.is_err() {
                // The next reader fetches it again.
                let cache = Arc::clone(&self.cache);
                self.host.on_disk(move || cache.forget(id, start)).await?;
            }
            let Some(found) = found.map_err(ReadFailure::disk)? else {
                position = piece.range.end;
                layout.learn(from, position);
                continue;
            };
            if found.is_end {
                self.cache.was_read(id, start);
            }
            return Ok(Some((piece, found)));
        }
    }

    async fn layout(self: &Arc<Self>, segment: Segment) -> Result<Arc<Layout>, ReadFailure> {
        match self.layouts.get(&segment.id) {
            Some(layout) => Ok(layout),
            None => self.lay_out(segment).await,
        }
    }

    /// Begins to fetch a layout, unless it is on its way.
    fn lay_out(self: &Arc<Self>, segment: Segment) -> Waiting<Arc<Layout>> {
        let (id, parts) = (segment.id, Arc::clone(self));
        self.fetched_layouts.fetch(id, pieces::lay_out(parts, segment))
    }

    /// The piece with the batch at `position`; `None` behind the last one.
    async fn piece(
        self: &Arc<Self>,
        layout: &Arc<Layout>,
        position: u64,
        bytes: u64,
    ) -> Result<Option<Piece>, ReadFailure> {
        let (cache, segment) = (Arc::clone(&self.cache), layout.segment.id);
        if let Some(piece) = self.host.on_disk(move || cache.open(segment, position)).await? {
            return Ok(Some(piece));
        }
        match layout.piece(position, bytes) {
            Some(range) => self.fetch(layout, range).await.map(Some),
            None => Ok(None),
        }
    }

    /// The piece with this byte that is on its way, and where it stands.
    fn coming(&self, segment: Uuid, position: u64) -> Option<(Range<u64>, Waiting<Piece>)> {
        let has = |id: &PieceId| id.segment == segment && id.range.contains(&position);
        self.fetched_pieces.find(has).map(|(id, coming)| (id.range, coming))
    }

    /// Begins to fetch a piece, unless it is on its way.
    fn fetch(self: &Arc<Self>, layout: &Arc<Layout>, range: Range<u64>) -> Waiting<Piece> {
        let id = PieceId { segment: layout.segment.id, range: range.clone() };
        self.fetched_pieces.fetch(id, pieces::fetch(Arc::clone(self), Arc::clone(layout), range))
    }

    /// The same for somebody who will want the next one, too.
    fn fetch_in_order(self: &Arc<Self>, layout: &Arc<Layout>, range: Range<u64>) -> Waiting<Piece> {
        let id = PieceId { segment: layout.segment.id, range: range.clone() };
        self.fetched_pieces.fetch_with(id, || {
            let of_run = Runs::order(self, layout, range.clone());
            let alone = pieces::fetch(Arc::clone(self), Arc::clone(layout), range);
            of_run.or_else(|_| alone)
        })
    }

    /// Begins to fetch what a reader wants now, and what it will want next, also of later segments.
    async fn read_ahead(self: Arc<Self>, shelf: Shelf, from: Offset, plan: Plan) {
        if let Err(error) = self.try_read_ahead(&shelf, from, plan).await {
            tracing::debug!(%error, "nothing is read ahead of a reader of the second tier");
        }
    }

    /// Small segments are many: one after the other, their layouts would take longer than their records.
    async fn lay_out_ahead(
        self: &Arc<Self>,
        shelf: &Shelf,
        mut from: Offset,
        plan: Plan,
    ) -> Result<(), ReadFailure> {
        let mut bytes = 0;
        while bytes <= plan.ahead && from < shelf.copied {
            let Some(segment) = self.segment(shelf, from).await? else { break };
            from = segment.to;
            bytes += segment.bytes.max(plan.bytes);
            if self.layouts.get(&segment.id).is_none() {
                // It goes on without anybody who waits.
                drop(self.lay_out(segment));
            }
        }
        Ok(())
    }

    async fn try_read_ahead(
        self: &Arc<Self>,
        shelf: &Shelf,
        mut from: Offset,
        plan: Plan,
    ) -> Result<(), ReadFailure> {
        self.lay_out_ahead(shelf, from, plan).await?;
        let (mut there, mut bytes) = (0, plan.bytes);
        while there < plan.ahead && from < shelf.copied {
            let Some(segment) = self.segment(shelf, from).await? else { break };
            let layout = self.layout(segment).await?;
            let (id, mut position) = (layout.segment.id, layout.position_of(from));
            while there < plan.ahead {
                let coming = || self.coming(id, position).map(|(range, _)| range);
                let end = match self.cache.range(id, position).or_else(coming) {
                    Some(range) => range.end,
                    None => {
                        let Some(range) = layout.piece(position, bytes) else { break };
                        let is_ahead = there > 0;
                        if is_ahead && !self.source.has_room_ahead(self.fetched_pieces.begun()) {
                            return Ok(());
                        }
                        let end = range.end;
                        // It goes on without anybody who waits.
                        drop(self.fetch_in_order(&layout, range));
                        end
                    }
                };
                // Small segments are many: each counts as a piece, but for the one that is read now.
                let least = if there > 0 { plan.bytes } else { 0 };
                there += (end - position).max(least);
                (position, bytes) = (end, plan.bytes_ahead);
            }
            from = layout.segment.to;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
