//! A follower's response to an append, as peers exchange it.
//!
//! It omits the log ids that the leader knows from its request, and openraft's conflict hint, which release
//! 0.2.0 does not send.

use openraft::raft::{AppendError, AppendResult};

use super::{LogId, TypeConfig, Vote};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AppendResponse {
    Success,
    /// The follower lacks the entry before the request's first.
    Conflict,
    HigherVote(Vote),
}

impl AppendResponse {
    /// The result of a request for the entries after `prev`, up to `last`. `None` for a conflict without
    /// `prev`.
    pub(crate) fn into_result(
        self,
        prev: Option<LogId>,
        last: Option<LogId>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(last),
            Self::Conflict => Err(AppendError::Conflict { log_id: prev?, hint: None }),
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

impl From<AppendResult<TypeConfig>> for AppendResponse {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}
