//! The limits that a broker's lasting state can reach, and how close it is to each.
//!
//! The metrics, the health warning and the alert rule all read this one list. The limits are enforced
//! elsewhere.

use crate::failures::{RoundFailures, Subject};

/// Health warns from this part of a limit on. `OttlaLimitNear` has the same number.
const WARNING_PERCENT: u64 = 75;

macro_rules! limits {
    ($($limit:ident = $name:literal, $unit:literal, $fix:literal;)*) => {
        /// Something that is refused once there is too much of it.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Limit {
            $($limit,)*
        }

        impl Limit {
            pub const ALL: &[Self] = &[$(Self::$limit,)*];

            /// The label in metrics, and the name in health and in `docs/limits.md`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$limit => $name,)* }
            }

            const fn unit(self) -> &'static str {
                match self { $(Self::$limit => $unit,)* }
            }

            const fn fix(self) -> &'static str {
                match self { $(Self::$limit => $fix,)* }
            }
        }
    };
}

limits! {
    StateMemory = "state_memory", "bytes for partitions, producers, groups and connections",
        "raise ottla.memory.bytes, move partitions to other brokers, or lower producer.id.expiration.ms or \
         offsets.retention.minutes";
    Partitions = "partitions", "partitions",
        "raise ottla.max.partitions.per.broker, or add brokers";
    Connections = "connections", "connections", "raise max.connections and `ulimit -n`";
    ListenerConnections = "listener_connections", "connections of one listener",
        "raise that listener's max.connections";
    IpConnections = "ip_connections", "connections from one address",
        "raise max.connections.per.ip";
    GroupMembers = "group_members", "members of one group",
        "raise group.max.size, or the same key for consumer, share or streams groups";
    GroupRecord = "group_record", "bytes of one group's record",
        "raise max.message.bytes of __consumer_offsets, or split the largest group";
    ShareSessions = "share_sessions", "share sessions", "raise group.share.max.share.sessions";
    ShareBackoff = "share_backoff", "records in backoff of one share partition",
        "fix the failing jobs, or raise the group's share.partition.max.record.locks";
}

/// How much of a limit is in use. Of a limit for each listener, address or group, it is the fullest one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LimitUsage {
    pub limit: Limit,
    pub used: u64,
    pub max: u64,
}

impl LimitUsage {
    /// The fullest of these pairs of use and limit. A limit of 0 forbids something, and is not approached.
    #[must_use]
    pub fn fullest(limit: Limit, all: impl IntoIterator<Item = (u64, u64)>) -> Option<Self> {
        let all = all.into_iter().filter(|(_, max)| *max > 0);
        let (used, max) =
            all.max_by_key(|(used, max)| (u128::from(*used) << 64) / u128::from(*max))?;
        Some(Self { limit, used, max })
    }

    fn is_near(self) -> bool {
        u128::from(self.used) * 100 >= u128::from(self.max) * u128::from(WARNING_PERCENT)
    }
}

/// What health reports of these limits.
#[must_use]
pub fn warnings(all: &[LimitUsage]) -> RoundFailures {
    let describe = |&LimitUsage { limit, used, max }: &LimitUsage| {
        let cause = format!("{used} of {max} {} are in use: {}", limit.unit(), limit.fix());
        (Subject::Other(format!("limit {}", limit.name())), cause)
    };
    all.iter().filter(|one| one.is_near()).map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_fullest_limit_is_reported_from_three_quarters_on() {
        let warned = |all: &[(u64, u64)]| {
            warnings(&Vec::from_iter(LimitUsage::fullest(
                Limit::IpConnections,
                all.iter().copied(),
            )))
        };
        assert!(warned(&[(74, 100), (0, 0), (1_000, u64::MAX)]).is_empty());
        let [(subject, cause)] = &warned(&[(74, 100), (3, 4)])[..] else { panic!("no warning") };
        assert_eq!(*subject, Subject::Other("limit ip_connections".to_owned()));
        assert!(cause.starts_with("3 of 4 connections from one address"), "{cause}");
    }

    #[test]
    fn the_manual_and_the_alert_rule_match() {
        for limit in Limit::ALL {
            let name = format!("`{}`", limit.name());
            assert!(include_str!("../../docs/limits.md").contains(&name), "{name}");
        }
        let rule = format!("ottla_limit_used / ottla_limit_max >= 0.{WARNING_PERCENT}");
        assert!(include_str!("../../docker/monitoring/alerts.yaml").contains(&rule));
    }
}
