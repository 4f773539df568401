//! The end of a run with a mirror: every transition must end, and every partition pass the comparison.
//!
//! An error here means "not yet", and is a violation only after the timeout.

use std::cell::Cell;
use std::collections::{BTreeSet, VecDeque};
use std::io::{self, Error, ErrorKind};
use std::slice;

use ottla_mirroring_model::admin::{Operation, PartitionStatus, Phase, Request, Verdict};
use ottla_protocol::ErrorCode;
use ottla_protocol::records::{self, BatchIter};

use super::actions::PROMOTE;
use super::comparison::{Batch, Comparison, Cutover, Log};
use super::source::{self, CONTENTS};
use super::{NAME, Topic, admin, clients};
use crate::client::{Connection, Isolation, Target, decode_records};
use crate::scenario::random::admin::{check_code, view};
use crate::scenario::random::copies;
use crate::scenario::random::world::{World, now, sleep, wait_until};
use crate::transactions::TransactionResult;

/// A request that a cut has swallowed must time out first.
const TIMEOUT: u64 = 60_000;
const FETCH_BYTES: i32 = 64 << 10;

/// Checks every topic, promotes those that are still mirrored, and checks them again.
pub(in crate::scenario::random) async fn check(world: &World) -> Option<()> {
    let mirror = world.mirror.as_ref()?;
    let has_producers = || mirror.topics.iter().any(|topic| topic.is_producing.get());
    wait_until(TIMEOUT, || mirror.actions_running.get() == 0 && !has_producers()).await;
    let mut promoted = Vec::new();
    // A reversal cannot continue from a log that has lost what it wrote back.
    let can_converge = |topic: &&Topic| !(topic.was_reversed.get() && topic.has_lasting_loss.get());
    for topic in mirror.topics.iter().filter(can_converge) {
        if retry(world, topic, async || check_topic(world, topic).await).await? == Phase::Mirroring
        {
            let id = &Cell::new(world.next_value());
            retry(world, topic, async || verify(world, topic, id).await).await?;
            let promote = async || admin::change(world, slice::from_ref(topic), PROMOTE).await;
            retry(world, topic, promote).await?;
            promoted.push(topic);
        }
    }
    for topic in promoted {
        retry(world, topic, async || check_topic(world, topic).await).await?;
    }
    Some(())
}

async fn retry<T>(
    world: &World,
    topic: &Topic,
    step: impl AsyncFn() -> io::Result<T>,
) -> Option<T> {
    let deadline = now() + TIMEOUT;
    loop {
        match step().await {
            Ok(result) => return Some(result),
            Err(_) if now() < deadline => sleep(700).await,
            Err(error) => {
                world.fail("mirror-progress", format!("{}: {error}", topic.name));
                return None;
            }
        }
    }
}

fn require(holds: bool, otherwise: impl FnOnce() -> String) -> io::Result<()> {
    if holds { Ok(()) } else { Err(Error::other(otherwise())) }
}

/// The copy has passed the comparison, so the mirror's own must agree.
async fn verify(world: &World, topic: &Topic, next_id: &Cell<u64>) -> io::Result<()> {
    let id = next_id.get();
    let request =
        Request::Verify { mirror: NAME.to_owned(), topics: vec![topic.name.to_owned()], id };
    let status = admin::ask_status(world, topic, &request).await?;
    status.partitions.iter().try_for_each(|one| {
        let verification = one.verification.as_ref().filter(|found| found.id == id);
        let result = verification.and_then(|found| found.result.as_ref());
        // The balancer may have moved the leader meanwhile.
        if let Some(Verdict::Unknown(_)) = result {
            next_id.set(world.next_value());
        }
        // A power loss has brought back records that the source had deleted, and the copy with it.
        let target = Target { topic: topic.name, partition: one.partition };
        let trimmed_before = topic.partition(target).borrow().trimmed_before;
        let is_expected = match result {
            Some(Verdict::Differs(cause)) => {
                cause.starts_with("only the source has offsets")
                    && one.source_start.is_some_and(|start| start < trimmed_before)
            }
            // The source's producers may go on after a failover.
            Some(Verdict::Unknown(cause)) => cause.contains("after the cutover"),
            other => other.is_some(),
        };
        require(is_expected, || format!("{one:?}"))
    })
}

async fn check_topic(world: &World, topic: &Topic) -> io::Result<Phase> {
    let (status, topics) = (admin::status(world, topic).await?, slice::from_ref(topic));
    let (phase, has_failed) = (status.phase, status.partitions.iter().any(|one| one.is_failed));
    if phase == Phase::Paused || has_failed {
        admin::change(world, topics, Operation::Resume { skip_deleted: true }).await?;
    } else if phase == Phase::Reversing {
        admin::change(world, topics, Operation::Reverse { finish: true }).await?;
    } else if status.waiting_for.as_ref().is_some_and(|what| what.starts_with("the other topics")) {
        // One of them may have failed, and is resumed only after this one.
        admin::change(world, topics, PROMOTE).await?;
    }
    let is_settled = matches!(phase, Phase::Mirroring | Phase::Promoted) && !has_failed;
    require(is_settled, || format!("{status:?}"))?;
    let is_failover = status.partitions.iter().any(|one| one.failover.is_some());
    let mut gaps = 0;
    for target in topic.targets() {
        if let Some(one) = status.partitions.iter().find(|one| one.partition == target.partition) {
            let checked = check_partition(world, topic, target, one).await;
            gaps += checked.map_err(|error| Error::other(format!("{error}; {phase:?} {one:?}")))?;
        } else {
            let is_promised = !is_failover && topic.partition(target).borrow().promised_end > 0;
            require(phase == Phase::Promoted && !is_promised, || format!("{target:?} is missing"))?;
        }
    }
    world.note(format!("mirror: {} is checked: {phase:?}, {gaps} gaps", topic.name));
    if phase == Phase::Promoted && !topic.has_lasting_loss.get() {
        let counts = &mut world.counts.borrow_mut().mirror;
        let losses = status.partitions.iter().flat_map(|one| &one.failover);
        counts.aborts += losses.map(|loss| loss.aborted_producers.len()).sum::<usize>();
        counts.gaps += gaps;
        counts.failovers += usize::from(is_failover);
        counts.promotions += usize::from(!is_failover);
    }
    Ok(phase)
}

/// Returns the number of gaps in the copy.
async fn check_partition(
    world: &World,
    topic: &Topic,
    target: Target<'_>,
    status: &PartitionStatus,
) -> io::Result<usize> {
    let cutover = match (status.cutover, &status.failover) {
        (None, _) => Cutover::None,
        (Some(at), None) => Cutover::Promotion(at),
        (Some(at), Some(_)) => Cutover::Failover(at),
    };
    let leader = &mut clients::connect_to_leader(world, target).await?;
    let code = clients::write(world, topic, target, leader).await?;
    let expected =
        if cutover == Cutover::None { ErrorCode::PolicyViolation } else { ErrorCode::None };
    require(code == expected, || format!("a write gets {code:?}"))?;
    let source = &mut read_log(&mut source::connect().await?, target).await?;
    let copy = &read_log(leader, target).await?;
    if cutover == Cutover::None {
        let (ours, theirs) = (copy.start..copy.end, source.start..source.end);
        require(ours.start >= theirs.start && ours.end == theirs.end, || {
            format!("the copy has {ours:?} of {theirs:?}")
        })?;
        require(status.lag_records == Some(0) && status.problem.is_none(), || "lags".to_owned())?;
    } else if topic.has_lasting_loss.get() {
        return Ok(0);
    }
    source.start = source.start.max(topic.partition(target).borrow().trimmed_before);
    let compared = Comparison {
        source,
        copy,
        known: &topic.partition(target).borrow(),
        cutover,
        is_compacted: topic.is_compacted,
        was_reversed: topic.was_reversed.get(),
        had_loss: topic.had_loss.get(),
    }
    .check();
    if let Err(found) = compared {
        world.fail(found.check, format!("{target:?} with {cutover:?}: {}", found.message));
    }
    if topic.has_transactions
        && Some(read_committed(leader, target, copy).await?) != copy.committed()
    {
        world.fail(
            "mirror-transactions",
            format!("{target:?}: read_committed contradicts the markers"),
        );
    }
    let isr = view(leader).await?.find(target).ok_or(ErrorKind::NotFound)?.isr.clone();
    for node in isr.into_iter().filter(|_| !topic.is_compacted) {
        let stored = copies::records(world, world.machine(node), target);
        let first = stored.first().map_or(copy.end, |(offset, _)| *offset);
        let from = if topic.is_tiered.get() { copy.start.max(first) } else { copy.start };
        let is_kept = |(offset, _): &(i64, u64)| *offset >= from;
        let is_same =
            stored.into_iter().filter(is_kept).eq(copy.records().into_iter().filter(is_kept));
        require(is_same, || format!("n{node} is in sync, but has other records"))?;
    }
    Ok(copy.gaps())
}

async fn read_log(via: &mut Connection, target: Target<'_>) -> io::Result<Log> {
    let (start, end) = (via.earliest(target).await?, via.latest(target).await?);
    let (mut batches, mut next) = (Vec::new(), start);
    while next < end {
        let fetched =
            via.fetch_batches(Isolation::ReadUncommitted, target, next, FETCH_BYTES).await?;
        check_code(ErrorCode::from_code(fetched.error_code))?;
        let (bytes, from) = (fetched.records.unwrap_or_default(), next);
        for batch in BatchIter::new(&bytes).map_while(Result::ok) {
            next = batch.header().next_offset().get();
            if batch.header().records_count > 0 {
                batches.push(decode(target, &batch)?);
            }
        }
        require(next > from, || format!("nothing to fetch at {from} of {end}"))?;
    }
    Ok(Log { start, end, batches })
}

fn decode(target: Target<'_>, batch: &records::Batch<'_>) -> io::Result<Batch> {
    const COMMIT_KEY: &[u8] = &[0, 0, 0, 1];
    let (header, mut marker) = (batch.header(), None);
    if header.attributes.is_control() {
        let records = batch.records(1 << 10).map_err(Error::other)?;
        let commits = records.iter().flatten().any(|record| record.key == Some(COMMIT_KEY));
        marker = Some(if commits { TransactionResult::Commit } else { TransactionResult::Abort });
    }
    Ok(Batch {
        base: header.base_offset.get(),
        next: header.next_offset().get(),
        contents: batch.bytes()[CONTENTS..].to_vec().into(),
        transaction: header.attributes.is_transactional().then_some(header.producer_id.0),
        marker,
        records: decode_records(target, batch.bytes(), 0, VecDeque::new())?.0,
    })
}

async fn read_committed(
    via: &mut Connection,
    target: Target<'_>,
    log: &Log,
) -> io::Result<BTreeSet<(i64, u64)>> {
    let (mut records, mut next) = (BTreeSet::new(), log.start);
    while next < log.end {
        let fetched = via.fetch_as(Isolation::ReadCommitted, target, next, FETCH_BYTES).await?;
        require(fetched.next > next, || format!("read_committed stops at {next} of {}", log.end))?;
        next = fetched.next;
        records.extend(fetched.records.into_iter().filter(|(offset, _)| *offset < log.end));
    }
    Ok(records)
}
