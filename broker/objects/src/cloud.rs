//! The trait over `object_store`, which knows how each cloud is talked to.
//!
//! Owns: names, long objects, lists, and the words for errors. Never: a connection.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use object_store::aws::AmazonS3;
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{Error, GetOptions, ObjectStoreExt as _, PutMode, PutPayload};
use ottla_platform::host::Host;
use ottla_protocol::model::Timestamp;
use tokio::sync::Semaphore;

use crate::explain::{explain, explain_io};
use crate::http::{Way, WhileItComes};
use crate::place::Place;
use crate::upload::{Cut, Failure, PARTS_AT_ONCE, Upload, part_bytes, room};
use crate::{
    FOUND_MAX, Flow, Found, KeyRing, ObjectStore, PART_BYTES_MAX, Parts, SMALL_BYTES_MAX,
    StoreError, folder, in_steps, unfinished,
};

/// What each kind of store does in its own way.
#[derive(Debug)]
pub(crate) enum Own {
    S3(Arc<AmazonS3>, Way),
    /// Azure and Google.
    Pages(Pages),
    Folder(PathBuf, Host),
}

/// Lists by the page.
pub(crate) struct Pages(pub(crate) Arc<dyn PaginatedListStore>);

impl std::fmt::Debug for Pages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Pages")
    }
}

/// One bucket, or folder, under one prefix.
#[derive(Debug)]
pub(crate) struct Cloud {
    objects: Arc<dyn object_store::ObjectStore>,
    own: Own,
    place: Place,
    /// What the names of all objects begin with.
    prefix: String,
    keys: Arc<KeyRing>,
    room: Arc<Semaphore>,
}

impl Cloud {
    pub(crate) fn new(
        objects: Arc<dyn object_store::ObjectStore>,
        own: Own,
        place: Place,
        prefix: String,
        keys: Arc<KeyRing>,
    ) -> Self {
        let room = Arc::new(Semaphore::new(PARTS_AT_ONCE));
        Self { objects, own, place, prefix, keys, room }
    }

    fn path(&self, name: &str) -> Result<Path, StoreError> {
        let path = Path::parse(format!("{}{name}", self.prefix));
        path.map_err(|error| self.told(name)(error.into()))
    }

    /// Puts an error in words.
    fn told<'a>(&'a self, name: &'a str) -> impl FnOnce(Error) -> StoreError + 'a {
        move |error| explain(&error, &self.place, name)
    }

    /// The path of an object that is about to be changed. `object_store` would create a missing folder, and
    /// report a delete in it as done.
    async fn path_to_change(&self, name: &str) -> Result<Path, StoreError> {
        if let Own::Folder(root, host) = &self.own {
            let root = root.clone();
            let found = host.on_disk(move || std::fs::metadata(root)).await;
            let found = found.map_err(std::io::Error::other).flatten();
            found.map_err(|error| explain_io(&error, &self.place))?;
        }
        self.path(name)
    }

    async fn put_whole(&self, name: &str, whole: PutPayload) -> Result<(), StoreError> {
        let put = self.objects.put(&self.path_to_change(name).await?, whole.clone()).await;
        let Err(error) = put.map_err(self.told(name)) else { return Ok(()) };
        // A write-once bucket refuses the retry of a write whose response was lost.
        let checksum = || whole.iter().fold(0, |sum, part| crc32c::crc32c_append(sum, part));
        let is_stored =
            error.is_refused() && self.has(name, whole.content_length() as u64, checksum()).await;
        if is_stored { Ok(()) } else { Err(error) }
    }

    /// Whether the store has these very bytes. One that was there before may be as long.
    async fn has(&self, name: &str, bytes: u64, checksum: u32) -> bool {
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

    async fn pages(
        &self,
        lists: &dyn PaginatedListStore,
        prefix: &str,
        after: Option<String>,
    ) -> Result<Vec<Found>, Error> {
        let mut options = PaginatedListOptions {
            offset: after.clone(),
            max_keys: Some(FOUND_MAX),
            ..PaginatedListOptions::default()
        };
        let mut found = Vec::new();
        loop {
            let page = lists.list_paginated(Some(prefix), options.clone()).await?;
            let objects = page.result.objects.into_iter();
            // Not every server of Azure's kind begins where it is asked to.
            let later = objects.filter(|object| {
                after.as_deref().is_none_or(|after| object.location.as_ref() > after)
            });
            found.extend(later.take(FOUND_MAX - found.len()).filter_map(|object| {
                let name = object.location.as_ref().strip_prefix(&self.prefix)?.to_owned();
                let written = Timestamp(object.last_modified.timestamp_millis());
                Some(Found { name, bytes: object.size, written })
            }));
            options.page_token = page.page_token;
            if options.page_token.is_none() || found.len() >= FOUND_MAX {
                return Ok(found);
            }
        }
    }
}

#[async_trait]
impl ObjectStore for Cloud {
    fn keys(&self) -> &Arc<KeyRing> {
        &self.keys
    }

    async fn put(&self, name: &str, parts: &mut dyn Parts) -> Result<(), StoreError> {
        let bytes = parts.bytes();
        let part_bytes = part_bytes(bytes);
        let mut cut = Cut::new(name, parts);
        if bytes <= part_bytes as u64 {
            let _room = room(&self.room).await;
            let whole = cut.next(part_bytes).await?;
            return self.put_whole(name, whole).await;
        }
        let path = self.path_to_change(name).await?;
        let begun = self.objects.put_multipart(&path).await.map_err(self.told(name))?;
        match Upload::new(begun, &self.room).run(&mut cut, part_bytes).await {
            Ok(()) => Ok(()),
            Err(Failure::Here(error)) => Err(error),
            Err(Failure::There(error)) => Err(self.told(name)(error)),
            Err(Failure::Unsure(_)) if self.has(name, bytes, cut.checksum()).await => Ok(()),
            Err(Failure::Unsure(error)) => Err(self.told(name)(error)),
        }
    }

    async fn put_small(&self, name: &str, bytes: Bytes) -> Result<(), StoreError> {
        self.put_whole(name, bytes.into()).await
    }

    async fn create(&self, name: &str, bytes: Bytes) -> Result<bool, StoreError> {
        let path = self.path_to_change(name).await?;
        let mode = PutMode::Create.into();
        match self.objects.put_opts(&path, bytes.clone().into(), mode).await {
            Ok(_) => Ok(true),
            // Tried again after an answer was lost, it meets itself.
            Err(Error::AlreadyExists { .. }) => Ok(self.get_small(name).await? == bytes),
            Err(error) => match self.told(name)(error) {
                // A write-once bucket may check its policy before the precondition.
                error if error.is_refused() => {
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
        self.objects.get_range(&self.path(name)?, range).await.map_err(self.told(name))
    }

    async fn flow<'a>(&'a self, name: &'a str, range: Range<u64>) -> Result<Flow<'a>, StoreError> {
        // A folder would give it in portions of 8 KiB, each by a way to the disk's threads.
        if range.is_empty() || matches!(self.own, Own::Folder(..)) {
            return Ok(in_steps(self, name, range));
        }
        let wanted = WhileItComes { bytes: range.end - range.start };
        let mut options = GetOptions::new().with_range(Some(range));
        options.extensions.insert(wanted);
        let object = self.objects.get_opts(&self.path(name)?, options).await;
        let portions = object.map_err(self.told(name))?.into_stream();
        Ok(portions.map_err(move |error| self.told(name)(error)).boxed())
    }

    async fn get_small(&self, name: &str) -> Result<Bytes, StoreError> {
        let object = self.objects.get(&self.path(name)?).await.map_err(self.told(name))?;
        if object.meta.size > SMALL_BYTES_MAX {
            return Err(StoreError::too_long(name, object.meta.size));
        }
        object.bytes().await.map_err(self.told(name))
    }

    async fn size(&self, name: &str) -> Result<Option<u64>, StoreError> {
        match self.objects.head(&self.path(name)?).await {
            Ok(object) => Ok(Some(object.size)),
            Err(Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(self.told(name)(error)),
        }
    }

    async fn delete(&self, name: &str) -> Result<(), StoreError> {
        match self.objects.delete(&self.path_to_change(name).await?).await {
            Ok(()) | Err(Error::NotFound { .. }) => Ok(()),
            Err(error) => Err(self.told(name)(error)),
        }
    }

    async fn clear(&self, name: &str) -> Result<(), StoreError> {
        let path = self.path(name)?;
        match &self.own {
            Own::S3(bucket, way) => {
                unfinished::abort(bucket, way, &path).await.map_err(self.told(name))?;
            }
            Own::Folder(root, host) => {
                let (root, own) = (root.clone(), path.to_string());
                let forgotten = host.on_disk(move || folder::forget_unfinished(&root, &own)).await;
                let forgotten = forgotten.map_err(std::io::Error::other).flatten();
                forgotten.map_err(|error| explain_io(&error, &self.place))?;
            }
            // Azure forgets them by itself after a week; Google does where the bucket has a rule for it.
            Own::Pages(_) => {}
        }
        self.delete(name).await
    }

    async fn list(&self, prefix: &str, after: Option<&str>) -> Result<Vec<Found>, StoreError> {
        let full = format!("{}{prefix}", self.prefix);
        let after = after.map(|after| format!("{}{after}", self.prefix));
        let found = match &self.own {
            Own::S3(bucket, _) => self.pages(&**bucket, &full, after).await,
            Own::Pages(pages) => self.pages(&*pages.0, &full, after).await,
            Own::Folder(root, host) => {
                let root = root.clone();
                let found =
                    host.on_disk(move || folder::list(&root, &full, after.as_deref())).await;
                let found = found.map_err(std::io::Error::other).flatten();
                let mut found = found.map_err(|error| explain_io(&error, &self.place))?;
                found.iter_mut().for_each(|found| drop(found.name.drain(..self.prefix.len())));
                return Ok(found);
            }
        };
        found.map_err(self.told(prefix))
    }
}
