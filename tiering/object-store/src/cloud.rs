//! Implements the object store trait on the `object_store` crate, which has a client for each cloud.
//!
//! Handles object names, multipart uploads, listings and error mapping, but not connections.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
#[cfg(feature = "cloud-stores")]
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectMeta, ObjectStoreExt as _, PutMode, PutPayload};
use ottla_platform::host::Host;
use ottla_protocol::model::Timestamp;
use tokio::sync::Semaphore;

use crate::address::{Location, Provider};
use crate::error_mapping::{asks_for_checksum, map_io_error, map_store_error};
use crate::multipart::{
    PARTS_IN_FLIGHT_MAX, PartSplitter, Upload, UploadError, acquire_permit, part_bytes,
};
use crate::{
    DIRECTORY_READ_BYTES, KeyRing, LIST_PAGE_MAX, ObjectInfo, ObjectStore, ObjectStream,
    PART_BYTES_MAX, SMALL_BYTES_MAX, StoreError, StreamResponse, UploadSource, directory,
    stream_by_ranges,
};
#[cfg(feature = "cloud-stores")]
use crate::{http::HttpTransport, incomplete_uploads};

/// The handles for operations that differ between providers.
#[derive(Debug)]
pub(crate) enum Backend {
    #[cfg(feature = "cloud-stores")]
    S3(Arc<AmazonS3>, HttpTransport),
    /// Azure and Google.
    Paginated(Paginated),
    Directory(PathBuf, Host),
}

/// A store with paginated listing.
pub(crate) struct Paginated(pub(crate) Arc<dyn PaginatedListStore>);

impl std::fmt::Debug for Paginated {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Paginated")
    }
}

/// One bucket or directory, under one prefix.
#[derive(Debug)]
pub(crate) struct CloudStore {
    objects: Arc<dyn object_store::ObjectStore>,
    /// A client that sends a checksum header with each upload. A bucket with Object Lock requires one, and
    /// some S3-compatible servers reject it, so it writes only after the store has asked for that.
    checksum_client: Option<Arc<dyn object_store::ObjectStore>>,
    needs_checksums: AtomicBool,
    backend: Backend,
    location: Location,
    /// The prefix of all object names.
    prefix: String,
    keys: Arc<KeyRing>,
    part_permits: Arc<Semaphore>,
}

impl CloudStore {
    pub(crate) fn new(
        objects: Arc<dyn object_store::ObjectStore>,
        backend: Backend,
        location: Location,
        prefix: String,
        keys: Arc<KeyRing>,
    ) -> Self {
        let part_permits = Arc::new(Semaphore::new(PARTS_IN_FLIGHT_MAX));
        let (checksum_client, needs_checksums) = (None, AtomicBool::new(false));
        Self {
            objects,
            checksum_client,
            needs_checksums,
            backend,
            location,
            prefix,
            keys,
            part_permits,
        }
    }

    pub(crate) fn with_checksum_client(self, client: Arc<dyn object_store::ObjectStore>) -> Self {
        Self { checksum_client: Some(client), ..self }
    }

    /// The client for uploads.
    fn writer(&self) -> &dyn object_store::ObjectStore {
        let client = self.checksum_client.as_ref();
        &**client.filter(|_| self.needs_checksums.load(Ordering::Relaxed)).unwrap_or(&self.objects)
    }

    /// Switches to uploads with checksums if `error` asks for them. Returns whether it does.
    fn learn_from(&self, error: &Error) -> bool {
        let is_asked = self.checksum_client.is_some() && asks_for_checksum(error);
        self.needs_checksums.fetch_or(is_asked, Ordering::Relaxed);
        is_asked
    }

    /// Writes an object with one request.
    async fn write(&self, path: &Path, whole: PutPayload, mode: PutMode) -> Result<(), Error> {
        match self.writer().put_opts(path, whole.clone(), mode.clone().into()).await {
            Err(error) if self.learn_from(&error) => {
                self.writer().put_opts(path, whole, mode.into()).await.map(drop)
            }
            written => written.map(drop),
        }
    }

    fn path(&self, name: &str) -> Result<Path, StoreError> {
        let path = Path::parse(format!("{}{name}", self.prefix));
        path.map_err(|error| self.error_mapper(name)(error.into()))
    }

    /// Returns a function that converts an error about object `name` to a `StoreError`.
    fn error_mapper<'a>(&'a self, name: &'a str) -> impl FnOnce(Error) -> StoreError + 'a {
        move |error| map_store_error(&error, &self.location, name)
    }

    /// The path of an object that is about to be changed. `object_store` would create a missing directory,
    /// and report a delete in it as done.
    async fn path_for_write(&self, name: &str) -> Result<Path, StoreError> {
        if let Backend::Directory(root, host) = &self.backend {
            let root = root.clone();
            let found = host.run_blocking(move || std::fs::metadata(root)).await;
            let found = found.map_err(std::io::Error::other).flatten();
            found.map_err(|error| map_io_error(&error, &self.location))?;
        }
        self.path(name)
    }

    async fn put_whole(&self, name: &str, whole: PutPayload) -> Result<(), StoreError> {
        let path = self.path_for_write(name).await?;
        let put = self.write(&path, whole.clone(), PutMode::Overwrite).await;
        let Err(error) = put.map_err(self.error_mapper(name)) else { return Ok(()) };
        // A write-once bucket rejects the retry of a write whose response was lost.
        let checksum = || whole.iter().fold(0, |sum, part| crc32c::crc32c_append(sum, part));
        let is_stored = error.is_rejected()
            && self.has_content(name, whole.content_length() as u64, checksum()).await;
        if is_stored { Ok(()) } else { Err(error) }
    }

    /// Whether the object has this size and checksum. An older object may have the same size.
    async fn has_content(&self, name: &str, bytes: u64, checksum: u32) -> bool {
        if self.size(name).await != Ok(Some(bytes)) {
            return false;
        }
        let (mut position, mut found) = (0, 0);
        while position < bytes {
            let end = bytes.min(position + part_bytes(bytes) as u64);
            let Ok(part) = self.get(name, position..end).await else { return false };
            found = crc32c::crc32c_append(found, &part);
            position = end;
        }
        found == checksum
    }

    /// Adds the object whose name is the whole prefix, which Azure's client takes for a directory and drops.
    async fn with_exact_match(
        &self,
        name: &str,
        mut listed: Vec<ObjectInfo>,
    ) -> Result<Vec<ObjectInfo>, StoreError> {
        if !name.is_empty()
            && !name.ends_with('/')
            && listed.first().is_none_or(|first| first.name != name)
            && let Some(object) = self.head(name).await?
        {
            listed.insert(0, object);
            listed.truncate(LIST_PAGE_MAX);
        }
        Ok(listed)
    }

    async fn list_pages(
        &self,
        lists: &dyn PaginatedListStore,
        prefix: &str,
        after: Option<String>,
    ) -> Result<Vec<ObjectInfo>, Error> {
        let mut options = PaginatedListOptions {
            offset: after.clone(),
            max_keys: Some(LIST_PAGE_MAX),
            ..PaginatedListOptions::default()
        };
        let mut found = Vec::new();
        loop {
            let page = lists.list_paginated(Some(prefix), options.clone()).await?;
            let objects = page.result.objects.into_iter();
            // Some Azure-compatible servers ignore the start position.
            let later = objects.filter(|object| {
                after.as_deref().is_none_or(|after| object.location.as_ref() > after)
            });
            let named = later.filter_map(|object| {
                Some(object_info(object.location.as_ref().strip_prefix(&self.prefix)?, &object))
            });
            found.extend(named.take(LIST_PAGE_MAX - found.len()));
            options.page_token = page.page_token;
            if options.page_token.is_none() || found.len() >= LIST_PAGE_MAX {
                return Ok(found);
            }
        }
    }
}

fn object_info(name: &str, object: &ObjectMeta) -> ObjectInfo {
    let written = Timestamp(object.last_modified.timestamp_millis());
    ObjectInfo { name: name.to_owned(), bytes: object.size, written }
}

#[async_trait]
impl ObjectStore for CloudStore {
    fn keys(&self) -> &Arc<KeyRing> {
        &self.keys
    }

    async fn put(&self, name: &str, parts: &mut dyn UploadSource) -> Result<(), StoreError> {
        let bytes = parts.bytes();
        let part_bytes = part_bytes(bytes);
        let mut splitter = PartSplitter::new(name, parts);
        if bytes <= part_bytes as u64 {
            let _memory = splitter.reserve(part_bytes).await;
            let _permit = acquire_permit(&self.part_permits).await;
            let whole = splitter.next(part_bytes).await?;
            return self.put_whole(name, whole).await;
        }
        let path = self.path_for_write(name).await?;
        let multipart = self.writer().put_multipart(&path).await;
        let multipart = multipart.map_err(self.error_mapper(name))?;
        match Upload::new(multipart, &self.part_permits).run(&mut splitter, part_bytes).await {
            Ok(()) => Ok(()),
            Err(UploadError::Local(error)) => Err(error),
            Err(UploadError::Remote(error)) => {
                // The source is partly consumed, so it is the caller who retries.
                self.learn_from(&error);
                Err(self.error_mapper(name)(error))
            }
            Err(UploadError::UnknownOutcome(_))
                if self.has_content(name, bytes, splitter.checksum()).await =>
            {
                Ok(())
            }
            Err(UploadError::UnknownOutcome(error)) => Err(self.error_mapper(name)(error)),
        }
    }

    async fn put_small(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.put_whole(name, bytes.into()).await
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, StoreError> {
        let path = self.path_for_write(name).await?;
        match self.write(&path, bytes.clone().into(), PutMode::Create).await {
            Ok(()) => Ok(true),
            // A retry after a lost response finds its own object.
            Err(Error::AlreadyExists { .. }) => Ok(self.get_small(name).await? == bytes),
            Err(error) => match self.error_mapper(name)(error) {
                // A write-once bucket may check its policy before the precondition.
                error if error.is_rejected() => {
                    self.get_small(name).await.map(|found| found == bytes).map_err(|_| error)
                }
                error => Err(error),
            },
        }
    }

    async fn get(&self, name: &str, range: Range<u64>) -> Result<Bytes, StoreError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        if range.end - range.start > PART_BYTES_MAX {
            return Err(StoreError::too_long(name, range.end - range.start));
        }
        self.objects.get_range(&self.path(name)?, range).await.map_err(self.error_mapper(name))
    }

    async fn get_stream<'a>(
        &'a self,
        name: &'a str,
        range: Range<u64>,
    ) -> Result<ObjectStream<'a>, StoreError> {
        // A directory would stream in 8 KiB buffers, each with a switch to a disk thread.
        if range.is_empty() || matches!(self.backend, Backend::Directory(..)) {
            return Ok(stream_by_ranges(self, name, range, DIRECTORY_READ_BYTES));
        }
        let wanted = StreamResponse { bytes: range.end - range.start };
        let mut options = GetOptions::new().with_range(Some(range));
        options.extensions.insert(wanted);
        let object = self.objects.get_opts(&self.path(name)?, options).await;
        let buffers = object.map_err(self.error_mapper(name))?.into_stream();
        Ok(buffers.map_err(move |error| self.error_mapper(name)(error)).boxed())
    }

    async fn get_small(&self, name: &str) -> Result<Bytes, StoreError> {
        let object = self.objects.get(&self.path(name)?).await.map_err(self.error_mapper(name))?;
        if object.meta.size > SMALL_BYTES_MAX {
            return Err(StoreError::too_long(name, object.meta.size));
        }
        object.bytes().await.map_err(self.error_mapper(name))
    }

    async fn head(&self, name: &str) -> Result<Option<ObjectInfo>, StoreError> {
        match self.objects.head(&self.path(name)?).await {
            Ok(object) => Ok(Some(object_info(name, &object))),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.error_mapper(name)(error)),
        }
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        match self.objects.delete(&self.path_for_write(name).await?).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.error_mapper(name)(error)),
        }
    }

    async fn abort_and_delete(&self, name: &str) -> Result<(), StoreError> {
        let path = self.path(name)?;
        match &self.backend {
            #[cfg(feature = "cloud-stores")]
            Backend::S3(bucket, transport) => {
                incomplete_uploads::abort(bucket, transport, &path)
                    .await
                    .map_err(self.error_mapper(name))?;
            }
            Backend::Directory(root, host) => {
                let (root, key) = (root.clone(), path.to_string());
                let removed =
                    host.run_blocking(move || directory::remove_unfinished(&root, &key)).await;
                let removed = removed.map_err(std::io::Error::other).flatten();
                removed.map_err(|error| map_io_error(&error, &self.location))?;
            }
            // Azure discards incomplete uploads after a week; Google does if the bucket has a lifecycle rule.
            Backend::Paginated(_) => {}
        }
        self.delete(name).await
    }

    async fn list_incomplete(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        let full = format!("{}{prefix}", self.prefix);
        let keys = match &self.backend {
            #[cfg(feature = "cloud-stores")]
            Backend::S3(bucket, transport) => {
                let listed = incomplete_uploads::list(bucket, transport, &full).await;
                match listed.map_err(self.error_mapper(prefix)) {
                    Err(error) if error.is_rejected() => Vec::new(),
                    listed => listed?,
                }
            }
            Backend::Directory(root, host) => {
                let root = root.clone();
                let found =
                    host.run_blocking(move || directory::list_unfinished(&root, &full)).await;
                let found = found.map_err(std::io::Error::other).flatten();
                found.map_err(|error| map_io_error(&error, &self.location))?
            }
            Backend::Paginated(_) => Vec::new(),
        };
        let names = keys.iter().filter_map(|key| key.strip_prefix(&self.prefix));
        Ok(names.filter(|name| name.starts_with(prefix)).map(str::to_owned).collect())
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<ObjectInfo>, StoreError> {
        let full = format!("{}{prefix}", self.prefix);
        let after = after.map(|after| format!("{}{after}", self.prefix));
        match &self.backend {
            #[cfg(feature = "cloud-stores")]
            Backend::S3(bucket, _) => {
                self.list_pages(&**bucket, &full, after).await.map_err(self.error_mapper(prefix))
            }
            Backend::Paginated(pages) => {
                let may_match = self.location.provider == Provider::Azure
                    && after.as_ref().is_none_or(|after| *after < full);
                let listed = self.list_pages(&*pages.0, &full, after).await;
                let listed = listed.map_err(self.error_mapper(prefix))?;
                if may_match { self.with_exact_match(prefix, listed).await } else { Ok(listed) }
            }
            Backend::Directory(root, host) => {
                let root = root.clone();
                let found = host
                    .run_blocking(move || directory::list(&root, &full, after.as_deref()))
                    .await;
                let found = found.map_err(std::io::Error::other).flatten();
                let mut found = found.map_err(|error| map_io_error(&error, &self.location))?;
                found.iter_mut().for_each(|found| drop(found.name.drain(..self.prefix.len())));
                Ok(found)
            }
        }
    }
}
