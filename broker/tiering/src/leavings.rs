//! What steps left in the store that nothing names any more.
//!
//! Owns: deleting that, at once and once more when nobody can write or read it any more. Never: a segment
//! that a list has. Invariant: the note names an object until it is deleted.

use std::time::Duration;

use ottla_protocol::model::{Timestamp, Uuid};
use ottla_remote::Note;
use ottla_remote::note::{Ended, Work};

use crate::current::Current;
use crate::failure::Failure;
use crate::tools::Tools;

/// How long a broker that fell asleep in the middle of an upload may still complete it.
pub(crate) const LATE_FOR: Duration = Duration::from_secs(60 * 60);
/// How long somebody may read by a list that was followed by another one.
const READ_FOR: Duration = Duration::from_secs(5 * 60);

/// Until when a step that is given up now may write.
pub(crate) fn late_until(now: Timestamp) -> Timestamp {
    now.plus(LATE_FOR)
}

/// Until when a list or a page is read that is not needed from now on.
pub(crate) fn read_until(now: Timestamp) -> Timestamp {
    now.plus(READ_FOR)
}

/// Which ended steps this task has looked after.
#[derive(Debug, Default)]
pub(crate) struct Leavings {
    swept: Vec<Uuid>,
}

impl Leavings {
    /// Whether there is something to delete.
    pub(crate) fn are_due(&self, tools: &Tools, of: &Current) -> bool {
        let now = tools.wall();
        of.note.ended.iter().any(|ended| is_over(&of.note, ended, now) || self.is_first(ended))
    }

    /// What a step left that came to nothing is deleted at once, and again when nobody can write it any more.
    fn is_first(&self, ended: &Ended) -> bool {
        !ended.step.was_in_use() && !self.swept.contains(&ended.step.id)
    }

    /// Deletes what is due, and makes room for another step.
    ///
    /// # Errors
    /// The store is away. What it refuses to delete stays there, and is told.
    pub(crate) async fn sweep(&mut self, tools: &Tools, of: &mut Current) -> Result<(), Failure> {
        let now = tools.wall();
        self.swept.retain(|id| of.note.ended.iter().any(|ended| ended.step.id == *id));
        for ended in of.note.ended.clone() {
            let is_over = is_over(&of.note, &ended, now);
            if !is_over && !self.is_first(&ended) {
                continue;
            }
            delete(tools, of, &ended).await?;
            if is_over {
                of.tidy(|note| note.ended.retain(|other| *other != ended));
            } else {
                self.swept.push(ended.step.id);
            }
        }
        Ok(())
    }
}

/// Whether a step is forgotten once its objects are deleted.
fn is_over(note: &Note, ended: &Ended, now: Timestamp) -> bool {
    // Without a list nobody reads by an old one. Where one has to go early, its readers find the next one.
    let is_unread = note.list.is_none() || !note.has_room();
    ended.until <= now || (ended.step.was_in_use() && is_unread)
}

async fn delete(tools: &Tools, of: &Current, ended: &Ended) -> Result<(), Failure> {
    let names = ended.step.objects(&of.folder(), of.topic_id(), of.partition());
    let is_copy = matches!(ended.step.work, Work::Copy { .. });
    for name in names {
        // Of a log there may be a part that nobody sees.
        let deleted = match is_copy && name.ends_with(".log") {
            true => tools.store.clear(&name).await,
            false => tools.store.delete(&name).await,
        };
        match deleted {
            Err(error) if !error.is_refused() => {
                return Err(error.into());
            }
            Err(error) => tracing::warn!(%name, %error, "an object that nobody needs stays"),
            Ok(()) => {}
        }
    }
    Ok(())
}
