//! Compares what a `read_committed` consumer would get from each replica of a partition.
//!
//! It sends only a debugging consumer's ListOffsets and Fetch, which followers serve too. So it needs no more
//! than Read on the topic, and works with brokers of earlier releases.
//!
//! This file orders the requests. The decisions are in `watermarks`, `scan` and `verdict`.
//!
//! Invariants: every replica ends up as agreeing, differing or skipped. The agreeing ones were compared with
//! each other up to the end, whatever the others had.

mod cursor;
mod replica;
mod scan;
mod verdict;
mod watermarks;

use std::ops::Range;
use std::time::Duration;

use futures_util::future::try_join_all;

use crate::backoff::Deadline;
use crate::error::ClientError;
use crate::metadata::{Partition, PartitionView};
use crate::transport::Transport;
use cursor::Cursor;
pub use replica::Reader;
use replica::Replica;
pub use scan::CleanupPolicy;
use scan::{Next, REPLICAS_MAX, Scan};
pub use verdict::{Comparison, Delivered, Difference, Key, Remedy, Side, SkipReason, Skipped};
use watermarks::Watermarks;

/// For the keys that one partition's comparison tracks at a time.
const KEY_BYTES_MAX: usize = 32 << 20;
/// A replica that has just restarted or been elected may briefly report too high a last stable offset.
const LAST_STABLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Why the replicas were not found to agree.
#[derive(Debug)]
enum Stop {
    Differs(Difference),
    Skip(Skipped),
    Unsettled,
}

impl From<Skipped> for Stop {
    fn from(skipped: Skipped) -> Self {
        Self::Skip(skipped)
    }
}

/// Compares the replicas of one partition, up to its last stable offset at the start.
pub async fn compare<T: Transport<Error = ClientError>>(
    reader: &Reader<T>,
    partition: &Partition,
    view: &PartitionView,
    policy: CleanupPolicy,
) -> Comparison {
    let mut result = Comparison::new(view, REPLICAS_MAX);
    // After a difference, even a single replica is read: its own markers may contradict it.
    while result.agreeing.len() > usize::from(result.differences.is_empty()) {
        let replica = |broker: &i32| Replica { reader, partition, broker: *broker };
        let replicas = Vec::from_iter(result.agreeing.iter().map(replica));
        match compare_replicas(&replicas, policy).await {
            Ok((offsets, overwritten)) => {
                result.offsets = Some(offsets);
                result.overwritten = overwritten;
                break;
            }
            Err(Stop::Differs(difference)) => result.add_difference(difference),
            Err(Stop::Skip(skipped)) => result.skip(skipped),
            Err(Stop::Unsettled) => result.skip_all(&SkipReason::Unsettled),
        }
    }
    result
}

/// Returns the offsets in which the replicas agree, and [`Comparison::overwritten`].
async fn compare_replicas<T: Transport<Error = ClientError>>(
    replicas: &[Replica<'_, T>],
    policy: CleanupPolicy,
) -> Result<(Range<i64>, Option<i64>), Stop> {
    let brokers = replicas.iter().map(|replica| replica.broker).collect();
    let mut scan = Scan::new(brokers, policy, KEY_BYTES_MAX);
    let mut offsets = common_offsets(replicas).await?;
    let mut compared = offsets.clone();
    loop {
        let from = scan.first_offset().max(offsets.start);
        let deleted_below = read_round(replicas, from..offsets.end, &mut scan).await?;
        compared.start = compared.start.max(deleted_below).min(compared.end);
        match scan.end_round() {
            Next::Same { overwritten } => return Ok((compared, overwritten)),
            Next::Differs(difference) => return Err(Stop::Differs(difference)),
            Next::Unsettled => return Err(Stop::Unsettled),
            Next::Round => offsets = common_offsets(replicas).await?,
        }
    }
}

/// Waits until all replicas can serve what the furthest one serves now, and returns those offsets.
async fn common_offsets<T: Transport<Error = ClientError>>(
    replicas: &[Replica<'_, T>],
) -> Result<Range<i64>, Stop> {
    let mut deadline = None;
    loop {
        let before = try_join_all(replicas.iter().map(Replica::watermarks)).await?;
        let target = before.iter().map(|marks| marks.high_watermark).max().unwrap_or_default();
        let caught_up = replicas.iter().zip(&before).map(|(one, marks)| one.reach(target, *marks));
        let after: Vec<Watermarks> = try_join_all(caught_up).await?;
        let difference = match watermarks::common_offsets(&before, &after) {
            Ok(offsets) => return Ok(offsets),
            Err(difference) => difference,
        };
        if !deadline.get_or_insert_with(|| Deadline::after(LAST_STABLE_TIMEOUT)).pause().await {
            return Err(Stop::Differs(difference));
        }
    }
}

/// Reads all replicas side by side. Returns the offset below which retention deleted unread records, or 0.
async fn read_round<T: Transport<Error = ClientError>>(
    replicas: &[Replica<'_, T>],
    offsets: Range<i64>,
    scan: &mut Scan,
) -> Result<i64, Skipped> {
    let mut cursors = vec![Cursor::new(offsets); replicas.len()];
    let mut deleted_below = 0;
    loop {
        let Some((index, offset)) = cursor::scan_fetched(&mut cursors, scan)
            .map_err(|(index, cause)| replicas[index].skipped(SkipReason::Corrupt(cause)))?
        else {
            return Ok(deleted_below);
        };
        match replicas[index].read(offset).await? {
            replica::Read::Batches(batches) => cursors[index].add(batches),
            replica::Read::DeletedBelow(start) => {
                deleted_below = start;
                cursors.iter_mut().for_each(|cursor| cursor.skip_to(start));
                scan.skip_deleted();
            }
        }
    }
}
