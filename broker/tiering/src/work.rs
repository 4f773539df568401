//! One partition's work: a round does the next thing that is due.
//!
//! Owns: what is due: what others left, the step under way, deletion, retention, copying. Never: when a round
//! runs (the schedule says so), or a second thing at a time.

use std::sync::Arc;
use std::time::Duration;

use ottla_protocol::model::MonoTime;
use ottla_remote::Note;
use ottla_remote::note::Work as Does;

use crate::copying::{Attempt, is_copy_due, next_copy};
use crate::current::Current;
use crate::deletion::{Deletion, all_expired};
use crate::failure::Failure;
use crate::leavings::{Leavings, late_until};
use crate::led::Led;
use crate::rules::Rules;
use crate::tools::Tools;
use crate::upload::check_disk;

/// How long records are left alone that a disk has spoilt.
const SPOILT_FOR: Duration = Duration::from_secs(10 * 60);

/// What a round is for. Each kind has places of its own, so that none keeps another one waiting.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Turn {
    /// Finds out what is due, and asks no store.
    Look,
    Copy,
    /// Deletes in the store, and finds out there what is too old.
    Delete,
}

impl Turn {
    /// Whose places a step takes.
    const fn of(work: &Does) -> Self {
        if matches!(work, Does::Copy { .. }) { Self::Copy } else { Self::Delete }
    }
}

/// What a round came to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Round {
    /// There may be more to do at once, in such a turn.
    Next(Turn),
    /// Nothing is due.
    Idle,
    /// Nor will there be: the topic has no second tier, and nothing of it is left in the store.
    Over,
}

/// What this broker remembers of a partition between two rounds. It may be lost at any time.
#[derive(Debug, Default)]
pub(crate) struct Work {
    attempt: Option<Attempt>,
    leavings: Leavings,
    deletion: Deletion,
    /// Records could not be read on this disk: they are tried again then, and looked at first.
    spoilt_until: Option<MonoTime>,
    /// Copying and deleting take turns where both are due.
    has_deleted: bool,
}

impl Work {
    /// Does the next thing that is due.
    pub(crate) async fn round(
        &mut self,
        tools: &Tools,
        led: &Arc<dyn Led>,
        rules: &Rules,
        turn: Turn,
    ) -> Result<Round, Failure> {
        let done = self.go_on(tools, led, rules, turn).await;
        if done.as_ref().is_err_and(Failure::is_of_source) {
            // It is given up by the next round, and what is due beside it gets its turn.
            self.attempt = None;
            if !led.is_leader() {
                // That is why, and nothing is wrong.
                return Ok(Round::Idle);
            }
            self.spoilt_until = Some(tools.clock.now().mono.plus(SPOILT_FOR));
        }
        done
    }

    async fn go_on(
        &mut self,
        tools: &Tools,
        led: &Arc<dyn Led>,
        rules: &Rules,
        turn: Turn,
    ) -> Result<Round, Failure> {
        if !led.is_leader() {
            return Ok(Round::Idle);
        }
        if turn == Turn::Look && rules.copy.is_some() {
            roll(tools, led, rules).await?;
        }
        let mut current = Current::look(tools, led).await?;
        if !rules.is_tiered && !current.is_marked() {
            return Ok(Round::Over);
        }
        self.settle(tools, &mut current, rules).await?;
        match turn {
            Turn::Look => self.look(tools, &mut current, rules).await,
            Turn::Copy => self.copy(tools, &mut current, rules).await,
            Turn::Delete => self.delete(tools, &mut current, rules).await,
        }
    }

    async fn look(
        &mut self,
        tools: &Tools,
        current: &mut Current,
        rules: &Rules,
    ) -> Result<Round, Failure> {
        let is_ending = !rules.is_tiered || current.note.closing;
        if !is_ending && current.start < current.copied && all_expired(tools, current, rules) {
            current.start = current.copied;
            current.set().await?;
        }
        if let Some(attempt) = &self.attempt {
            return Ok(Round::Next(Turn::of(&attempt.step.work)));
        }
        let deletes = self.deletion.is_due(tools, current, rules);
        let copies =
            !is_ending && self.may_copy(tools) && is_copy_due(current, rules, tools.wall());
        Ok(match (copies, deletes) {
            (true, true) if self.has_deleted => Round::Next(Turn::Copy),
            (_, true) => Round::Next(Turn::Delete),
            (true, false) => Round::Next(Turn::Copy),
            // A copy looks after them by the way.
            (false, false) if self.leavings.are_due(tools, current) => Round::Next(Turn::Delete),
            (false, false) if !rules.is_tiered && current.note == Note::default() => Round::Over,
            (false, false) => Round::Idle,
        })
    }

    fn may_copy(&self, tools: &Tools) -> bool {
        self.spoilt_until.is_none_or(|until| tools.clock.now().mono >= until)
    }

    async fn copy(
        &mut self,
        tools: &Tools,
        current: &mut Current,
        rules: &Rules,
    ) -> Result<Round, Failure> {
        self.has_deleted = false;
        self.leavings.sweep(tools, current).await?;
        if self.attempt.is_none() && current.note.has_room() {
            let Some(work) = next_copy(current, rules, tools.wall()) else {
                current.close().await?;
                return Ok(Round::Next(Turn::Look));
            };
            if self.spoilt_until.is_some() {
                // The store gets nothing of what cannot be read to its end.
                check_disk(tools, current, work).await?;
                self.spoilt_until = None;
            }
            self.attempt = Some(Attempt::announce(tools, current, work).await?);
        }
        self.finish(tools, current).await
    }

    async fn delete(
        &mut self,
        tools: &Tools,
        current: &mut Current,
        rules: &Rules,
    ) -> Result<Round, Failure> {
        self.has_deleted = true;
        self.leavings.sweep(tools, current).await?;
        if self.attempt.is_none() {
            self.attempt = self.deletion.run(tools, current).await?;
        }
        if self.attempt.is_some() {
            return self.finish(tools, current).await;
        }
        if rules.is_tiered
            && !current.note.closing
            && let Some(start) = self.deletion.expired(tools, current, rules).await?
        {
            current.start = start;
            current.set().await?;
        } else {
            self.deletion.rest(tools);
            current.close().await?;
        }
        Ok(Round::Next(Turn::Look))
    }

    /// Gives up a step that is not this task's, or that nobody wants any more; and begins to clear the store
    /// of a topic that has no second tier any more.
    async fn settle(
        &mut self,
        tools: &Tools,
        current: &mut Current,
        rules: &Rules,
    ) -> Result<(), Failure> {
        let announced = current.note.step;
        let own = self.attempt.as_ref().map(|attempt| attempt.step);
        let is_copy = announced.is_some_and(|step| matches!(step.work, Does::Copy { .. }));
        let is_unwanted = is_copy && rules.copy.is_none();
        let ends = !rules.is_tiered && !current.note.closing && current.note.oldest.is_some();
        if ends {
            // What is on this disk is all there is from now on.
            current.start = current.led.local_start().max(current.start);
            current.copied = current.start;
            current.note.closing = true;
        }
        let gives_up = announced.is_some() && (announced != own || is_unwanted || ends);
        if gives_up {
            current.note.give_up(late_until(tools.wall()));
        }
        if gives_up || announced.is_none() {
            self.attempt = None;
        }
        if gives_up || ends { current.set().await } else { Ok(()) }
    }

    async fn finish(&mut self, tools: &Tools, current: &mut Current) -> Result<Round, Failure> {
        let Some(attempt) = &mut self.attempt else { return Ok(Round::Next(Turn::Look)) };
        let copies = matches!(attempt.step.work, Does::Copy { .. });
        let counters = copies.then(|| tools.counters(&current.led.name().topic).copied);
        if let Some(counters) = &counters {
            counters.requests.inc();
        }
        let bytes = current.note.totals.bytes;
        let finished = attempt.finish(tools, current).await;
        if let Some(counters) = &counters {
            match &finished {
                Ok(()) => counters.bytes.inc_by(current.note.totals.bytes.saturating_sub(bytes)),
                Err(_) => counters.errors.inc(),
            };
        }
        if matches!(finished, Err(Failure::Vanished(_))) {
            // The next round gives the step up, and starts another under a new id.
            self.attempt = None;
        }
        finished?;
        self.attempt = None;
        Ok(Round::Next(Turn::Look))
    }
}

/// Closes the active segment once its records are due in the object store.
async fn roll(tools: &Tools, led: &Arc<dyn Led>, rules: &Rules) -> Result<(), Failure> {
    let (rolled, age, now) = (Arc::clone(led), rules.roll_age(), tools.clock.now());
    // On a full disk this fails, and uploading the closed segments is what makes room.
    if let Err(error) = tools.on_disk(move || rolled.roll_for_upload(age, now)).await? {
        tracing::debug!(partition = %led.name(), %error, "the active segment was not rolled for its upload");
    }
    Ok(())
}
