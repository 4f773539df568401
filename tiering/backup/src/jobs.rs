//! Tracks running restores and store checks, and keeps their responses for clients that poll or retry.
//!
//! It does not run the jobs. Invariants: only one restore runs at a time; a store check blocks no other job.

use std::time::Duration;

use ottla_protocol::model::MonoTime;
use parking_lot::Mutex;

use crate::messages::{RestoreProgress, RestoreRequest, RestoreResponse};

/// How long a response is kept for a client that has not received it.
const RESPONSE_RETENTION: Duration = Duration::from_secs(60);
/// The maximum number of tracked requests, with their responses.
const JOBS_MAX: usize = 32;

#[derive(Debug)]
struct Job {
    request: RestoreRequest,
    progress: RestoreProgress,
    finished: Option<(MonoTime, RestoreResponse)>,
}

/// See the [module](self).
#[derive(Debug, Default)]
pub(crate) struct JobTracker {
    jobs: Mutex<Vec<Job>>,
}

impl JobTracker {
    /// Registers a request. Returns the response if it is already known or is rejected; on `None` the caller
    /// starts the job.
    pub(crate) fn register(
        &self,
        request: &RestoreRequest,
        now: MonoTime,
    ) -> Option<RestoreResponse> {
        let mut jobs = self.jobs.lock();
        let is_recent = |(at, _): &(MonoTime, RestoreResponse)| now.since(*at) < RESPONSE_RETENTION;
        jobs.retain(|job| job.finished.as_ref().is_none_or(is_recent));
        if let Some(job) = jobs.iter().find(|job| job.request == *request) {
            let ended = job.finished.as_ref().map(|(_, response)| response.clone());
            return Some(ended.unwrap_or_else(|| RestoreResponse::Running(job.progress.clone())));
        }
        if !request.check && running_restore(&mut jobs).is_some() {
            let hint = "wait until it has finished, or restart the controller";
            return Some(RestoreResponse::rejected("another restore is in progress", hint));
        }
        if jobs.len() >= JOBS_MAX {
            // Evict the oldest: the most recent client may still be polling.
            let Some(oldest) = jobs.iter().position(|job| job.finished.is_some()) else {
                let cause = "the controller has too many object store checks in progress";
                return Some(RestoreResponse::rejected(cause, "retry in a minute"));
            };
            jobs.remove(oldest);
        }
        let (request, progress) = (request.clone(), RestoreProgress::default());
        jobs.push(Job { request, progress, finished: None });
        None
    }

    /// Records that the restore starts its next step.
    pub(crate) fn begin_step(&self, step: String, all: usize) {
        if let Some(job) = running_restore(&mut self.jobs.lock()) {
            job.progress = RestoreProgress { step, done: 0, all: all as u64 };
        }
    }

    /// Counts one completed item of the current step.
    pub(crate) fn advance(&self) {
        if let Some(job) = running_restore(&mut self.jobs.lock()) {
            job.progress.done += 1;
        }
    }

    pub(crate) fn finish(
        &self,
        request: &RestoreRequest,
        now: MonoTime,
        response: RestoreResponse,
    ) {
        let mut jobs = self.jobs.lock();
        if let Some(job) = jobs.iter_mut().find(|job| job.request == *request) {
            job.finished = Some((now, response));
        }
    }
}

/// The restore in progress.
fn running_restore(jobs: &mut [Job]) -> Option<&mut Job> {
    jobs.iter_mut().find(|job| job.finished.is_none() && !job.request.check)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(id: u64, check: bool) -> RestoreRequest {
        RestoreRequest { id, check, ..RestoreRequest::default() }
    }

    #[test]
    fn a_store_check_blocks_no_restore_and_no_other_check() {
        let (tracker, now) = (JobTracker::default(), MonoTime::default());
        let refused = |response| matches!(response, Some(RestoreResponse::Refused { .. }));
        assert_eq!(tracker.register(&request(1, true), now), None);
        assert_eq!(tracker.register(&request(2, false), now), None, "a restore during a check");
        assert_eq!(tracker.register(&request(3, true), now), None, "a check during both");
        assert!(
            refused(tracker.register(&request(4, false), now)),
            "there is one restore at a time"
        );

        tracker.begin_step("looks".to_owned(), 2);
        tracker.advance();
        let progress = RestoreProgress { step: "looks".to_owned(), done: 1, all: 2 };
        assert_eq!(
            tracker.register(&request(2, false), now),
            Some(RestoreResponse::Running(progress))
        );
        let waits = RestoreResponse::Running(RestoreProgress::default());
        assert_eq!(
            tracker.register(&request(1, true), now),
            Some(waits),
            "checks have no progress"
        );

        let done = RestoreResponse::Done(Box::default());
        tracker.finish(&request(2, false), now, done.clone());
        assert_eq!(tracker.register(&request(2, false), now), Some(done), "repeated");
        assert_eq!(tracker.register(&request(4, false), now), None);
        let later = now.plus(RESPONSE_RETENTION);
        assert!(
            refused(tracker.register(&request(2, false), later)),
            "an expired job counts as a new one"
        );
    }

    #[test]
    fn the_number_of_jobs_is_bounded() {
        let (tracker, now) = (JobTracker::default(), MonoTime::default());
        for id in 0..JOBS_MAX as u64 {
            assert_eq!(tracker.register(&request(id, true), now), None);
        }
        assert!(matches!(
            tracker.register(&request(99, true), now),
            Some(RestoreResponse::Refused { .. })
        ));
        tracker.finish(&request(5, true), now, RestoreResponse::NoStore);
        assert_eq!(tracker.register(&request(99, true), now), None);
        assert_eq!(tracker.jobs.lock().len(), JOBS_MAX);
    }
}
