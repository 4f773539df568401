//! The exit codes of all commands. Each command chooses its own code from these.
//!
//! Invariant: the numbers never change, because scripts rely on them.

use std::process::ExitCode;

/// How a command ended.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Exit {
    #[default]
    Ok,
    /// At least one item failed; each failure is listed.
    ItemFailed,
    /// The command line or a setting is invalid, or a required confirmation is missing.
    Usage,
    /// A check ran and failed (`cluster health`, `group lag --max`, `config check`).
    ConditionNotMet,
    /// The cluster is unreachable or did not respond in time.
    Unreachable,
    Interrupted,
}

impl Exit {
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::ItemFailed => 1,
            Self::Usage => 2,
            Self::ConditionNotMet => 3,
            Self::Unreachable => 4,
            Self::Interrupted => 130,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}
