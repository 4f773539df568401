//! Where a group stands, partition by partition.
//!
//! Owns: [`Standing`], and what it is gathered from: offsets, times, transactions, and how reading goes on.
//! Never: judges (`why`).

use std::collections::BTreeMap;

use futures_util::future::join_all;
use ottla_security::acl::ResourceKind;

use crate::again::{self, Reading};
use crate::asking::Asking;
use crate::history::{self, Commits, Reach, Waits};
use crate::members::Member;
use crate::offsets::stable_places;
use crate::problem::Problem;
use crate::sample::{Group, Place, Sample};
use crate::transactions::{self, Holder};

/// Partitions of which it is found out since when records wait, and how reading goes on.
const LOOKED_AT_MAX: usize = 100;

/// What is known of one partition that the group reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) place: Place,
    /// `None` as long as the group has committed nothing there.
    pub(crate) committed: Option<i64>,
    pub(crate) start: i64,
    pub(crate) end: i64,
    /// Readers of committed records see nothing from here on.
    pub(crate) stable: Option<i64>,
    /// When the group last committed here; `None` if nobody knows.
    pub(crate) last_commit: Option<i64>,
    /// When it came to where it is.
    pub(crate) moved: Option<i64>,
    /// When the first record was written that waits.
    pub(crate) waits_since: Option<i64>,
    /// Client and host of the member that has the partition.
    pub(crate) reader: Option<String>,
    pub(crate) reading: Reading,
    /// The transaction that readers of committed records wait for, where the user may see it.
    pub(crate) holder: Option<Holder>,
}

/// A topic that members want to read, and that is not there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Missing {
    pub(crate) topic: String,
    /// Who wants it.
    pub(crate) reader: String,
    /// When the group committed there last: then it was there.
    pub(crate) last_commit: Option<i64>,
}

impl Standing {
    /// Where it goes on; a group that has committed nothing may begin at the start.
    pub(crate) fn at(&self) -> i64 {
        self.committed.unwrap_or(self.start)
    }
}

/// A member as people know it; in quotes, or its name would blend into a sentence.
pub(crate) fn reader_name(of: &Member) -> String {
    format!("“{}” on {}", of.instance.as_ref().unwrap_or(&of.client), of.host)
}

/// Everything about the places of a group, the furthest behind first, and topics that it misses.
pub(crate) async fn of(
    asking: &Asking,
    sample: &Sample,
    (name, group): (&str, &Group),
    members: &[Member],
) -> Result<(Vec<Standing>, Vec<Missing>), Problem> {
    let mut places: BTreeMap<&Place, Option<i64>> =
        group.commits.iter().map(|(place, at)| (place, Some(*at))).collect();
    let given = members.iter().flat_map(|of| &of.places);
    given.for_each(|place| {
        places.entry(place).or_default();
    });
    let commits = commits(asking, name, group).await?;
    let stable = stable_places(&asking.itself, sample, places.keys().copied()).await;
    let mut all: Vec<Standing> = places
        .into_iter()
        .filter_map(|(place, committed)| {
            let partition = sample.topics.get(&place.0)?.partition(place.1)?;
            let (start, end) = partition.start.zip(partition.end)?;
            let reader = members.iter().find(|member| member.places.contains(place));
            let commits = commits.get(place).map(Vec::as_slice).unwrap_or_default();
            Some(Standing {
                place: place.clone(),
                committed,
                start,
                end,
                stable: stable.get(place).copied(),
                last_commit: commits.last().map(|(time, _)| *time),
                moved: moved(commits, committed, sample.at),
                waits_since: None,
                reader: reader.map(reader_name),
                reading: Reading::Unknown,
                holder: None,
            })
        })
        .collect();
    all.sort_by(|one, other| {
        (other.end - other.at())
            .cmp(&(one.end - one.at()))
            .then_with(|| one.place.cmp(&other.place))
    });
    look_closer(asking, sample, &mut all).await;
    Ok((all, missing(asking, sample, members, &commits)))
}

/// When a group came to where it is; `None` if nobody knows. `commits` may end before the last one: they were
/// read a while ago, or there are too many.
fn moved(commits: &[(i64, i64)], committed: Option<i64>, now: i64) -> Option<i64> {
    let (_, last) = commits.last()?;
    if committed.is_some_and(|at| at > *last) {
        return Some(now);
    }
    commits.iter().rev().take_while(|(_, at)| at == last).last().map(|(time, _)| *time)
}

/// Commits of the last hour, or the last ones where they are older.
async fn commits(
    asking: &Asking,
    name: &str,
    group: &Group,
) -> Result<std::sync::Arc<Commits>, Problem> {
    let reader = (&asking.itself, &asking.room);
    let commits = asking.pasts.commits(reader, name, Reach::Hour).await?;
    let is_silent = group.commits.iter().any(|(place, _)| !commits.contains_key(place));
    if !is_silent {
        return Ok(commits);
    }
    // What it stands on is older; the log still has the last commit of each partition.
    asking.pasts.commits(reader, name, Reach::All).await
}

/// Finds out about places where something waits what takes a question for each.
async fn look_closer(asking: &Asking, sample: &Sample, all: &mut [Standing]) {
    let behind = all.iter().take(LOOKED_AT_MAX).filter(|of| of.end > of.at());
    let behind: Vec<(Place, i64)> = behind.map(|of| (of.place.clone(), of.at())).collect();
    if behind.is_empty() {
        return;
    }
    let waits = behind.iter().map(|(place, at)| async move {
        let topic = sample.topics.get(&place.0);
        let leader = topic.and_then(|topic| topic.partition(place.1)).map_or(-1, |of| of.leader);
        history::waits_at((&asking.itself, &asking.room), place, leader, *at).await
    });
    let (waits, readings) =
        tokio::join!(join_all(waits), again::readings(&asking.itself, sample, &behind));
    let is_held = |of: &Standing| of.stable.is_some_and(|at| of.at() >= at && at < of.end);
    // Whoever may not see transactions is told that there is one.
    let open = match all.iter().any(is_held) {
        true => transactions::open(asking, sample).await.unwrap_or_default(),
        false => Vec::new(),
    };
    for (of, waits) in all.iter_mut().zip(waits) {
        match waits {
            Waits::Since(time) => of.waits_since = Some(time),
            // Marks of transactions, which no application gets.
            Waits::Nothing => of.end = of.at(),
            Waits::Unknown => {}
        }
        of.reading = readings.get(&of.place).copied().unwrap_or_default();
        if is_held(of) {
            let holder = open.iter().find(|(places, _)| places.contains(&of.place));
            of.holder = holder.map(|(_, holder)| holder.clone());
        }
    }
}

/// Topics that members want and nobody has. Whether there is one is not told to who may not see it.
fn missing(
    asking: &Asking,
    sample: &Sample,
    members: &[Member],
    commits: &Commits,
) -> Vec<Missing> {
    let sight = asking.user.sight();
    let is_missing = |name: &str| {
        !sample.topics.contains_key(name)
            && sight.as_ref().is_none_or(|may| may(ResourceKind::Topic, name))
    };
    let mut missing: BTreeMap<&str, Missing> = BTreeMap::new();
    for member in members {
        for topic in member.wants.iter().filter(|name| is_missing(name)) {
            let here = commits.iter().filter(|((name, _), _)| **name == **topic);
            let last_commit = here.filter_map(|(_, all)| Some(all.last()?.0)).max();
            missing.entry(topic).or_insert_with(|| Missing {
                topic: topic.clone(),
                reader: reader_name(member),
                last_commit,
            });
        }
    }
    missing.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_has_committed_more_than_was_read_gets_on() {
        let commits = [(10, 5), (20, 7), (30, 7), (40, 7)];
        assert_eq!(moved(&commits, Some(7), 99), Some(20));
        assert_eq!(moved(&commits, Some(8), 99), Some(99));
        assert_eq!(moved(&commits, Some(5), 99), Some(20), "aborted with more");
        assert_eq!((moved(&commits, None, 99), moved(&[], Some(7), 99)), (Some(20), None));
    }
}
