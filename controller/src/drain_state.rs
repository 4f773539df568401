//! [`ManualDrain`]: the stored state of a broker that an operator drains. `manual_drains` changes it.

use ottla_protocol::model::Timestamp;
use serde::{Deserialize, Serialize};

use super::text;

/// What an operator's reassignments have taken from a broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ManualDrain {
    /// Complete once it is the preferred leader of no partition that has another replica.
    pub leaders: Option<DrainExtent>,
    pub replicas: Option<DrainExtent>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum DrainExtent {
    /// More batches may follow.
    Partial {
        /// When such a reassignment last started or ended.
        #[serde(with = "text")]
        at: Timestamp,
    },
    /// It lasts until the operator ends it.
    Complete,
}

impl ManualDrain {
    pub const EMPTIED: Self = Self { leaders: None, replicas: Some(DrainExtent::Complete) };
}

impl DrainExtent {
    /// The age of a partial drain. A time from a clock that was far ahead must not keep it in effect.
    #[must_use]
    pub const fn age_ms(self, now: Timestamp) -> Option<u64> {
        match self {
            Self::Partial { at } => Some(now.0.abs_diff(at.0)),
            Self::Complete => None,
        }
    }

    /// The extent after another batch.
    pub(super) fn after(earlier: Option<Self>, is_empty: bool, now: Timestamp) -> Self {
        let is_complete = is_empty || earlier == Some(Self::Complete);
        if is_complete { Self::Complete } else { Self::Partial { at: now } }
    }
}
