//! Makes the small appends of a flush batch durable through their log directories' write-ahead logs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::FlushJob;
use crate::disk_fault::clone_error;
use crate::wal::Wal;

/// What the WALs did for a list of jobs.
#[derive(Debug, Default)]
pub(super) struct Logged {
    /// The result of each job; `None` if its files must be synced.
    pub(super) results: Vec<Option<io::Result<()>>>,
    pub(super) spacing: Duration,
}

pub(super) fn commit<'a>(
    wals: &[Arc<Wal>],
    jobs: impl Iterator<Item = &'a FlushJob> + Clone,
) -> Logged {
    let mut logged = Logged { results: jobs.clone().map(|_| None).collect(), ..Logged::default() };
    let appends =
        jobs.enumerate().filter_map(|(number, job)| match (&job.files[..], &job.dirs[..]) {
            // A replay finds a file by its name, so that must be durable already.
            ([_], []) => Some((number, job.appended.as_ref()?)),
            _ => None,
        });
    for wal in wals {
        let own = wal.own_appends(appends.clone());
        if own.is_empty() {
            continue;
        }
        match wal.commit(&own) {
            Ok(commit) => {
                commit.durable.iter().for_each(|number| logged.results[*number] = Some(Ok(())));
                logged.spacing = logged.spacing.max(commit.spacing);
            }
            Err(error) => {
                own.iter()
                    .for_each(|one| logged.results[one.number] = Some(Err(clone_error(&error))));
            }
        }
    }
    logged
}
