//! Tests how many writes a connection needs for its responses.

use std::io::IoSlice;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::*;

/// A client that sends nothing, takes every byte, and records the length of each write.
#[derive(Debug)]
struct RecordingStream(Arc<parking_lot::Mutex<Vec<usize>>>);

impl AsyncRead for RecordingStream {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        _: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Poll::Pending
    }
}

impl AsyncWrite for RecordingStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len = parts.iter().map(|part| part.len()).sum();
        self.0.lock().push(len);
        Poll::Ready(Ok(len))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[tokio::test]
async fn a_lone_response_leaves_at_once_and_those_of_one_round_share_a_write() {
    const ROUND: usize = 40;
    let mut fixture = Fixture::new().await;
    let writes = Arc::default();
    let stream = Stream::Custom(Box::new(RecordingStream(Arc::clone(&writes))));
    fixture.connection.stream = Interruptible::new(stream);
    let mut senders = Vec::new();
    for _ in 0..=ROUND {
        let (sender, receiver) = oneshot::channel();
        fixture.push_pending(async { receiver.await.unwrap() });
        senders.push(sender);
    }
    let mut run = Box::pin(fixture.connection.run(std::future::pending()));
    senders.remove(0).send(sized_response(0, 10)).unwrap();
    assert!(poll_once(&mut run).await.is_pending());
    let [lone] = writes.lock()[..] else { panic!("{writes:?}") };
    senders.into_iter().for_each(|sender| sender.send(sized_response(1, 10)).unwrap());
    assert!(poll_once(&mut run).await.is_pending());
    assert_eq!(*writes.lock(), [lone, ROUND * lone]);
}
