//! Tests sending file ranges over real sockets, with truncated files, read errors and disconnected peers.
//!
//! Checks which failures close the connection and which are reported to the log directory, not the content of
//! responses.

use std::future::poll_fn;
use std::io::Write;
use std::path::PathBuf;

use ottla_platform::memory::MemoryBudget;
use ottla_replication::dir_handle::LogDirHandle;
use ottla_storage::flush::FlushCoordinator;
use ottla_storage::fs::MemoryFileSystem;
use ottla_storage::log_dir::DirHealth;
use rustix::io::Errno;
use tokio::io::AsyncReadExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Notify;

use super::*;

const STORED: &[u8] = b"stored bytes";

/// A file with a fixed read result, and optionally a real file for `sendfile`.
#[derive(Debug)]
struct MockFile {
    sent: Option<std::fs::File>,
    read: Result<&'static [u8], Errno>,
}

impl File for MockFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let all = self.read?;
        let rest = all.get(position as usize..).unwrap_or_default();
        let len = rest.len().min(buf.len());
        buf[..len].copy_from_slice(&rest[..len]);
        Ok(len)
    }

    fn write_all_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(STORED.len() as u64)
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn os_file(&self) -> Option<Arc<std::fs::File>> {
        self.sent.as_ref().map(|file| Arc::new(file.try_clone().unwrap()))
    }
}

fn home() -> LogDirHandle {
    let path = PathBuf::from("/data");
    let fs = Arc::new(MemoryFileSystem::new());
    LogDirHandle {
        flusher: FlushCoordinator::inline(fs, path.clone()),
        health: Arc::new(DirHealth::new(path)),
        failure_signal: Arc::new(Notify::new()),
    }
}

/// A file that `sendfile` can send.
fn readable() -> std::fs::File {
    let mut file = tempfile::tempfile().unwrap();
    file.write_all(STORED).unwrap();
    file
}

/// A real file that `sendfile` cannot read, because it is open for writing only.
fn unreadable() -> std::fs::File {
    let named = tempfile::NamedTempFile::new().unwrap();
    std::fs::OpenOptions::new().write(true).open(named.path()).unwrap()
}

async fn pair() -> (Stream, TcpStream) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    server.writable().await.unwrap();
    (Stream::Tcp(server), client)
}

fn outbound(file: MockFile, home: &LogDirHandle) -> Outbound {
    let len = STORED.len();
    let segment = Segment::File {
        file: Arc::new(file),
        position: 0,
        len: len as u32,
        home: Some(home.clone()),
    };
    Outbound {
        queue: [segment].into(),
        len,
        ..Outbound::new(ResponseMemory::new(&MemoryBudget::default()))
    }
}

/// Sends one file range. Returns the write result, the bytes received, and the reason if the directory went
/// offline.
async fn send(file: MockFile) -> (io::Result<()>, Vec<u8>, Option<String>) {
    let (mut stream, mut client) = pair().await;
    let home = home();
    let mut outbound = outbound(file, &home);
    let result = poll_fn(|cx| outbound.poll_write(cx, &mut stream)).await;
    drop(stream);
    let mut arrived = Vec::new();
    client.read_to_end(&mut arrived).await.unwrap();
    if home.health.is_offline() {
        home.failure_signal.notified().await;
    }
    (result, arrived, home.health.reason().map(str::to_owned))
}

#[tokio::test]
async fn a_range_arrives_by_sendfile_or_by_reading() {
    for sent in [Some(readable()), None] {
        let (result, arrived, offline) = send(MockFile { sent, read: Ok(STORED) }).await;
        result.unwrap();
        assert_eq!((arrived.as_slice(), offline), (STORED, None));
    }
}

#[tokio::test]
async fn a_range_that_only_sendfile_cannot_send_is_read() {
    let (result, arrived, offline) =
        send(MockFile { sent: Some(unreadable()), read: Ok(STORED) }).await;
    result.unwrap();
    assert_eq!((arrived.as_slice(), offline), (STORED, None));
}

#[tokio::test]
async fn a_read_error_closes_the_connection_and_fails_the_directory() {
    for sent in [Some(unreadable()), None] {
        let (result, arrived, offline) = send(MockFile { sent, read: Err(Errno::IO) }).await;
        assert_eq!(result.unwrap_err().raw_os_error(), Some(Errno::IO.raw_os_error()));
        assert!(arrived.is_empty());
        let reason = offline.expect("the log directory is offline");
        assert!(reason.contains("could not be read"), "{reason}");
    }
}

#[tokio::test]
async fn a_file_that_ends_early_ends_the_connection_only() {
    for sent in [Some(tempfile::tempfile().unwrap()), None] {
        let (result, arrived, offline) = send(MockFile { sent, read: Ok(b"") }).await;
        assert_eq!(result.unwrap_err().kind(), io::ErrorKind::UnexpectedEof);
        assert_eq!((arrived.len(), offline), (0, None));
    }
}

#[tokio::test]
async fn a_closed_socket_is_not_a_disk_failure() {
    let (mut stream, client) = pair().await;
    let home = home();
    let Stream::Tcp(socket) = &mut stream else { unreachable!() };
    rustix::net::shutdown(&*socket, rustix::net::Shutdown::Write).unwrap();
    drop(client);
    let mut outbound = outbound(MockFile { sent: Some(readable()), read: Ok(STORED) }, &home);
    let result = poll_fn(|cx| outbound.poll_write(cx, &mut stream)).await;
    assert_eq!(result.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    assert!(!home.health.is_offline());
}

/// Passes trivially if the temporary directory is in memory, where every range is cached.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn the_range_after_verified_responses_is_prefetched() {
    const MIB: u64 = 1 << 20;
    let mut stored = tempfile::tempfile().unwrap();
    stored.write_all(&vec![7; 40 << 20]).unwrap();
    stored.sync_all().unwrap();
    rustix::fs::fadvise(&stored, 0, None, rustix::fs::Advice::DontNeed).unwrap();
    let sent = Some(stored.try_clone().unwrap());
    let file: Arc<dyn File> = Arc::new(MockFile { sent, read: Ok(STORED) });
    let mut ahead = ReadAhead::default();
    for range in [0..MIB, MIB..10 * MIB] {
        let mut verified = vec![0; usize::try_from(range.end - range.start).unwrap()];
        std::os::unix::fs::FileExt::read_exact_at(&stored, &mut verified, range.start).unwrap();
        ahead.on_response([(&file, range)].into_iter());
    }
    if let Some(task) = ahead.task.take() {
        task.await.unwrap();
    }
    assert!((10..30).all(|mib| is_cached(&stored, mib * MIB)));
}
