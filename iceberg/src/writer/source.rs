//! Reads the committed records of one partition for a table, from the disk or from tiered storage.

use std::sync::Arc;
use std::time::Duration;

use ottla_config::topic::Durability;
use ottla_iceberg_model::cursor::{Chunk, Cursor};
use ottla_iceberg_model::position::Position;
use ottla_iceberg_model::status::Problem;
use ottla_protocol::model::{LeaderEpoch, Offset, PartitionId};
use ottla_protocol::records::BatchHeader;
use ottla_replication::partition::{Isolation, Partition, PartitionError, ReadPlan};
use ottla_storage::{AbortedTxn, LogRead, LogSlice, MinOneBatch, ReadError};

use crate::context::{Context, TopicTable};
use crate::lifecycle;
use crate::parts::IcebergParts;

const CHUNK_BYTES: u32 = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(20);
const FLUSH_POLL: Duration = Duration::from_millis(5);
const NOT_LEADER: &str = "its leader is changing or its disk is unavailable";

pub(super) struct Source {
    pub(super) cursor: Cursor,
    partition: Arc<Partition>,
    /// The position was compared with the log in this epoch.
    epoch: LeaderEpoch,
    /// With `page-cache`, a power loss could otherwise remove records that the table has.
    needs_flush: bool,
}

impl Source {
    pub(super) async fn open(
        context: &Context,
        table: &TopicTable,
        index: i32,
        position: Option<Position>,
    ) -> Result<Self, Problem> {
        let (parts, topic) = (&context.parts, table.topic_id);
        let failed = || Problem::in_partition(index, NOT_LEADER);
        let entry = parts.topics.by_id(topic).ok_or_else(failed)?;
        let partition = entry.leader_partition(index).map_err(|_| failed())?;
        let (epoch, marks) = (partition.leader_epoch(), partition.watermarks());
        let first = || {
            let now = marks.log_start.0..marks.high_watermark.0;
            let then = lifecycle::start(context, table, index).unwrap_or_else(|| now.clone());
            let next = then.start.min(now.start);
            Position {
                next,
                epochs_start: next,
                initial_end: then.end.min(now.end),
                ..Position::default()
            }
        };
        let mirrored =
            entry.mirror.as_ref().and_then(|mirror| mirror.partition(PartitionId(index)));
        let cursor = Cursor {
            partition: index,
            position: position.unwrap_or_else(first),
            end: marks.last_stable.0,
            // A skip moves the start, and those records are missing from the table too.
            mirrored_start: mirrored
                .filter(|copy| copy.skipped.is_none())
                .map_or(0, |copy| copy.start.0),
            mirrored_end: mirrored.map_or(0, |copy| copy.cutover.map_or(i64::MAX, Offset::get)),
            restored_end: parts
                .metadata
                .image()
                .restore_point(topic, PartitionId(index))
                .map(|point| point.end.0),
            now: parts.clock.now().wall,
            gaps: Vec::new(),
        };
        let needs_flush = entry.config.durability == Durability::PageCache;
        let mut source = Self { cursor, partition, epoch, needs_flush };
        let compared = parts
            .clock
            .timeout(TIMEOUT, source.rewind_if_diverged(parts))
            .await
            .ok_or_else(failed)?;
        compared.map_err(|cause| Problem::in_partition(index, cause))?;
        source.cursor.skip_deleted(marks.log_start.0);
        if needs_flush && !source.cursor.is_done() {
            source.partition.request_flush();
        }
        Ok(source)
    }

    async fn rewind_if_diverged(&mut self, parts: &IcebergParts) -> Result<(), String> {
        let behind_store = self.partition.admit_produce(0).err().filter(|refusal| {
            matches!(refusal, PartitionError::BehindStore(_) | PartitionError::AwaitsStore(_))
        });
        let (mut kept, partition) = (self.cursor.position.clone(), Arc::clone(&self.partition));
        let position = kept.clone();
        let compare = move || position.replaced_from(|offset| read_header(&partition, offset));
        let replaced = parts.host.run_blocking(compare).await.map_err(text)?;
        if let Some(offset) = replaced {
            kept.rewind(offset);
        }
        let found = self.partition.inspect(|log, marks| {
            let epoch_end = |epoch| {
                let (found, end) = log.epoch_end_offset(LeaderEpoch(epoch));
                (found != LeaderEpoch::NONE).then_some((found.0, end.0))
            };
            match log.health() {
                // The log only seems to end at the damage.
                ottla_storage::LogHealth::Damaged(damage) => Err(damage.to_string()),
                _ => {
                    let offset = kept.divergence(marks.local_start.0..marks.log_end.0, epoch_end);
                    let order = |at| self.cursor.position.epoch_order(at, self.epoch.0, epoch_end);
                    Ok(offset.or(replaced).map(|offset| (offset, order(offset))))
                }
            }
        });
        let Some((offset, epochs)) = found.map_err(text)?? else { return Ok(()) };
        // The missing records may return from tiered storage, and the table would then get them twice.
        if let Some(refusal) = behind_store {
            return Err(text(refusal));
        }
        // A deposed leader lacks committed records too, and to follow it would duplicate them.
        if self.partition.is_replicated() {
            self.partition
                .group()
                .ok_or(NOT_LEADER)?
                .confirm_leadership()
                .await
                .map_err(|_| NOT_LEADER)?;
        }
        self.check_leader()?;
        self.cursor.rewind(offset, epochs);
        Ok(())
    }

    fn check_leader(&self) -> Result<(), &'static str> {
        let is_same = self.partition.is_leader() && self.partition.leader_epoch() == self.epoch;
        if is_same { Ok(()) } else { Err(NOT_LEADER) }
    }

    pub(super) async fn read(&mut self, parts: &IcebergParts) -> Result<Chunk, Problem> {
        let read = parts.clock.timeout(TIMEOUT, self.try_read(parts)).await;
        let read =
            read.unwrap_or_else(|| Err("its disk or tiered storage does not respond".to_owned()));
        read.map_err(|cause| Problem::in_partition(self.cursor.partition, cause))
    }

    async fn try_read(&mut self, parts: &IcebergParts) -> Result<Chunk, String> {
        while self.needs_flush
            && self.partition.inspect(|log, _| log.flushed().0 < self.cursor.end).map_err(text)?
        {
            parts.sleep(FLUSH_POLL).await;
        }
        let from = Offset(self.cursor.position.next);
        let plan = ReadPlan {
            from,
            bytes_max: CHUNK_BYTES,
            isolation: Isolation::ReadCommitted,
            min_one: MinOneBatch::Yes,
        };
        let partition = Arc::clone(&self.partition);
        let local = parts.host.run_blocking(move || partition.read(plan)).await.map_err(text)?;
        let (read, aborted) = match (local, &parts.remote) {
            (Ok(local), _) => (local.read, local.aborted),
            (Err(PartitionError::Read(ReadError::Remote { .. })), Some(reader)) => {
                let deadline = parts.clock.mono().plus(TIMEOUT * 2);
                let remote = reader.read(&self.partition, plan, deadline).await.map_err(text)?;
                (remote.read, remote.aborted)
            }
            (Err(error), _) => return Err(text(error)),
        };
        self.check_leader()?;
        if read.next_offset <= from {
            return Err(format!("the log returns nothing at offset {from}"));
        }
        parts
            .host
            .run_blocking(move || load(&read, &aborted.unwrap_or_default()))
            .await
            .map_err(text)?
            .map_err(text)
    }
}

/// `None` for a batch that has left the disk or is damaged. The table has passed it, and must not wait.
fn read_header(partition: &Partition, offset: i64) -> Option<BatchHeader> {
    let plan = ReadPlan {
        from: Offset(offset),
        bytes_max: 1,
        isolation: Isolation::ReadUncommitted,
        min_one: MinOneBatch::Yes,
    };
    BatchHeader::parse(&partition.read(plan).ok()?.read.slices.first()?.to_bytes().ok()?).ok()
}

fn load(read: &LogRead, aborted: &[AbortedTxn]) -> std::io::Result<Chunk> {
    let batches = match &read.slices[..] {
        [one] => one.to_bytes()?,
        slices => {
            slices.iter().map(LogSlice::to_bytes).collect::<Result<Vec<_>, _>>()?.concat().into()
        }
    };
    let aborted =
        aborted.iter().map(|txn| ((txn.producer_id.0, txn.last_offset.0), txn.first_offset.0));
    Ok(Chunk { batches, aborted: aborted.collect(), next: read.next_offset.0 })
}

fn text(error: impl ToString) -> String {
    error.to_string()
}
