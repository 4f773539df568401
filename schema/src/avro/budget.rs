//! [`Budget`]: counts the steps of one call against a limit.

use crate::error::{PayloadError, SchemaError};

/// Text and bytes cost one step for this many bytes.
pub(super) const BYTES_PER_STEP: usize = 64;

pub(super) struct Budget {
    spent: u64,
    limit: u64,
    unit: &'static str,
}

#[derive(Debug, thiserror::Error)]
#[error("the limit of {limit} {unit} is exceeded")]
pub(super) struct Exceeded {
    limit: u64,
    unit: &'static str,
}

impl Budget {
    /// `unit` says what is counted, for the error message.
    pub(super) fn new(limit: u64, unit: &'static str) -> Self {
        Self { spent: 0, limit, unit }
    }

    /// After one failure, every later call fails too.
    #[inline]
    pub(super) fn spend(&mut self, steps: usize) -> Result<(), Exceeded> {
        self.spent = self.spent.saturating_add(steps as u64);
        if self.spent > self.limit {
            return Err(Exceeded { limit: self.limit, unit: self.unit });
        }
        Ok(())
    }

    pub(super) fn spent(&self) -> u64 {
        self.spent
    }
}

impl From<Exceeded> for PayloadError {
    fn from(exceeded: Exceeded) -> Self {
        Self::new(exceeded)
    }
}

impl From<Exceeded> for SchemaError {
    fn from(exceeded: Exceeded) -> Self {
        Self::invalid(exceeded)
    }
}
