//! A leader's part of a dry run. It makes the checks of the real operation, and writes to neither cluster.

use std::time::Duration;

use ottla_mirroring_model::admin::{Findings, Phase};
use ottla_mirroring_model::cursor::Stop;
use ottla_mirroring_model::write_limits::WriteLimits;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::model::Offset;

use super::verify::{TRANSACTION_WAIT, unreadable};
use super::{RETRY_BACKOFF, Worker};
use crate::calls::Intent;
use crate::fetch::{Limits, local_problem};
use crate::offsets::Bound;

const TIMEOUT: Duration = Duration::from_secs(12);

impl Worker {
    pub(crate) async fn preview(&self, intent: &Intent) -> Findings {
        let mut findings = Findings::default();
        let checks = async {
            match intent {
                Intent::Promote => {
                    findings.notes.extend(self.check_retention().await?.map(str::to_owned));
                    self.check_transactions(false).await
                }
                Intent::Reverse { finish, limits } => self.preview_reversal(*finish, limits).await,
            }
        };
        match self.parts().clock.timeout(TIMEOUT, checks).await {
            Some(Ok(())) => {}
            Some(Err(Stop::Retry(problem) | Stop::Fail(problem))) => {
                findings.problems.push(problem)
            }
            None => findings.extend(Findings::not_checked(
                "some records",
                format!("no result within {TIMEOUT:?}"),
            )),
        }
        findings
    }

    /// A running application always has open transactions, so only one that stays open counts.
    async fn check_transactions(&self, is_local: bool) -> Result<(), Stop> {
        let oldest = || {
            self.report()
                .map(|own| own.oldest_transaction)
                .ok_or_else(|| local_problem("its leader has changed"))
        };
        let (first, clock) = (oldest()?.map(|open| open.first_offset), &self.parts().clock);
        let deadline = clock.mono().plus(TRANSACTION_WAIT);
        while let Some(open) = oldest()?.filter(|open| Some(open.first_offset) == first) {
            // A copy that lags may lack only the marker.
            if !is_local
                && self.locate().await?.offset(Bound::LastStable).await?.0 > open.first_offset
            {
                break;
            }
            if clock.mono() >= deadline {
                return Err(open.problem(is_local).into());
            }
            self.parts().sleep(RETRY_BACKOFF).await;
        }
        Ok(())
    }

    async fn preview_reversal(&self, finish: bool, limits: &WriteLimits) -> Result<(), Stop> {
        let state = self.current().state;
        let cutover =
            self.own(&state).cutover.ok_or_else(|| local_problem("it is not promoted"))?;
        if finish && self.can_undo(cutover).await? {
            return Ok(());
        }
        limits.records.clone().map_or(Ok(()), Err)?;
        // A running reversal reports its own problems.
        if state.phase == Phase::Promoted {
            self.preview_writes(cutover, limits).await?;
        }
        if finish {
            self.check_transactions(true).await?;
            self.compare_written(cutover, self.partition.log_end()).await?;
        }
        Ok(())
    }

    async fn preview_writes(&self, cutover: Offset, limits: &WriteLimits) -> Result<(), Stop> {
        let mut position = self.find_position(&self.locate().await?, cutover).await?;
        let end = self.partition.watermarks().last_stable;
        while position.next < end {
            let _permit = self.link.local_reads.acquire().await;
            let fetched = self.read_local(position.next, Limits::COMMITTED).await?;
            let writes = match fetched.error {
                ErrorCode::OffsetOutOfRange => {
                    position.skip_to(self.partition.watermarks().log_start).map_err(unreadable)?
                }
                _ => self.plan(&mut position, fetched, limits.batch_bytes_max()).await?,
            };
            let (limits, now) = (limits.clone(), self.parts().clock.now().wall);
            let check = move || writes.into_iter().try_for_each(|write| limits.check(write, now));
            self.parts().host.run_blocking(check).await.map_err(local_problem)??;
        }
        Ok(())
    }
}
