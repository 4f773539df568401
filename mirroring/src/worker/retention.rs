//! Checks whether a promotion would let `retention.bytes` delete records that the source keeps.

use ottla_mirroring_model::admin::Problem;
use ottla_mirroring_model::cursor::Stop;
use ottla_mirroring_model::retention::first_kept;

use super::Worker;
use crate::fetch::local_problem;
use crate::offsets::Bound;

impl Worker {
    /// Fails if the copy is larger than the source's log. Otherwise the source keeps the records only until
    /// its next segment is full, and the result is a note.
    pub(super) async fn check_retention(&self) -> Result<Option<&'static str>, Stop> {
        let entry = self.current().entry;
        let Some(limit) =
            entry.config.retention_bytes.filter(|_| entry.config.cleanup_policy.delete)
        else {
            return Ok(None);
        };
        let log = self.partition.try_inspect(|log, marks| {
            (marks.log_start, Vec::from_iter(log.segments()), log.size_bytes())
        });
        let (start, segments, bytes) = log.map_err(local_problem)?;
        // Older segments may be in the object store.
        let local_start = segments.first().map_or(start, |(base, _)| start.max(*base));
        let Some(kept) =
            first_kept(&segments, limit.to_usize() as u64).filter(|kept| *kept > local_start)
        else {
            return Ok(None);
        };
        let source = self.locate().await?;
        let start = start.max(source.offset(Bound::LogStart).await?);
        if start >= kept {
            return Ok(None);
        }
        if !source.peek(start).await?.fetched.has_old_format() {
            return Ok(Some("retention.bytes deletes the oldest records after the promotion"));
        }
        let cause = format!(
            "after a promotion, retention.bytes would delete offsets {start} to {}, because the source's \
             old message format takes more space here",
            kept.plus(-1)
        );
        Err(Problem::new(cause, format!("raise retention.bytes of the source's topic to {bytes}"))
            .into())
    }
}
