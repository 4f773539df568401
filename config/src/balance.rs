//! The settings of automatic balancing.
//!
//! The default mode depends on how the cluster was created, which only the metadata knows.

use std::time::Duration;

use crate::error::ConfigError;
use crate::typed::TypedValues;

/// What the controller does without being asked (`ottla.balance`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BalanceMode {
    On,
    Repair,
    Off,
}

/// The `ottla.balance` keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BalanceConfig {
    /// `None` leaves the choice to the cluster's metadata.
    pub mode: Option<BalanceMode>,
    /// How long a broker may be down before its replicas are rebuilt elsewhere.
    pub absent: Duration,
    pub disk_percent: u8,
    /// The rate at which moves copy data into one broker.
    pub bytes_per_second: u64,
    pub interval: Duration,
}

impl BalanceConfig {
    pub(crate) fn from_typed(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let mode = typed.optional_text("ottla.balance")?.map(|text| match text.as_str() {
            "on" => BalanceMode::On,
            "repair" => BalanceMode::Repair,
            _ => BalanceMode::Off,
        });
        Ok(Self {
            mode,
            absent: typed.millis("ottla.balance.absent.ms")?,
            disk_percent: u8::try_from(typed.count("ottla.balance.disk.percent")?).unwrap_or(100),
            bytes_per_second: typed.bytes("ottla.balance.bytes.per.second")?.bytes(),
            interval: typed.millis("ottla.balance.interval.ms")?,
        })
    }
}
