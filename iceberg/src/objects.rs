//! A table's objects in the store: their URIs, checksums and timeouts.
//!
//! Invariant: a file that Ottla wrote is verified against the checksum in its name before it is used.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use ottla_iceberg_model::names::{FileKind, FileName};
use ottla_iceberg_model::round::Target;
use ottla_iceberg_model::status::Problem;
use ottla_object_store::{LIST_PAGE_MAX, ObjectStore, SMALL_BYTES_MAX, StoreError, UploadSource};
use ottla_platform::clock::Clock;
use ottla_platform::random::RandomSource;
use ottla_replication::workers::computing;

use crate::parts::TableStore;

/// For each [`PART_BYTES`]. It is shorter than the store's own retries, so that an outage shows soon.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const PART_BYTES: usize = 4 << 20;
/// How many small requests one task makes at once.
pub(crate) const CONCURRENCY: usize = 8;

#[derive(Clone, Debug)]
pub(crate) struct Objects {
    pub(crate) store: Arc<dyn ObjectStore>,
    pub(crate) clock: Clock,
    pub(crate) random: Arc<RandomSource>,
    uri_prefix: String,
}

impl Objects {
    pub(crate) fn new(
        TableStore { store, uri_prefix }: TableStore,
        clock: &Clock,
        random: &Arc<RandomSource>,
    ) -> Self {
        Self { store, clock: Arc::clone(clock), random: Arc::clone(random), uri_prefix }
    }

    pub(crate) fn uri(&self, name: &str) -> String {
        format!("{}{name}", self.uri_prefix)
    }

    /// The inverse of [`Self::uri`].
    pub(crate) fn name<'a>(&self, uri: &'a str) -> Result<&'a str, Problem> {
        // Java writes `file:///` as `file:/`.
        let short = self.uri_prefix.replacen("file:///", "file:/", 1);
        uri.strip_prefix(&self.uri_prefix).or_else(|| uri.strip_prefix(&short)).ok_or_else(|| {
            Problem::new(
                format!("{uri} is outside this broker's store for tables, {}", self.uri_prefix),
                "a table cannot move: give all brokers its original ottla.iceberg.store, or set \
                 another ottla.iceberg.table.name",
            )
        })
    }

    /// Waits for a small request.
    pub(crate) async fn request<T>(
        &self,
        request: BoxFuture<'_, Result<T, StoreError>>,
    ) -> Result<T, Problem> {
        self.request_within(REQUEST_TIMEOUT, request).await
    }

    async fn request_within<T>(
        &self,
        timeout: Duration,
        request: BoxFuture<'_, Result<T, StoreError>>,
    ) -> Result<T, Problem> {
        match self.clock.timeout(timeout, request).await {
            Some(Err(error)) if error.is_not_found() => Err(Problem::unusable_table(error.cause)),
            Some(result) => result.map_err(|error| Problem::new(error.cause, error.hint)),
            None => Err(Problem::new(
                format!(
                    "the store {} did not respond within {} s",
                    self.uri_prefix,
                    timeout.as_secs()
                ),
                "check the store and the network to it; the table catches up afterwards",
            )),
        }
    }

    /// The names with a prefix, where they are known to be few.
    pub(crate) async fn list(&self, prefix: &str) -> Result<Vec<String>, Problem> {
        let mut names: Vec<String> = Vec::new();
        loop {
            let page =
                self.request(self.store.list(prefix, names.last().map(String::as_str))).await?;
            let is_last = page.len() < LIST_PAGE_MAX;
            names.extend(page.into_iter().map(|object| object.name));
            if is_last {
                return Ok(names);
            }
        }
    }

    pub(crate) async fn size(&self, uri: &str) -> Result<Option<u64>, Problem> {
        self.request(self.store.size(self.name(uri)?)).await
    }

    /// Writes a new file, and returns its URI.
    pub(crate) async fn write(
        &self,
        target: &Target,
        kind: FileKind,
        bytes: Bytes,
    ) -> Result<String, Problem> {
        let (table, sequence) = (target.table_tag, target.snapshot.sequence);
        let file = FileName {
            kind,
            table,
            sequence,
            random: self.random.next_u64(),
            checksum: checksum(&bytes),
        };
        let uri = format!("{}/{file}", target.location);
        let (name, length) = (self.name(&uri)?, bytes.len() as u64);
        if length > SMALL_BYTES_MAX && !matches!(kind, FileKind::Data { .. }) {
            return Err(Problem::unusable_table(format!("{uri} would be too large to read again")));
        }
        match u32::try_from(bytes.len() / PART_BYTES).map_err(Problem::internal)? {
            0 => self.request(self.store.put_small(name, bytes)).await?,
            parts => {
                let mut source = Parts { rest: bytes, length };
                self.request_within(
                    REQUEST_TIMEOUT * (parts + 1),
                    self.store.put(name, &mut source),
                )
                .await?;
            }
        }
        if self.size(&uri).await? != Some(length) {
            return Err(Problem::new(
                format!("the store accepted {uri}, but does not have all of it"),
                "check the store",
            ));
        }
        Ok(uri)
    }

    /// Reads a manifest or a manifest list.
    pub(crate) async fn read(&self, uri: &str) -> Result<Bytes, Problem> {
        verified(uri, self.request(self.store.get_small(self.name(uri)?)).await?)
    }

    /// Reads a file of any length.
    pub(crate) async fn read_large(&self, uri: &str, length: usize) -> Result<Bytes, Problem> {
        if length <= PART_BYTES {
            return self.read(uri).await;
        }
        let mut all = Vec::with_capacity(length);
        for from in (0..length).step_by(PART_BYTES) {
            let range = from as u64..length.min(from + PART_BYTES) as u64;
            all.extend_from_slice(&self.request(self.store.get(self.name(uri)?, range)).await?);
        }
        verified(uri, all.into())
    }
}

fn checksum(bytes: &[u8]) -> u32 {
    let compute = || crc32c::crc32c(bytes);
    if bytes.len() > PART_BYTES { computing(compute) } else { compute() }
}

fn verified(uri: &str, bytes: Bytes) -> Result<Bytes, Problem> {
    if FileName::parse(uri).is_some_and(|name| name.checksum != checksum(&bytes)) {
        return Err(Problem::unusable_table(format!("{uri} does not match its checksum")));
    }
    Ok(bytes)
}

struct Parts {
    rest: Bytes,
    length: u64,
}

#[async_trait]
impl UploadSource for Parts {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let part = self.rest.split_to(self.rest.len().min(PART_BYTES));
        Ok((!part.is_empty()).then_some(part))
    }

    fn bytes(&self) -> u64 {
        self.length
    }
}
