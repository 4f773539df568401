//! Multipart uploads: splits a large object into equal parts, sends several concurrently, and aborts on
//! failure.
//!
//! All uploads of a store together send at most [`PARTS_IN_FLIGHT_MAX`] parts at once. The task that sends a
//! part owns its reservation, so an upload holds none while it waits for the next.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::OptionFuture;
use object_store::{MultipartUpload, PutPayload};
use ottla_platform::memory::Reserve;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use crate::{StoreError, UploadSource};

/// Stores reject parts below 5 MiB, and some require equal sizes.
const PART_BYTES_MIN: u64 = 8 << 20;
/// Stores allow 10,000 parts.
const PARTS_MAX: u64 = 9_000;
pub(crate) const PARTS_IN_FLIGHT_MAX: usize = 8;

/// The length of each part but the last.
pub(crate) fn part_bytes(object: u64) -> usize {
    let least = object.div_ceil(PARTS_MAX).next_multiple_of(1 << 20);
    usize::try_from(least.max(PART_BYTES_MIN)).unwrap_or(usize::MAX)
}

/// Regroups buffers of any size into parts of equal size.
pub(crate) struct PartSplitter<'a> {
    name: &'a str,
    parts: &'a mut dyn UploadSource,
    rest: Bytes,
    remaining: u64,
    declared: u64,
    /// The checksum of all bytes returned so far.
    checksum: u32,
}

impl<'a> PartSplitter<'a> {
    pub(crate) fn new(name: &'a str, parts: &'a mut dyn UploadSource) -> Self {
        let declared = parts.bytes();
        Self { name, parts, rest: Bytes::new(), remaining: declared, declared, checksum: 0 }
    }

    /// Waits for the memory of the next part.
    pub(crate) fn reserve(&self, bytes: usize) -> OptionFuture<Reserve> {
        let bytes = self.remaining.min(bytes as u64) as usize;
        self.parts.memory().map(|pool| pool.reserve(bytes)).into()
    }

    /// Returns the next part. Fails if the source does not have its declared length.
    pub(crate) async fn next(&mut self, bytes: usize) -> Result<PutPayload, StoreError> {
        let wanted = self.remaining.min(bytes as u64);
        let mut buffers = Vec::new();
        let mut missing = usize::try_from(wanted).unwrap_or(usize::MAX);
        while missing > 0 {
            if self.rest.is_empty() {
                let received =
                    self.parts.next().await.map_err(|error| self.source_error(&error))?;
                let Some(received) = received else {
                    let received = self.declared - self.remaining + wanted - missing as u64;
                    return Err(StoreError::length_mismatch(self.name, self.declared, received));
                };
                self.rest = received;
                continue;
            }
            let buffer = self.rest.split_to(missing.min(self.rest.len()));
            missing -= buffer.len();
            self.checksum = crc32c::crc32c_append(self.checksum, &buffer);
            buffers.push(buffer);
        }
        // A slice would keep its whole buffer after the part is sent.
        self.rest = Bytes::copy_from_slice(&self.rest);
        self.remaining -= wanted;
        if self.remaining == 0 {
            self.check_exhausted().await?;
        }
        Ok(buffers.into_iter().collect())
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.remaining == 0
    }

    /// CRC-32C of the whole object, once it is done.
    pub(crate) const fn checksum(&self) -> u32 {
        self.checksum
    }

    async fn check_exhausted(&mut self) -> Result<(), StoreError> {
        let mut more = self.rest.len() as u64;
        while more == 0 {
            match self.parts.next().await.map_err(|error| self.source_error(&error))? {
                Some(buffer) => more += buffer.len() as u64,
                None => return Ok(()),
            }
        }
        Err(StoreError::length_mismatch(self.name, self.declared, self.declared + more))
    }

    fn source_error(&self, error: &io::Error) -> StoreError {
        StoreError::unreadable_source(self.name, error)
    }
}

/// A multipart upload in progress. Dropping it before completion aborts it.
#[derive(Debug)]
pub(crate) struct Upload {
    multipart: Option<Box<dyn MultipartUpload>>,
    sending: JoinSet<object_store::Result<()>>,
    permits: Arc<Semaphore>,
}

/// Why an upload failed.
pub(crate) enum UploadError {
    Local(StoreError),
    Remote(object_store::Error),
    /// All parts were uploaded. The object may be complete, with only the response lost.
    UnknownOutcome(object_store::Error),
}

impl From<StoreError> for UploadError {
    fn from(error: StoreError) -> Self {
        Self::Local(error)
    }
}

impl From<object_store::Error> for UploadError {
    fn from(error: object_store::Error) -> Self {
        Self::Remote(error)
    }
}

impl Upload {
    pub(crate) fn new(multipart: Box<dyn MultipartUpload>, permits: &Arc<Semaphore>) -> Self {
        Self { multipart: Some(multipart), sending: JoinSet::new(), permits: Arc::clone(permits) }
    }

    /// Sends all parts and completes the object.
    pub(crate) async fn run(
        mut self,
        splitter: &mut PartSplitter<'_>,
        bytes: usize,
    ) -> Result<(), UploadError> {
        let mut done = self.send_all(splitter, bytes).await;
        if done.is_ok()
            && let Some(upload) = &mut self.multipart
        {
            done = upload.complete().await.map(drop).map_err(UploadError::UnknownOutcome);
        }
        if done.is_ok() {
            self.multipart = None;
            return done;
        }
        // The server may store a cancelled part after the abort, and then keeps it: wait for each response.
        while self.sending.join_next().await.is_some() {}
        if let Some(upload) = self.multipart.take() {
            abort_upload(upload).await;
        }
        done
    }

    async fn send_all(
        &mut self,
        splitter: &mut PartSplitter<'_>,
        bytes: usize,
    ) -> Result<(), UploadError> {
        while !splitter.is_done() {
            while let Some(sent) = self.sending.try_join_next() {
                sent.map_err(object_store::Error::from)??;
            }
            let memory = splitter.reserve(bytes).await;
            let permit = acquire_permit(&self.permits).await;
            let part = splitter.next(bytes).await?;
            let Some(upload) = &mut self.multipart else { break };
            let sent = upload.put_part(part);
            self.sending.spawn(async move {
                let _held = (memory, permit);
                sent.await
            });
        }
        while let Some(sent) = self.sending.join_next().await {
            sent.map_err(object_store::Error::from)??;
        }
        Ok(())
    }
}

/// Acquires the permit to send one part.
pub(crate) async fn acquire_permit(permits: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    // The semaphore is never closed.
    Arc::clone(permits).acquire_owned().await.ok()
}

async fn abort_upload(mut upload: Box<dyn MultipartUpload>) {
    if let Err(error) = upload.abort().await {
        tracing::warn!(%error, "cannot abort a multipart upload; its parts may remain in the store");
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(upload), Ok(runtime)) =
            (self.multipart.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let mut sending = std::mem::take(&mut self.sending);
        runtime.spawn(async move {
            sending.shutdown().await;
            abort_upload(upload).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use ottla_platform::memory::Pool;

    use super::*;
    use crate::StoreErrorKind;

    struct MockSource(Vec<usize>, u64);

    #[async_trait]
    impl UploadSource for MockSource {
        async fn next(&mut self) -> io::Result<Option<Bytes>> {
            Ok(self.0.pop().map(|bytes| Bytes::from(vec![7; bytes])))
        }

        fn bytes(&self) -> u64 {
            self.1
        }
    }

    async fn lengths(buffers: &[usize], declared: u64) -> Result<Vec<usize>, StoreError> {
        let mut buffers = MockSource(buffers.iter().rev().copied().collect(), declared);
        let mut splitter = PartSplitter::new("a", &mut buffers);
        let mut lengths = Vec::new();
        while !splitter.is_done() {
            lengths.push(splitter.next(10).await?.content_length());
        }
        Ok(lengths)
    }

    #[tokio::test]
    async fn parts_have_equal_size_for_any_input_buffers() {
        assert_eq!(lengths(&[25], 25).await, Ok(vec![10, 10, 5]));
        assert_eq!(lengths(&[3, 3, 0, 3, 3, 8], 20).await, Ok(vec![10, 10]));
        for (buffers, declared) in [(&[9][..], 10), (&[10, 1], 10), (&[11], 10)] {
            assert_eq!(lengths(buffers, declared).await.unwrap_err().kind, StoreErrorKind::Source);
        }
    }

    #[test]
    fn no_object_has_too_many_parts() {
        const TIB: u64 = 1 << 40;
        assert_eq!(part_bytes(1 << 30), 8 << 20);
        assert!(TIB.div_ceil(part_bytes(TIB) as u64) <= PARTS_MAX);
    }

    /// Records the order in which its requests finish.
    #[derive(Debug)]
    struct MockUpload(Arc<parking_lot::Mutex<Vec<&'static str>>>);

    #[async_trait]
    impl MultipartUpload for MockUpload {
        fn put_part(&mut self, _: PutPayload) -> object_store::UploadPart {
            let finished = Arc::clone(&self.0);
            Box::pin(async move {
                tokio::task::yield_now().await;
                finished.lock().push("part");
                Ok(())
            })
        }

        async fn complete(&mut self) -> object_store::Result<object_store::PutResult> {
            panic!("a truncated object must not be completed")
        }

        async fn abort(&mut self) -> object_store::Result<()> {
            self.0.lock().push("abort");
            Ok(())
        }
    }

    /// Ends before the length that it announces.
    struct Truncated(Option<Bytes>);

    #[async_trait]
    impl UploadSource for Truncated {
        async fn next(&mut self) -> io::Result<Option<Bytes>> {
            Ok(self.0.take())
        }

        fn bytes(&self) -> u64 {
            100
        }
    }

    #[tokio::test]
    async fn a_failed_upload_is_aborted_after_its_parts_have_finished() {
        let finished = Arc::new(parking_lot::Mutex::new(Vec::new()));
        let permits = Arc::new(Semaphore::new(PARTS_IN_FLIGHT_MAX));
        let upload = Upload::new(Box::new(MockUpload(Arc::clone(&finished))), &permits);
        let mut source = Truncated(Some(Bytes::from_static(b"1234")));
        let result = upload.run(&mut PartSplitter::new("a", &mut source), 2).await;
        assert!(matches!(result, Err(UploadError::Local(_))));
        assert_eq!(*finished.lock(), ["part", "part", "abort"]);
    }

    /// Notes the pool's usage at each of five reads, and then ends early.
    struct Observing(Pool, Vec<usize>);

    #[async_trait]
    impl UploadSource for Observing {
        async fn next(&mut self) -> io::Result<Option<Bytes>> {
            self.1.push(self.0.usage().used);
            Ok((self.1.len() < 5).then(|| vec![0; 10].into()))
        }

        fn bytes(&self) -> u64 {
            100
        }

        fn memory(&self) -> Option<&Pool> {
            Some(&self.0)
        }
    }

    #[tokio::test]
    async fn a_part_is_reserved_before_it_is_read() {
        for (capacity, peak) in [(0, 10), (25, 20), (1_000, 50)] {
            let permits = Arc::new(Semaphore::new(PARTS_IN_FLIGHT_MAX));
            let upload = Upload::new(Box::new(MockUpload(Arc::default())), &permits);
            let mut source = Observing(Pool::new(capacity), Vec::new());
            assert!(upload.run(&mut PartSplitter::new("a", &mut source), 10).await.is_err());
            let Observing(pool, used) = source;
            assert_eq!((used.len(), used[0], used.iter().max()), (5, 10, Some(&peak)));
            assert_eq!(pool.usage().used, 0);
        }
    }
}
