//! `consume --group`: read what the group gives us, commit what was written, leave in order.
//!
//! Owns: the loop of join, read, heartbeat, commit and rejoin, and where each partition goes on. Never:
//! divides partitions (`member`), waits for stdout without a heartbeat. Invariants: a commit names only
//! offsets whose records stdout has taken; every partition has a committed offset from the first
//! moment on, so that whoever comes next goes on there, and not at the end that he finds.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::Client;
use ottla_client::fetcher::{Fetcher, Place, Span};
use ottla_client::groups::Committed;
use ottla_client::member::{Member, MemberSettings, Standing};
use ottla_client::offsets::Partition;
use ottla_client::wait::Trouble;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

use super::Plan;
use super::sink::{Flow, LAST_WORD, Sink, Written};
use super::spans::{self, Unavailable};
use crate::context::warn;
use crate::failure::Failure;
use crate::interruption::interruption;
use crate::settings::Settings;

#[derive(Clone, Debug)]
pub(super) struct LoopSettings {
    member: MemberSettings,
    heartbeat: Duration,
    /// `None`: never.
    commit: Option<Duration>,
    /// How often the member that divided the partitions looks whether there are more.
    metadata_age: Duration,
}

pub(super) fn settings(
    settings: &Settings,
    group: &str,
    topics: Vec<String>,
) -> Result<LoopSettings, Failure> {
    let commits = settings.switch("enable.auto.commit")?.unwrap_or(true);
    let commit = settings.millis("auto.commit.interval.ms", 5_000)?;
    Ok(LoopSettings {
        member: MemberSettings {
            group: group.to_owned(),
            topics,
            instance: settings.get("group.instance.id").map(str::to_owned),
            session_timeout: settings.millis("session.timeout.ms", 45_000)?,
            rebalance_timeout: settings.millis("max.poll.interval.ms", 60_000)?,
        },
        heartbeat: settings.millis("heartbeat.interval.ms", 3_000)?.max(Duration::from_millis(1)),
        commit: commits.then_some(commit.max(Duration::from_millis(1))),
        metadata_age: settings
            .millis("metadata.max.age.ms", 300_000)?
            .max(Duration::from_millis(1)),
    })
}

/// What is known of a partition that this member reads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Known {
    /// Up to where everything was written.
    place: Place,
    /// What the group had committed when it was last heard or told; `None`: nothing.
    committed: Option<i64>,
}

type Ledger = BTreeMap<Partition, Known>;

/// Where each partition goes on after a rebalance, as far as it can be told without asking its leader.
///
/// What this member has written itself counts as long as the committed offset is still the one that it
/// knows of: a commit may have failed, or be switched off. Any other offset is somebody else's, who has
/// read the partition meanwhile or was told to move the group.
fn known_places(
    ledger: &Ledger,
    committed: &BTreeMap<Partition, Committed>,
    assigned: &[Partition],
) -> BTreeMap<Partition, Place> {
    let place = |partition: &Partition| {
        let offset = committed.get(partition);
        match ledger.get(partition) {
            Some(known) if known.committed == offset.map(|of| of.offset) => Some(known.place),
            _ => offset.map(|of| Place { offset: of.offset, epoch: of.epoch }),
        }
    };
    assigned.iter().filter_map(|partition| Some((partition.clone(), place(partition)?))).collect()
}

/// Why the reading of one assignment ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Pause {
    Rejoin,
    End(Flow),
}

/// A member at work.
struct Worker<'a> {
    client: &'a Arc<Client>,
    settings: &'a LoopSettings,
    plan: &'a Plan,
    member: &'a Member,
    written: Written,
}

pub(super) async fn run(
    client: &Arc<Client>,
    settings: LoopSettings,
    plan: &Plan,
    sink: &mut Sink,
    skipped: &mut Unavailable,
) -> Result<Flow, Failure> {
    let mut member = Member::new(Arc::clone(client), settings.member.clone());
    // Without a leave, the group would hold the partitions back until the session's end.
    let mut interrupted = Box::pin(interruption());
    let mut trouble: Option<Trouble> = None;
    let mut ledger = Ledger::new();
    loop {
        let joined = tokio::select! {
            joined = member.join() => joined,
            _ = &mut interrupted => {
                member.leave().await.ok();
                return Ok(Flow::Interrupted);
            }
        };
        let assigned = match joined {
            Ok(assigned) => assigned,
            // The coordinator died: its group has another one soon.
            Err(error) if error.retriable() => {
                let now = Instant::now();
                let noted = Trouble::noted(trouble, now);
                trouble = Some(noted);
                // After this the group has forgotten the member anyway.
                if noted.lasts_at(now) > settings.member.session_timeout {
                    return Err(error.into());
                }
                tokio::time::sleep_until(noted.due()).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };
        trouble = None;
        let written = sink.written();
        written.begin(BTreeMap::new());
        let worker = Worker { client, settings: &settings, plan, member: &member, written };
        let worked = tokio::select! {
            worked = worker.work(&assigned, &mut ledger, sink, skipped) => worked,
            _ = &mut interrupted => Ok(Pause::End(Flow::Interrupted)),
        };
        // What was written before a failure is committed all the same.
        let (mut pause, failure) = match worked {
            Ok(pause) => (pause, None),
            Err(failure) => (Pause::End(Flow::Done), Some(failure)),
        };
        tokio::select! {
            () = worker.halt(sink) => {}
            _ = &mut interrupted, if pause == Pause::Rejoin => {
                pause = Pause::End(Flow::Interrupted);
            }
            () = tokio::time::sleep(LAST_WORD), if pause == Pause::End(Flow::Interrupted) => {}
        }
        if let Err(failure) = worker.commit(&mut ledger).await {
            warn(&format!("the last offsets could not be committed: {}", failure.message));
        }
        if let Pause::End(flow) = pause {
            // The session would end by itself; leaving only spares the others the wait.
            member.leave().await.ok();
            return failure.map_or(Ok(flow), Err);
        }
    }
}

impl Worker<'_> {
    /// Reads what was assigned, until the group is divided anew or there is no more to read.
    async fn work(
        &self,
        assigned: &[Partition],
        ledger: &mut Ledger,
        sink: &mut Sink,
        skipped: &mut Unavailable,
    ) -> Result<Pause, Failure> {
        let begun = tokio::select! {
            begun = self.begin(assigned, ledger, skipped) => begun?,
            ended = self.beat() => return ended.map(|()| Pause::Rejoin),
        };
        // A member without partitions waits for a rebalance, unless only what is there is wanted.
        let awaits_skipped = !self.plan.is_bounded() && !skipped.is_empty();
        let waits = (assigned.is_empty() && !self.plan.exit_at_end)
            || (awaits_skipped && begun.0.is_empty());
        if awaits_skipped {
            skipped.warn();
        }
        let reading = async {
            let (spans, epochs) = begun;
            let mut fetcher =
                Fetcher::resume(Arc::clone(self.client), self.plan.fetch, spans, &epochs);
            if waits { std::future::pending().await } else { sink.take_all(&mut fetcher).await }
        };
        tokio::select! {
            flow = reading => flow.map(Pause::End),
            ended = self.beat() => ended.map(|()| Pause::Rejoin),
            ended = self.commit_now_and_then(ledger) => ended.map(|()| Pause::Rejoin),
            ended = self.watch_partitions() => ended.map(|()| Pause::Rejoin),
            ended = skipped.returned(self.client, self.plan), if awaits_skipped => {
                ended.map(|_| Pause::Rejoin)
            }
        }
    }

    /// Finds out where to read from, and notes it as the place of each partition.
    async fn begin(
        &self,
        assigned: &[Partition],
        ledger: &mut Ledger,
        skipped: &mut Unavailable,
    ) -> Result<(BTreeMap<Partition, Span>, BTreeMap<Partition, i32>), Failure> {
        let committed = match assigned {
            [] => BTreeMap::new(),
            _ => self.member.committed().await?,
        };
        let known = known_places(ledger, &committed, assigned);
        // Leaders are asked only for what they alone know: they may be away.
        let unknown =
            |partition: &&Partition| self.plan.is_bounded() || !known.contains_key(*partition);
        let asked: Vec<Partition> = assigned.iter().filter(unknown).cloned().collect();
        let (mut spans, unavailable) = spans::resolve(self.client, self.plan, &asked).await?;
        *skipped = unavailable;
        let mut places = BTreeMap::new();
        for partition in assigned.iter().filter(|partition| !skipped.contains(partition)) {
            let span = spans.entry(partition.clone()).or_insert(Span { from: 0, until: None });
            let place = known.get(partition).copied().unwrap_or_else(|| Place::at(span.from));
            span.from = place.offset;
            places.insert(partition.clone(), place);
        }
        *ledger = places
            .iter()
            .map(|(partition, place)| {
                let committed = committed.get(partition).map(|committed| committed.offset);
                (partition.clone(), Known { place: *place, committed })
            })
            .collect();
        let epochs = places.iter().map(|(partition, place)| (partition.clone(), place.epoch));
        let epochs = epochs.collect();
        self.written.begin(places);
        Ok((spans, epochs))
    }

    /// Shows that this member is alive, until it has to join again.
    async fn beat(&self) -> Result<(), Failure> {
        let mut beats = every(self.settings.heartbeat);
        loop {
            beats.tick().await;
            if self.member.heartbeat().await? == Standing::Rejoin {
                return Ok(());
            }
        }
    }

    async fn commit_now_and_then(&self, ledger: &mut Ledger) -> Result<(), Failure> {
        let Some(period) = self.settings.commit else { return std::future::pending().await };
        // The first tick is at once: the places where reading began are committed, too.
        let mut ticks = every(period);
        loop {
            ticks.tick().await;
            if self.commit(ledger).await? == Standing::Rejoin {
                return Ok(());
            }
        }
    }

    /// Commits what has changed, and notes every place.
    async fn commit(&self, ledger: &mut Ledger) -> Result<Standing, Failure> {
        let mut changed = BTreeMap::new();
        for (partition, place) in self.written.places() {
            if let Some(known) = ledger.get_mut(&partition) {
                known.place = place;
                if known.committed != Some(place.offset) {
                    changed.insert(partition, place);
                }
            }
        }
        if self.settings.commit.is_none() {
            return Ok(Standing::Stable);
        }
        let standing = self.member.commit(&changed).await?;
        if standing == Standing::Stable {
            for (partition, place) in changed {
                if let Some(known) = ledger.get_mut(&partition) {
                    known.committed = Some(place.offset);
                }
            }
        }
        Ok(standing)
    }

    /// Ends when there are partitions that nobody has been given.
    async fn watch_partitions(&self) -> Result<(), Failure> {
        let mut looks = every(self.settings.metadata_age);
        looks.reset();
        loop {
            looks.tick().await;
            match self.member.must_divide_anew().await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                // The next look may be luckier.
                Err(error) if error.retriable() => {}
                Err(error) => return Err(error.into()),
            }
        }
    }

    /// Stops the writing between two records. A reader that is slow keeps it waiting, and the member goes
    /// on to show that it is alive.
    async fn halt(&self, sink: &Sink) {
        let beats = async {
            let mut beats = every(self.settings.heartbeat);
            loop {
                beats.tick().await;
                // That the others wait is known already.
                self.member.heartbeat().await.ok();
            }
        };
        tokio::select! {
            () = sink.halt() => {}
            () = beats => {}
        }
    }
}

fn every(period: Duration) -> Interval {
    let mut interval = interval(period);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_counts_until_somebody_else_commits() {
        let partition = |index: i32| ("t".to_owned(), index);
        let known = |place: i64, committed| Known { place: Place::at(place), committed };
        let ledger = Ledger::from([
            (partition(0), known(50, Some(40))),
            (partition(1), known(50, Some(40))),
            (partition(2), known(50, None)),
            (partition(3), known(50, Some(40))),
        ]);
        let committed = BTreeMap::from([
            (partition(0), Committed::at(40)),
            (partition(1), Committed::at(60)),
            (partition(4), Committed { epoch: 3, ..Committed::at(7) }),
        ]);
        let assigned: Vec<Partition> = (0..6).map(partition).collect();
        let places = known_places(&ledger, &committed, &assigned);
        let expected = BTreeMap::from([
            (partition(0), Place::at(50)),
            (partition(1), Place::at(60)),
            (partition(2), Place::at(50)),
            (partition(4), Place { offset: 7, epoch: 3 }),
        ]);
        assert_eq!(places, expected, "3 was taken back, 5 is new to everybody");
    }
}
