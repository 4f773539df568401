//! Compares a replica's searches by time with the records that it serves.

use std::io;

use super::batch::Record;
use super::judge::Read;
use super::requests;
use super::tree::Tree;
use crate::client::{Connection, Isolation};
use crate::scenario::random::admin::PartitionView;
use crate::scenario::random::world::World;

/// Asks for the first record with the highest timestamp.
const MAX_TIMESTAMP: i64 = -3;
const NOT_FOUND: i64 = -1;

pub(super) async fn check(
    world: &World,
    replica: &mut Connection,
    (view, node): (&PartitionView, i32),
    before: &Read,
) -> io::Result<()> {
    let times = Vec::from_iter(records(before).map(|record| record.timestamp));
    let Some(time) = world.pick(&times) else { return Ok(()) };
    // As in Kafka, the highest timestamp is that of the local segments, with their trimmed records.
    let is_whole = before.log_start == 0 && !world.setup.has_tiered_storage();
    let highest = if is_whole { MAX_TIMESTAMP } else { time };
    let time = world.pick(&[time, time + 1, highest]).unwrap_or(time);
    let found = requests::list_offset(replica, view, time).await?;
    // Also as in Kafka, there is no result if that record is not committed yet.
    let end = world.model.with_tree(view, Tree::end);
    let may_be_uncommitted = time == MAX_TIMESTAMP && end > before.high_watermark;
    if found == expected(before, time) || (found == NOT_FOUND && may_be_uncommitted) {
        return Ok(());
    }
    // An append, retention or the cleaner may have come in between.
    let is_gap = |offsets| world.model.with_tree(view, |tree| tree.is_gap(offsets));
    let (after, _) = requests::read(replica, view, Isolation::ReadUncommitted, is_gap).await?;
    if records(before).eq(records(&after)) {
        let wanted = expected(before, time);
        let message = format!("{} on n{node}: time {time} is at {wanted}, not {found}", view.name);
        world.fail("safety-replica-time", message);
    }
    Ok(())
}

/// As in Kafka, markers count.
fn records(read: &Read) -> impl Iterator<Item = &Record> {
    let all = read.batches.iter().flat_map(|served| &served.batch.records);
    all.filter(|record| record.offset >= read.log_start)
}

fn expected(read: &Read, time: i64) -> i64 {
    let highest = records(read).map(|record| record.timestamp).max().unwrap_or_default();
    let time = if time == MAX_TIMESTAMP { highest } else { time };
    records(read).find(|record| record.timestamp >= time).map_or(NOT_FOUND, |record| record.offset)
}
