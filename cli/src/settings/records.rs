//! Builds the producer and fetch settings of every command that produces or consumes records.
//!
//! A command supplies its defaults and flags, and drops the settings that it cannot apply with a warning.

use ottla_client::fetcher::FetchSettings;
use ottla_client::offsets::Isolation;
use ottla_client::producer::{Acks, ProducerSettings, TransactionSettings};
use ottla_protocol::records::{Codec, Compression};

use super::{KEYS, Origin, Settings};
use crate::failure::Failure;

/// The keys that limit the size and the wait of a fetch.
pub(crate) const FETCH_LIMITS: [&str; 4] =
    ["fetch.max.bytes", "max.partition.fetch.bytes", "fetch.min.bytes", "fetch.max.wait.ms"];

impl Settings {
    /// Overrides `key` with a command's flag, if the flag was given.
    pub(crate) fn with_flag(mut self, key: &'static str, flag: Option<&str>) -> Self {
        if let Some(value) = flag {
            self.unresolved.remove(key);
            self.values.insert(key, (value.to_owned(), Origin::Flag));
        }
        self
    }

    /// Removes each producer or consumer setting whose key and value `is_supported` rejects, and returns a
    /// warning for it.
    pub(crate) fn remove_unsupported(
        &mut self,
        command: &str,
        is_supported: impl Fn(&str, &str) -> bool,
    ) -> Vec<String> {
        let mut warnings = Vec::new();
        self.values.retain(|name, (value, _)| {
            let keep = !is_record_key(name) || is_supported(name, value.as_str());
            if !keep {
                let shown = self.unresolved.get(name).unwrap_or(&*value);
                warnings.push(format!("{name}={shown} has no effect on `ottla {command}`"));
            }
            keep
        });
        warnings
    }

    /// The producer's settings. `defaults` supplies the sizes and the idempotence that are not set.
    pub(crate) fn producer(
        &self,
        defaults: &ProducerSettings,
    ) -> Result<ProducerSettings, Failure> {
        let acks = match self.get("acks").unwrap_or("all") {
            "0" => Acks::None,
            "1" => Acks::Leader,
            "all" | "-1" => Acks::All,
            other => return Err(Failure::usage(format!("acks={other}: write 0, 1 or all"))),
        };
        let codec = self.get("compression.type");
        let compression = parse_compression(codec.unwrap_or("none"))?;
        let idempotent = self.boolean("enable.idempotence")?;
        if idempotent == Some(true) && acks != Acks::All {
            return Err(Failure::usage("enable.idempotence=true needs acks=all"));
        }
        let id = self.get("transactional.id");
        if id.is_some() && (acks != Acks::All || idempotent == Some(false)) {
            return Err(Failure::usage("a transaction needs acks=all and enable.idempotence=true"));
        }
        let timeout = self.millis("transaction.timeout.ms", 60_000)?;
        let transaction = id.map(|id| TransactionSettings { id: id.to_owned(), timeout });
        let bytes = |name: &str, default: usize| {
            let default = i32::try_from(default).unwrap_or(i32::MAX);
            self.bytes(name, default).map(|bytes| usize::try_from(bytes).unwrap_or(0))
        };
        Ok(ProducerSettings {
            acks,
            compression,
            batch_bytes: bytes("batch.size", defaults.batch_bytes)?,
            buffer_bytes: bytes("buffer.memory", defaults.buffer_bytes)?,
            request_bytes: bytes("max.request.size", defaults.request_bytes)?,
            idempotent: idempotent.unwrap_or(defaults.idempotent && acks == Acks::All),
            metadata_age: self.millis("metadata.max.age.ms", 300_000)?,
            transaction,
        })
    }

    /// Applies `isolation.level` and the [`FETCH_LIMITS`] to a command's defaults.
    pub(crate) fn fetch(&self, defaults: FetchSettings) -> Result<FetchSettings, Failure> {
        let isolation = self.parsed(
            "isolation.level",
            "read_uncommitted or read_committed",
            |text| match text {
                "read_uncommitted" => Some(Isolation::ReadUncommitted),
                "read_committed" => Some(Isolation::ReadCommitted),
                _ => None,
            },
        )?;
        let max_wait = u64::try_from(defaults.max_wait.as_millis()).unwrap_or(u64::MAX);
        Ok(FetchSettings {
            isolation: isolation.unwrap_or(defaults.isolation),
            max_bytes: self.bytes("fetch.max.bytes", defaults.max_bytes)?,
            partition_max_bytes: self
                .bytes("max.partition.fetch.bytes", defaults.partition_max_bytes)?,
            min_bytes: self.bytes("fetch.min.bytes", defaults.min_bytes)?,
            max_wait: self.millis("fetch.max.wait.ms", max_wait)?,
            on_out_of_range: defaults.on_out_of_range,
        })
    }
}

/// Whether `ottla help settings` lists the key as a producer's or a consumer's.
fn is_record_key(name: &str) -> bool {
    let is_labelled = |doc: &str| doc.starts_with("produce:") || doc.starts_with("consume:");
    matches!(name, "delivery.timeout.ms" | "metadata.max.age.ms")
        || KEYS.iter().any(|key| key.name == name && is_labelled(key.doc))
}

/// Parses `CODEC[:LEVEL]`.
fn parse_compression(text: &str) -> Result<Compression, Failure> {
    let (name, level) = text.split_once(':').unwrap_or((text, ""));
    let invalid = || {
        Failure::usage(format!("compression {text}: write none, gzip, snappy, lz4 or zstd[:LEVEL]"))
    };
    let codec = Codec::from_name(name).ok_or_else(invalid)?;
    let level = match level {
        "" => None,
        level => Some(level.parse().map_err(|_| invalid())?),
    };
    Ok(Compression::new(codec, level))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn codecs_have_levels() {
        assert_eq!(
            parse_compression("zstd:9").expect("known"),
            Compression::new(Codec::Zstd, Some(9))
        );
        assert_eq!(parse_compression("none").expect("known"), Compression::NONE);
        assert!(parse_compression("rar").is_err());
        assert!(parse_compression("zstd:high").is_err());
    }
}
