//! Ottla's releases, and the stored formats that each one adds.
//!
//! A cluster writes a format once it has finalized the format's release: see `upgrade`.

use std::fmt;

/// The feature whose level is the finalized release. Clients neither see nor change it.
pub(super) const RELEASE_FEATURE: &str = "ottla.release";

/// A release that stores something which the one before it cannot read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Release {
    V0_1,
    V0_2,
    V0_3,
    V0_4,
    V0_5,
    V0_6,
}

impl Release {
    /// This program's release.
    pub const CURRENT: Self = Self::V0_6;

    /// Its number in the metadata and between nodes. 0.1.0 has none, which reads as 0.
    #[must_use]
    pub const fn level(self) -> i16 {
        self as i16
    }

    /// The newest known release with at most this level.
    #[must_use]
    pub const fn from_level(level: i16) -> Self {
        match level {
            ..=0 => Self::V0_1,
            1 => Self::V0_2,
            2 => Self::V0_3,
            3 => Self::V0_4,
            4 => Self::V0_5,
            _ => Self::V0_6,
        }
    }

    /// The version of the record that finalizes it. Every release raises this, so that an earlier one cannot
    /// load the metadata even where no controller is there to refuse it.
    pub(super) const fn record_version(self) -> u32 {
        match self {
            Self::V0_1 => 4,
            Self::V0_2 => 5,
            Self::V0_3 => 6,
            Self::V0_4 => 7,
            Self::V0_5 => 8,
            Self::V0_6 => 9,
        }
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::V0_1 => "0.1.0",
            Self::V0_2 => "0.2.0",
            Self::V0_3 => "0.3.0",
            Self::V0_4 => "0.4.0",
            Self::V0_5 => "0.5.0",
            Self::V0_6 => "0.6.0",
        })
    }
}

/// Stored data that an earlier release would refuse or misread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoredFormat {
    /// 0.1.0 would take it for the restore point of a tiered partition.
    CompactedRestorePoint,
    /// 0.1.0 cannot parse such a schema.
    ProtobufEdition,
    /// 0.1.0 cannot read its records, and would take its offset gaps for damage.
    Mirror,
    /// 0.1.0 cannot load the config of a topic that has one.
    IcebergKey,
    /// 0.2.0 cannot read which topics cut over together, skipped offsets, or the names of deleted topics.
    MirrorProgress,
    /// 0.2.0 cannot load a topic's column types, and drops the history of a table's columns.
    ColumnRules,
    /// 0.2.0 would not replay it after a power loss.
    WriteAheadLog,
    /// 0.2.0 would authorize a forwarded request without the client's groups.
    GroupPrincipals,
    /// A controller of 0.2.0 would not enforce it.
    TopicPolicy,
    /// 0.2.0 would deliver records early, and refuse changes of the group's other configs.
    ShareWaits,
    /// 0.3.0 would leave the columns for keys and event types empty, and cannot load a timestamp's unit.
    RecordTypes,
    /// 0.3.0 would not finish an erasure of rows.
    TableErasure,
    /// 0.4.0 cannot read them.
    TableRecords,
    /// 0.5.0 would move groups and transactional ids to the new partitions, where their state is missing.
    KeyPartitions,
    /// 0.5.0 cannot read them.
    ManualDrains,
    /// 0.5.0 cannot read its records, and would take the witness for a broker.
    Witness,
    /// 0.5.0 cannot read them.
    LogDirPaths,
}

impl StoredFormat {
    pub(super) const fn since(self) -> Release {
        match self {
            Self::CompactedRestorePoint
            | Self::ProtobufEdition
            | Self::Mirror
            | Self::IcebergKey => Release::V0_2,
            Self::MirrorProgress
            | Self::ColumnRules
            | Self::WriteAheadLog
            | Self::GroupPrincipals
            | Self::TopicPolicy
            | Self::ShareWaits => Release::V0_3,
            Self::RecordTypes | Self::TableErasure => Release::V0_4,
            Self::TableRecords => Release::V0_5,
            Self::KeyPartitions | Self::ManualDrains | Self::Witness | Self::LogDirPaths => {
                Release::V0_6
            }
        }
    }

    /// The operation that writes it, as the subject of a sentence.
    pub(super) const fn operation(self) -> &'static str {
        match self {
            Self::CompactedRestorePoint => "Restoring a compacted topic",
            Self::ProtobufEdition => "Registering a Protobuf schema with an edition",
            Self::Mirror => "Creating a mirror",
            Self::MirrorProgress => "Letting a mirror skip deleted records",
            Self::WriteAheadLog => "Using a write-ahead log",
            Self::GroupPrincipals => "Using group principals",
            Self::TopicPolicy => "Setting a topic policy",
            Self::ShareWaits => "Setting a retry backoff or a delivery delay",
            Self::RecordTypes => "Declaring the unit of a timestamp column",
            Self::TableErasure => "Erasing rows from a table",
            Self::TableRecords => "Recording a table in the metadata",
            Self::KeyPartitions => "Adding partitions to an internal topic",
            Self::ManualDrains => "Recording a drained broker",
            Self::Witness => "Setting ottla.witness.enable",
            Self::LogDirPaths => "Recording the paths of log directories",
            Self::IcebergKey => "Configuring an Iceberg table",
            Self::ColumnRules => "Declaring column types or partitioning by a non-ASCII name",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_and_record_versions_never_change() {
        for (release, level, version) in [
            (Release::V0_1, 0, 4),
            (Release::V0_2, 1, 5),
            (Release::V0_3, 2, 6),
            (Release::V0_4, 3, 7),
            (Release::V0_5, 4, 8),
            (Release::V0_6, 5, 9),
        ] {
            assert_eq!((release.level(), release.record_version()), (level, version));
            assert_eq!(Release::from_level(level), release);
        }
    }

    #[test]
    fn the_current_release_has_the_minor_version_of_the_program() {
        let (major, minor) = (env!("CARGO_PKG_VERSION_MAJOR"), env!("CARGO_PKG_VERSION_MINOR"));
        assert_eq!(Release::CURRENT.to_string(), format!("{major}.{minor}.0"));
    }

    #[test]
    fn a_later_release_counts_as_this_one() {
        assert_eq!(Release::from_level(Release::CURRENT.level() + 1), Release::CURRENT);
    }
}
