//! Tests of framing, and of the memory that frames reserve.

use std::future::poll_fn;
use std::task::Waker;

use ottla_platform::memory::{MemoryBudget, Purpose};
use tokio::io::AsyncWriteExt as _;

use super::*;

fn with(bytes: &[u8], max: usize) -> Inbound {
    Inbound::new(bytes, FramePool::new(&MemoryBudget::default()), max)
}

/// The prefix and the first `sent` bytes of a frame.
fn wire(size: u32, sent: u32) -> Vec<u8> {
    size.to_be_bytes().into_iter().chain((0..sent).map(|at| (at % 251) as u8)).collect()
}

fn next(inbound: &mut Inbound) -> NextFrame {
    inbound.next_frame(&mut Context::from_waker(Waker::noop())).unwrap()
}

async fn read_frame(inbound: &mut Inbound, stream: &mut Stream) -> Bytes {
    loop {
        if let NextFrame::Complete(frame, _) = next(inbound) {
            return frame;
        }
        assert!(poll_fn(|cx| inbound.poll_read(cx, stream, READ_BYTES)).await.unwrap() > 0);
    }
}

async fn socket_pair() -> (Stream, tokio::net::TcpStream) {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let far = tokio::net::TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    far.set_nodelay(true).unwrap();
    (Stream::Tcp(listener.accept().await.unwrap().0), far)
}

#[test]
fn frames_are_split_in_order() {
    let mut inbound = with(&[0, 0, 0, 2, 7, 8, 0, 0, 0, 0, 0, 0, 0, 9, 1], 100);
    assert!(matches!(next(&mut inbound), NextFrame::Complete(frame, _) if frame[..] == [7, 8]));
    assert!(matches!(next(&mut inbound), NextFrame::Complete(frame, _) if frame.is_empty()));
    assert!(matches!(next(&mut inbound), NextFrame::NeedsBytes));
    assert_eq!(inbound.next_size(), Ok(Some(9)));
}

#[tokio::test]
async fn a_large_frame_takes_nothing_of_the_next_one() {
    for (size, is_released) in [(300_000, false), (300_000, true), (6_000, true), (3 << 20, false)]
    {
        let sent = [wire(size, size), wire(1, 1)].concat();
        let mut inbound = with(&sent[..5_000], 4 << 20);
        assert!(matches!(next(&mut inbound), NextFrame::NeedsBytes));
        if is_released {
            inbound.release_memory();
            assert_eq!(inbound.trim(), 5_000 - PREFIX);
        }
        let (near, mut far) = tokio::io::duplex(7_000);
        let mut stream = Stream::Custom(Box::new(near));
        let sending = tokio::spawn(async move { far.write_all(&sent[5_000..]).await });
        assert!(read_frame(&mut inbound, &mut stream).await == wire(size, size)[PREFIX..]);
        assert_eq!(read_frame(&mut inbound, &mut stream).await[..], [0]);
        sending.await.unwrap().unwrap();
    }
}

/// Uses a real socket, whose wake threshold rises during a large frame and must then return to one byte.
#[tokio::test]
async fn a_large_frame_sent_in_chunks_does_not_stall_reads() {
    let ((mut stream, mut far), mut inbound) = (socket_pair().await, with(&[], 2 << 20));
    for size in [700_000, 1, 700_000, 1] {
        let sent = wire(size, size);
        let send = async {
            for chunk in sent.chunks(9_000) {
                // The reader is waiting when this chunk arrives.
                tokio::task::yield_now().await;
                far.write_all(chunk).await.unwrap();
            }
        };
        assert!(tokio::join!(read_frame(&mut inbound, &mut stream), send).0 == sent[PREFIX..]);
    }
}

/// The bytes arrived while the wake threshold was too high for them.
#[tokio::test]
async fn lowering_the_wake_threshold_delivers_pending_bytes() {
    let ((mut stream, mut far), mut inbound) =
        (socket_pair().await, with(&wire(700_000, 5_000), 2 << 20));
    next(&mut inbound);
    assert!(
        inbound
            .poll_read(&mut Context::from_waker(Waker::noop()), &mut stream, READ_BYTES)
            .is_pending()
    );
    far.write_all(&[7; 10]).await.unwrap();
    assert!(inbound.reset_wake_threshold(&stream) && !inbound.reset_wake_threshold(&stream));
    assert_eq!(poll_fn(|cx| inbound.poll_read(cx, &mut stream, READ_BYTES)).await.unwrap(), 10);
}

#[test]
fn invalid_lengths_are_rejected_before_allocating() {
    assert_eq!(
        with(&[0x7f, 0xff, 0xff, 0xff], 100).next_size(),
        Err(FrameError::TooLarge { len: i64::from(i32::MAX), max: 100 })
    );
    assert_eq!(with(&[0xff; 4], 100).next_size(), Err(FrameError::Negative { len: -1 }));
}

#[test]
fn another_protocol_is_named() {
    let hello = [0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3];
    assert_eq!(with(&hello, 100 << 20).next_size(), Err(FrameError::Tls));
    assert_eq!(with(b"GET / HTTP/1.1\r\n", 100 << 20).next_size(), Err(FrameError::Http));
}

#[test]
fn a_huge_frame_takes_nothing_from_usual_requests() {
    let memory = MemoryBudget::new(512 << 20);
    for (sent, reserved_mib) in [(100, 0), (5_000, 100)] {
        let mut inbound = Inbound::new(&wire(100 << 20, sent), FramePool::new(&memory), usize::MAX);
        next(&mut inbound);
        assert_eq!(memory.pool(Purpose::Requests).usage().used, 0);
        assert_eq!(memory.pool(Purpose::LargeRequests).usage().used >> 20, reserved_mib);
        assert!(inbound.frame.is_none_or(|frame| frame.capacity() < 2 << 20));
    }
}

#[test]
fn a_full_pool_admits_one_small_frame_at_a_time() {
    let memory = MemoryBudget::new(0);
    let full = memory.pool(Purpose::Requests).charge(1);
    let sent = [wire(9, 9), wire(9, 9), wire(5_000, 5_000)].concat();
    let mut inbound = Inbound::new(&sent, FramePool::new(&memory), usize::MAX);
    let first = next(&mut inbound);
    assert!(matches!(next(&mut inbound), NextFrame::NeedsMemory));
    drop(first);
    assert!(matches!(next(&mut inbound), NextFrame::Complete(..)));
    assert!(matches!(next(&mut inbound), NextFrame::NeedsMemory));
    drop(full);
    assert!(matches!(next(&mut inbound), NextFrame::Complete(..)));
}
