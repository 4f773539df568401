//! How many threads and connections the broker uses for recovery, compaction and replication.
//!
//! A key that is set counts as in Kafka. Kafka's defaults suit a small machine, so an unset key follows the
//! number of cores.

use crate::ConfigError;
use crate::typed::TypedValues;

/// The keys that are set.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Parallelism {
    recovery_threads_per_dir: Option<usize>,
    cleaner_threads: Option<usize>,
    replica_fetchers: Option<usize>,
}

impl Parallelism {
    pub(super) fn read(typed: TypedValues<'_>) -> Result<Self, ConfigError> {
        let read =
            |name| typed.count(name).map(|count| typed.is_set(name).then(|| count.max(1) as usize));
        Ok(Self {
            recovery_threads_per_dir: read("num.recovery.threads.per.data.dir")?,
            cleaner_threads: read("log.cleaner.threads")?,
            replica_fetchers: read("num.replica.fetchers")?,
        })
    }

    #[must_use]
    pub fn recovery_threads(self, cores: usize, dirs: usize) -> usize {
        self.recovery_threads_per_dir
            .map_or_else(|| cores.max(2 * dirs), |threads| threads.saturating_mul(dirs))
    }

    #[must_use]
    pub fn cleaner_threads(self, cores: usize) -> usize {
        self.cleaner_threads.unwrap_or_else(|| share_of(cores))
    }

    #[must_use]
    pub fn append_connections(self, cores: usize) -> usize {
        self.replica_fetchers.unwrap_or_else(|| share_of(cores))
    }
}

/// Leaves most cores to clients.
fn share_of(cores: usize) -> usize {
    (cores / 4).clamp(1, 8)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Scope;

    fn on_32_cores(settings: &[(&str, &str)]) -> [usize; 3] {
        let values =
            settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
        let read = Parallelism::read(TypedValues::new(Scope::Broker, &values)).unwrap();
        [read.recovery_threads(32, 3), read.cleaner_threads(32), read.append_connections(32)]
    }

    #[test]
    fn only_unset_keys_follow_the_cores() {
        assert_eq!(on_32_cores(&[]), [32, 8, 8]);
        let set = [
            ("num.recovery.threads.per.data.dir", "2"),
            ("log.cleaner.threads", "0"),
            ("num.replica.fetchers", "3"),
        ];
        assert_eq!(on_32_cores(&set), [6, 1, 3]);
    }
}
