//! The policy that controls which groups may migrate between the classic and consumer protocols.
//!
//! Kafka Streams groups never may. The conversion itself is in `consumer::migration`.

/// The assignor of Kafka Streams, whose members need more than partitions.
pub(crate) const STREAMS_PROTOCOL: &str = "stream";

/// `group.consumer.migration.policy`: which groups with members may change their kind.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum MigrationPolicy {
    Disabled,
    /// From the classic protocol.
    Upgrade,
    /// To the classic protocol.
    Downgrade,
    #[default]
    Bidirectional,
}

impl MigrationPolicy {
    /// Parses a policy name, ignoring case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [
            ("disabled", Self::Disabled),
            ("upgrade", Self::Upgrade),
            ("downgrade", Self::Downgrade),
            ("bidirectional", Self::Bidirectional),
        ]
        .into_iter()
        .find_map(|(known, policy)| name.eq_ignore_ascii_case(known).then_some(policy))
    }

    pub(crate) const fn upgrades(self) -> bool {
        matches!(self, Self::Upgrade | Self::Bidirectional)
    }

    pub(crate) const fn downgrades(self) -> bool {
        matches!(self, Self::Downgrade | Self::Bidirectional)
    }
}
