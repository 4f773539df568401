//! The checks that wait for a table: it catches up or health says so, and it ends without orphans.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use ottla_balancer::{Report, Risk, RiskKind};
use ottla_broker::clock::TimeSource as _;
use ottla_protocol::records::BatchIter;

use super::comparison::Comparison;
use super::reader::{Contents, Row};
use super::{SNAPSHOT_RETENTION, Table, all};
use crate::check::{Violation, forbid};
use crate::client::Isolation;
use crate::clock::HostClock;
use crate::scenario::random::topics::Partition;
use crate::scenario::random::world::{World, now, sleep};
use crate::scenario::random::{Feature, admin, clients, expiry, truth};

/// A request to a hanging store fails after 20 s.
const DETECTION_MILLIS: u64 = 45_000;
/// Failed maintenance is retried after up to 64 s.
const PROGRESS_TIMEOUT: u64 = 80_000;
const POLL_MILLIS: u64 = 700;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Goal {
    CaughtUp,
    /// Also one snapshot, no orphan, and no complaint in the health report.
    Clean,
}

fn behind(message: impl ToString) -> Violation {
    Violation { check: "table-progress", message: message.to_string() }
}

pub(super) fn read(world: &World, table: &Table) -> Result<Contents, Violation> {
    let read = world.table_reader.borrow_mut().read(world.bucket.contents(), &table.id);
    read.map_err(|error| Violation { check: "table-snapshot", message: error.to_string() })?
        .ok_or_else(|| behind("the table does not exist"))
}

/// A gap is about the past, so it does not say that a table is stuck.
fn complaint<'a>(report: &'a Report, table: &Table) -> Option<&'a Risk> {
    report.risks.iter().find(|risk| {
        truth::is_about_table(risk)
            && risk.kind != RiskKind::TableGap
            && risk.topic.iter().chain(&risk.other_topics).any(|name| *name == table.id.topic)
    })
}

/// While the faults persist, one table must get the last acknowledged records, or health must object.
pub(in crate::scenario::random) async fn check_health(world: &World) -> Option<()> {
    let mut table = world.pick(&all(world))?;
    // An open transaction holds a table up, and a lost record never arrives.
    table.partitions.retain(|one| {
        !one.spec.has_transactions() && one.written_at.get() > 0 && !one.ledger.borrow().has_loss()
    });
    let written: Vec<_> =
        table.partitions.iter().map(|one| (one.index, one.last_offset.get())).collect();
    let since = now();
    while now() < since + DETECTION_MILLIS {
        let positions =
            read(world, &table).map(|found| found.progress.positions).unwrap_or_default();
        if written
            .iter()
            .all(|(index, last)| positions.get(index).is_some_and(|at| at.next > *last))
        {
            return Some(());
        }
        let report = admin::report(world).await?;
        if complaint(&report, &table).is_some() || !truth::is_healthy(&report) {
            return Some(());
        }
        // A request that disables it may arrive late.
        table.enable(world).await.ok()?;
        sleep(2 * POLL_MILLIS).await;
    }
    if world.changed_at.get() <= since {
        let (name, faults) = (&table.id.name, world.describe_faults());
        world
            .fail("table-healthy", format!("{name} lacks one of {written:?} with faults {faults}"));
    }
    Some(())
}

/// Needs a healed cluster whose clients write only for probes.
pub(in crate::scenario::random) async fn check_final_state(world: &World) -> Option<()> {
    for table in all(world) {
        let has_transactions = table.partitions.iter().any(|one| one.spec.has_transactions());
        if has_transactions && world.transactions_damaged.get() {
            continue;
        }
        reach(world, &table, Goal::CaughtUp).await?;
        // An orphan is deleted only after a later commit.
        clients::probe(world, PROGRESS_TIMEOUT).await;
        let rows = reach(world, &table, Goal::Clean).await?;
        world.counts.borrow_mut().table_rows += rows;
    }
    Some(())
}

/// Returns the number of rows. Every check is retried, because the table may have yet to notice a truncation.
pub(super) async fn reach(world: &World, table: &Table, goal: Goal) -> Option<usize> {
    let deadline = now() + PROGRESS_TIMEOUT;
    loop {
        match attempt(world, table, goal).await {
            Ok(rows) => return Some(rows),
            Err(_) if now() < deadline => sleep(POLL_MILLIS).await,
            Err(Violation { check, message }) => {
                world.fail(check, format!("{}: {message}", table.id.name));
                return None;
            }
        }
    }
}

async fn attempt(world: &World, table: &Table, goal: Goal) -> Result<usize, Violation> {
    if goal == Goal::CaughtUp {
        table.enable(world).await.map_err(behind)?;
    }
    let contents = read(world, table)?;
    for partition in &table.partitions {
        compare(world, partition, &contents).await?;
    }
    if goal == Goal::Clean {
        if let [_, .., last] = contents.metadata.snapshots.as_slice() {
            advance_clocks(world, last.timestamp_ms + SNAPSHOT_RETENTION.cast_signed());
            return Err(behind("old snapshots do not expire"));
        }
        forbid("table-orphan", "unused or outdated", contents.orphans.first())?;
        let report = admin::report(world).await.ok_or_else(|| behind("health does not respond"))?;
        forbid("table-healthy", "complete, but reported", complaint(&report, table))?;
    }
    Ok(contents.rows.len())
}

/// A broker whose clock had jumped may have dated a snapshot days ahead.
fn advance_clocks(world: &World, to: i64) {
    let mut longest = 0;
    for machine in &world.machines {
        let wall = HostClock::new(machine.skew.clone()).now().wall;
        let millis = (to - wall.0).max(0);
        machine.skew.jump(millis);
        longest = longest.max(millis.cast_unsigned());
    }
    world.clock_advances.borrow_mut().push(expiry::ClockAdvance { at: now(), millis: longest });
}

async fn compare(
    world: &World,
    partition: &Partition,
    contents: &Contents,
) -> Result<(), Violation> {
    let (log, end) = read_log(world, partition).await.map_err(behind)?;
    let index = partition.index;
    let position = contents.progress.position(index).unwrap_or_default();
    if position.next != end {
        return Err(behind(format!("partition {index} is at offset {} of {end}", position.next)));
    }
    expiry::update_ledger(world, partition);
    let ledger = partition.ledger.borrow();
    let comparison = Comparison {
        rows: contents.rows.iter().filter(|row| row.partition == index).copied().collect(),
        gaps: contents.gaps.iter().filter(|gap| gap.partition == index).cloned().collect(),
        initial_end: position.initial_end,
        log,
        reuses_epochs: world.setup.has(Feature::OldCopiesOfAll),
        erased: &contents.erased,
        ledger: &ledger,
    };
    comparison.check()
}

/// The committed records, and the log end offset.
async fn read_log(world: &World, partition: &Partition) -> io::Result<(BTreeSet<Row>, i64)> {
    let (mut leader, target) =
        (clients::connect_to_leader(world, partition).await?, partition.target());
    let (mut from, end) = (leader.earliest(target).await?, leader.latest(target).await?);
    let (mut log, mut epochs) = (BTreeSet::new(), BTreeMap::<i64, i32>::new());
    while from < end {
        let stored = leader.fetch_batches(Isolation::ReadCommitted, target, from, 1 << 20).await?;
        let batches = stored.records.unwrap_or_default();
        let mut stored_end = from;
        for batch in BatchIter::new(&batches).map_while(Result::ok) {
            epochs.insert(batch.header().base_offset.0, batch.header().leader_epoch.0);
            stored_end = batch.header().next_offset().0;
        }
        let fetched = leader.fetch_as(Isolation::ReadCommitted, target, from, 1 << 20).await?;
        // Two reads of tiered storage may end at different offsets.
        let next = fetched.next.min(stored_end);
        if next == from {
            return Err(io::Error::other(format!("a consumer stops at {from} of {end}")));
        }
        from = next;
        for (offset, value) in fetched.records.into_iter().filter(|(offset, _)| *offset < next) {
            let epoch = epochs.range(..=offset).next_back().map_or(-1, |(_, epoch)| *epoch);
            log.insert(Row { partition: partition.index, offset, epoch, value });
        }
    }
    Ok((log, end))
}
