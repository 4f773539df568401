//! A long object on its way into a store, in parts of one length.
//!
//! Owns: cutting, sending some parts at once, and taking all of them away when it comes to nothing. Never:
//! more than [`PARTS_AT_ONCE`] parts in memory, for all uploads of a store together.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use object_store::{MultipartUpload, PutPayload};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinSet;

use crate::{Parts, StoreError};

/// Stores take no parts below 5 MiB, and some want all of one length.
const PART_BYTES_MIN: u64 = 8 << 20;
/// Stores take 10,000.
const PARTS_MAX: u64 = 9_000;
pub(crate) const PARTS_AT_ONCE: usize = 8;

/// The length of each part but the last.
pub(crate) fn part_bytes(object: u64) -> usize {
    let least = object.div_ceil(PARTS_MAX).next_multiple_of(1 << 20);
    usize::try_from(least.max(PART_BYTES_MIN)).unwrap_or(usize::MAX)
}

/// Pieces of any length, given out as parts of one.
pub(crate) struct Cut<'a> {
    name: &'a str,
    parts: &'a mut dyn Parts,
    rest: Bytes,
    left: u64,
    said: u64,
    /// Of all that was given out.
    checksum: u32,
}

impl<'a> Cut<'a> {
    pub(crate) fn new(name: &'a str, parts: &'a mut dyn Parts) -> Self {
        let said = parts.bytes();
        Self { name, parts, rest: Bytes::new(), left: said, said, checksum: 0 }
    }

    /// The next part, with all that it was to have.
    pub(crate) async fn next(&mut self, bytes: usize) -> Result<PutPayload, StoreError> {
        let wanted = self.left.min(bytes as u64);
        let mut pieces = Vec::new();
        let mut missing = usize::try_from(wanted).unwrap_or(usize::MAX);
        while missing > 0 {
            if self.rest.is_empty() {
                let came = self.parts.next().await.map_err(|error| self.unread(&error))?;
                let Some(came) = came else {
                    let came = self.said - self.left + wanted - missing as u64;
                    return Err(StoreError::length(self.name, self.said, came));
                };
                self.rest = came;
                continue;
            }
            let piece = self.rest.split_to(missing.min(self.rest.len()));
            missing -= piece.len();
            self.checksum = crc32c::crc32c_append(self.checksum, &piece);
            pieces.push(piece);
        }
        self.left -= wanted;
        if self.left == 0 {
            self.end().await?;
        }
        Ok(pieces.into_iter().collect())
    }

    pub(crate) const fn is_done(&self) -> bool {
        self.left == 0
    }

    /// CRC-32C of the whole object, once it is done.
    pub(crate) const fn checksum(&self) -> u32 {
        self.checksum
    }

    async fn end(&mut self) -> Result<(), StoreError> {
        let mut more = self.rest.len() as u64;
        while more == 0 {
            match self.parts.next().await.map_err(|error| self.unread(&error))? {
                Some(piece) => more += piece.len() as u64,
                None => return Ok(()),
            }
        }
        Err(StoreError::length(self.name, self.said, self.said + more))
    }

    fn unread(&self, error: &io::Error) -> StoreError {
        StoreError::source(self.name, error)
    }
}

/// An upload that was begun. Dropped before it is complete, it takes away what was sent.
#[derive(Debug)]
pub(crate) struct Upload {
    begun: Option<Box<dyn MultipartUpload>>,
    sending: JoinSet<object_store::Result<()>>,
    room: Arc<Semaphore>,
}

/// What ends an upload.
pub(crate) enum Failure {
    Here(StoreError),
    There(object_store::Error),
    /// All parts are there. The object may be complete, and only the answer was lost.
    Unsure(object_store::Error),
}

impl From<StoreError> for Failure {
    fn from(error: StoreError) -> Self {
        Self::Here(error)
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Self {
        Self::There(error)
    }
}

impl Upload {
    pub(crate) fn new(begun: Box<dyn MultipartUpload>, room: &Arc<Semaphore>) -> Self {
        Self { begun: Some(begun), sending: JoinSet::new(), room: Arc::clone(room) }
    }

    /// Sends all parts and completes the object.
    pub(crate) async fn run(mut self, cut: &mut Cut<'_>, bytes: usize) -> Result<(), Failure> {
        let mut done = self.send_all(cut, bytes).await;
        if done.is_ok()
            && let Some(upload) = &mut self.begun
        {
            done = upload.complete().await.map(drop).map_err(Failure::Unsure);
        }
        if done.is_ok() {
            self.begun = None;
            return done;
        }
        // The server may store a cancelled part after the abort, and then keeps it: wait for each response.
        while self.sending.join_next().await.is_some() {}
        if let Some(upload) = self.begun.take() {
            give_up(upload).await;
        }
        done
    }

    async fn send_all(&mut self, cut: &mut Cut<'_>, bytes: usize) -> Result<(), Failure> {
        while !cut.is_done() {
            while let Some(sent) = self.sending.try_join_next() {
                sent.map_err(object_store::Error::from)??;
            }
            let room = room(&self.room).await;
            let part = cut.next(bytes).await?;
            let Some(upload) = &mut self.begun else { break };
            let sent = upload.put_part(part);
            self.sending.spawn(async move {
                let _room = room;
                sent.await
            });
        }
        while let Some(sent) = self.sending.join_next().await {
            sent.map_err(object_store::Error::from)??;
        }
        Ok(())
    }
}

/// Room for one part in memory.
pub(crate) async fn room(of: &Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
    // It is never closed.
    Arc::clone(of).acquire_owned().await.ok()
}

async fn give_up(mut upload: Box<dyn MultipartUpload>) {
    if let Err(error) = upload.abort().await {
        tracing::warn!(%error, "parts of an object that was not completed may be left in the store");
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        let (Some(upload), Ok(here)) = (self.begun.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let mut sending = std::mem::take(&mut self.sending);
        here.spawn(async move {
            sending.shutdown().await;
            give_up(upload).await;
        });
    }
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;

    use super::*;
    use crate::Trouble;

    struct Pieces(Vec<usize>, u64);

    #[async_trait]
    impl Parts for Pieces {
        async fn next(&mut self) -> io::Result<Option<Bytes>> {
            Ok(self.0.pop().map(|bytes| Bytes::from(vec![7; bytes])))
        }

        fn bytes(&self) -> u64 {
            self.1
        }
    }

    async fn lengths(pieces: &[usize], said: u64) -> Result<Vec<usize>, StoreError> {
        let mut pieces = Pieces(pieces.iter().rev().copied().collect(), said);
        let mut cut = Cut::new("a", &mut pieces);
        let mut lengths = Vec::new();
        while !cut.is_done() {
            lengths.push(cut.next(10).await?.content_length());
        }
        Ok(lengths)
    }

    #[tokio::test]
    async fn parts_have_one_length_whatever_comes() {
        assert_eq!(lengths(&[25], 25).await, Ok(vec![10, 10, 5]));
        assert_eq!(lengths(&[3, 3, 0, 3, 3, 8], 20).await, Ok(vec![10, 10]));
        for (pieces, said) in [(&[9][..], 10), (&[10, 1], 10), (&[11], 10)] {
            assert_eq!(lengths(pieces, said).await.unwrap_err().trouble, Trouble::Source);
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
    impl Parts for Truncated {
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
        let permits = Arc::new(Semaphore::new(PARTS_AT_ONCE));
        let upload = Upload::new(Box::new(MockUpload(Arc::clone(&finished))), &permits);
        let mut source = Truncated(Some(Bytes::from_static(b"1234")));
        let result = upload.run(&mut Cut::new("a", &mut source), 2).await;
        assert!(matches!(result, Err(Failure::Here(_))));
        assert_eq!(*finished.lock(), ["part", "part", "abort"]);
    }
}
