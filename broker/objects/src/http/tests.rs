//! A server that says what a test tells it to, for all that no honest one does.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::TryStreamExt as _;
use ottla_config::Secret;
use ottla_gate::Machine;
use ottla_platform::clock::{Clock, ManualClock, SystemClock};
use ottla_platform::host::Host;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

use crate::{Access, ObjectStore, Parts, StoreError, Trouble, open};

const OBJECT: &str = "HTTP/1.1 206 Partial Content\r\nLast-Modified: Tue, 22 Dec 2026 06:00:00 GMT\r\n\
                      ETag: \"1\"\r\nContent-Range: bytes 0-3/4\r\nContent-Length: 4\r\n\r\n";

/// Answers one request after the other with these; an empty one ends the connection. The last one is for
/// all that come later.
struct Server {
    store: Arc<dyn ObjectStore>,
    connections: Arc<AtomicUsize>,
}

impl Server {
    async fn start(answers: &[String]) -> Self {
        Self::start_at(answers, SystemClock::shared()).await
    }

    async fn start_at(answers: &[String], clock: Clock) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap();
        let connections = Arc::new(AtomicUsize::new(0));
        let (counted, asked) = (Arc::clone(&connections), Arc::new(AtomicUsize::new(0)));
        let answers: Arc<[String]> = answers.into();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                counted.fetch_add(1, Ordering::Relaxed);
                tokio::spawn(serve(stream, Arc::clone(&answers), Arc::clone(&asked)));
            }
        });
        let address = format!("s3://logs?endpoint=http://{endpoint}");
        let credentials = [
            ("aws_access_key_id", Secret::new("me")),
            ("aws_secret_access_key", Secret::new("geheim")),
        ];
        let patience = Duration::from_secs(5);
        let access = Access { credentials: &credentials, patience, ..Access::to(&address) };
        let machine = Machine { clock, host: Host::System };
        Self { store: open(access, &machine).unwrap(), connections }
    }
}

async fn serve(mut stream: TcpStream, answers: Arc<[String]>, asked: Arc<AtomicUsize>) {
    loop {
        let mut request = Vec::new();
        while !is_whole(&request) {
            if stream.read_buf(&mut request).await.unwrap_or(0) == 0 {
                return;
            }
        }
        let number = asked.fetch_add(1, Ordering::Relaxed);
        let answer = &answers[number.min(answers.len() - 1)];
        if answer.is_empty() || stream.write_all(answer.as_bytes()).await.is_err() {
            return;
        }
        if answer.contains("Connection: close") {
            return;
        }
    }
}

/// Whether all that a request announces has come.
fn is_whole(request: &[u8]) -> bool {
    let Some(end) = request.windows(4).take(4_096).position(|four| four == b"\r\n\r\n") else {
        return false;
    };
    let head = String::from_utf8_lossy(&request[..end]).to_ascii_lowercase();
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
    request.len() >= end + 4 + length.map_or(0, |length| length.parse().unwrap())
}

/// Some zeros, in two parts.
struct Zeros(usize);

const LONG: usize = (8 << 20) + 4;

#[async_trait]
impl Parts for Zeros {
    async fn next(&mut self) -> io::Result<Option<Bytes>> {
        let bytes = std::mem::take(&mut self.0);
        Ok((bytes > 0).then(|| vec![0; bytes].into()))
    }

    fn bytes(&self) -> u64 {
        LONG as u64
    }
}

/// Puts a long object, for which the last answer is lost, where the store has `there` by then.
async fn complete(there: &str) -> Result<(), StoreError> {
    let answer = |status: &str, body: &str| {
        format!("HTTP/1.1 {status}\r\nETag: \"1\"\r\nContent-Length: {}\r\n\r\n{body}", body.len())
    };
    let begun =
        "<InitiateMultipartUploadResult><UploadId>1</UploadId></InitiateMultipartUploadResult>";
    let date = "Last-Modified: Tue, 22 Dec 2026 06:00:00 GMT\r\n";
    let part = |from: usize, to: usize| {
        let (range, body) = (format!("{from}-{}/{LONG}", to - 1), there.repeat(to - from));
        let head = format!("206 Partial Content\r\n{date}Content-Range: bytes {range}");
        answer(&head, &body)
    };
    let answers = [
        answer("200 OK", begun),
        answer("200 OK", ""),
        answer("200 OK", ""),
        answer("400 What", ""),
        answer("404 No such upload", ""),
        format!("HTTP/1.1 200 OK\r\n{date}Content-Length: {LONG}\r\n\r\n"),
        part(0, 8 << 20),
        part(8 << 20, LONG),
    ];
    Server::start(&answers).await.store.put("a", &mut Zeros(LONG)).await
}

#[tokio::test]
async fn an_upload_that_may_have_failed_is_compared_with_what_is_there() {
    assert_eq!(complete("\0").await, Ok(()));
    assert!(complete("1").await.is_err(), "an older object is as long");
}

#[tokio::test]
async fn a_connection_that_rested_long_is_not_trusted() {
    let clock = Arc::new(ManualClock::default());
    let server = Server::start_at(&[format!("{OBJECT}data")], Arc::clone(&clock) as Clock).await;
    let get = || server.store.get("a", 0..4);
    get().await.unwrap();
    clock.advance(Duration::from_secs(10));
    get().await.unwrap();
    assert_eq!(server.connections.load(Ordering::Relaxed), 1);
    clock.advance(Duration::from_secs(20));
    get().await.unwrap();
    assert_eq!(server.connections.load(Ordering::Relaxed), 2);
}

#[tokio::test]
async fn a_connection_is_used_again() {
    let server = Server::start(&[format!("{OBJECT}data")]).await;
    for _ in 0..3 {
        assert_eq!(server.store.get("a", 0..4).await.as_deref(), Ok(&b"data"[..]));
    }
    assert_eq!(server.connections.load(Ordering::Relaxed), 1);
}

#[tokio::test]
async fn what_ends_early_or_is_busy_is_asked_again() {
    let busy = "HTTP/1.1 503 Slow Down\r\nContent-Length: 0\r\n\r\n".to_owned();
    let cut = OBJECT.replace("Content-Length", "Connection: close\r\nContent-Length") + "da";
    let answers = [busy, String::new(), cut, format!("{OBJECT}data")];
    let server = Server::start(&answers).await;
    assert_eq!(server.store.get("a", 0..4).await.as_deref(), Ok(&b"data"[..]));
}

#[tokio::test]
async fn a_flow_is_given_on_before_it_is_whole_and_goes_on_where_it_was_cut() {
    let cut = OBJECT.replace("Content-Length", "Connection: close\r\nContent-Length") + "da";
    let rest = OBJECT.replace("0-3", "2-3").replace("Length: 4", "Length: 2") + "ta";
    let absent = "HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n".to_owned();
    let server = Server::start(&[cut, rest, format!("{OBJECT}data"), absent]).await;
    let portions = async || server.store.flow("a", 0..4).await?.try_collect::<Vec<_>>().await;
    assert_eq!(portions().await.unwrap(), ["da", "ta"]);
    assert_eq!(portions().await.unwrap(), ["data"]);
    assert!(portions().await.unwrap_err().is_absent());
    assert_eq!(server.connections.load(Ordering::Relaxed), 2, "a whole answer frees its own");
}

#[tokio::test]
async fn a_flow_may_be_longer_than_an_answer_that_is_kept() {
    const BYTES: u64 = 40 << 20;
    let head = OBJECT.replace("0-3/4", &format!("0-{}/{BYTES}", BYTES - 1));
    let head = head.replace("Length: 4", &format!("Length: {BYTES}"));
    let server = Server::start(&[head + &"x".repeat(BYTES as usize)]).await;
    let flow = server.store.flow("a", 0..BYTES).await.unwrap();
    let came = flow.try_fold(0, async |came, portion| Ok(came + portion.len() as u64));
    assert_eq!(came.await, Ok(BYTES));
    let unasked = server.store.flow("a", 0..4).await.err().unwrap();
    assert!(unasked.to_string().contains("longer than any that was asked for"), "{unasked}");
}

async fn refused(answer: &str) -> StoreError {
    let server = Server::start(&[answer.to_owned()]).await;
    server.store.get("a", 0..4).await.unwrap_err()
}

#[tokio::test]
async fn refusals_say_what_to_do() {
    let body = "<Error><Code>InvalidAccessKeyId</Code></Error>";
    let length = body.len();
    let error =
        refused(&format!("HTTP/1.1 403 No\r\nContent-Length: {length}\r\n\r\n{body}")).await;
    assert_eq!(error.trouble, Trouble::Key, "{error}");
    assert!(!error.to_string().contains("geheim"), "{error}");
    let error =
        refused("HTTP/1.1 301 No\r\nx-amz-bucket-region: eu-west-1\r\nContent-Length: 0\r\n\r\n");
    assert_eq!(error.await.trouble, Trouble::Region);
    assert!(refused("HTTP/1.1 404 No\r\nContent-Length: 0\r\n\r\n").await.is_absent());
    assert_eq!(refused("SSH-2.0\r\n\r\n").await.trouble, Trouble::Broken);
    let long = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", u32::MAX);
    assert_eq!(refused(&long).await.trouble, Trouble::Setting);
}

#[tokio::test]
async fn a_machine_is_not_asked_for_its_role_by_itself() {
    let machine = Machine { clock: SystemClock::shared(), host: Host::System };
    let credentials = [("google_service_account", Secret::new("/nowhere"))];
    let access = Access { credentials: &credentials, ..Access::to("gs://logs") };
    assert_eq!(open(access, &machine).unwrap_err().trouble, Trouble::Setting);
    // Without any key the store is asked for nothing, and nobody else either.
    let credentials = [("azure_storage_account_name", Secret::new("me"))];
    let access = Access { credentials: &credentials, ..Access::to("az://logs") };
    let error = open(access, &machine).unwrap().size("a").await.unwrap_err();
    assert_eq!(error.trouble, Trouble::Key, "{error}");
    assert!(error.cure.contains("role=machine"), "{error}");
}
