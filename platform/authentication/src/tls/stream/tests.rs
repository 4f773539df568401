//! Tests both ends of a TLS stream over a small pipe, so that reads and writes split records.

use ottla_config::security::{ClientAuth, KeyStoreConfig, KeyStoreFormat, TlsConfig};
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};

use super::super::{Acceptor, HostCheck, TlsClient};
use super::*;

/// Spans many records and is not a multiple of any buffer size.
const LONG: usize = 5 * WRITE_MAX + 12_345;

fn connections(protocol: &str) -> (UnbufferedServerConnection, UnbufferedClientConnection) {
    let files = concat!(env!("CARGO_MANIFEST_DIR"), "/../../security/src/stores/files/plain.pem");
    let store =
        KeyStoreConfig::File { path: files.into(), format: KeyStoreFormat::Pem, password: None };
    let config = TlsConfig {
        key_store: Some(store.clone()),
        key_password: None,
        trust_store: Some(store),
        client_auth: ClientAuth::None,
        protocols: vec![protocol.to_owned()],
        cipher_suites: Vec::new(),
        trusts_chain: false,
        mapping_rules: "DEFAULT".to_owned(),
    };
    let server = Acceptor::new(&config).unwrap().server;
    let client = TlsClient::new(&config, HostCheck::Off).unwrap().config;
    let name = ServerName::try_from("localhost").unwrap();
    (
        UnbufferedServerConnection::new(server).unwrap(),
        UnbufferedClientConnection::new(client, name).unwrap(),
    )
}

type ServerStream = TlsStream<UnbufferedServerConnection>;
type ClientStream = TlsStream<UnbufferedClientConnection>;

async fn connected_pair(protocol: &str, pipe: usize) -> (ServerStream, ClientStream) {
    let (server, client) = connections(protocol);
    let (near, far) = duplex(pipe);
    let (served, asking) = tokio::join!(
        TlsStream::handshake(server, Stream::Custom(Box::new(near))),
        TlsStream::handshake(client, Stream::Custom(Box::new(far)))
    );
    (served.unwrap(), asking.unwrap())
}

fn test_data(seed: usize) -> Vec<u8> {
    (0..LONG).map(|at| ((at * 31 + seed) >> 3) as u8).collect()
}

/// Writes and reads concurrently, then closes. Returns the bytes read.
async fn exchange<S: TlsConnection>(stream: TlsStream<S>, data: Vec<u8>) -> Vec<u8> {
    let (mut read, mut write) = tokio::io::split(stream);
    let mut received = Vec::new();
    let send = async {
        // Small slices before a large one, as in responses.
        let mut rest = &data[..];
        for size in [1, 70, 5_000, 20_000] {
            let (one, other) = rest.split_at(size).0.split_at(size / 2);
            let sent = write.write_vectored(&[IoSlice::new(one), IoSlice::new(other)]).await;
            rest = &rest[sent.unwrap()..];
        }
        write.write_all(rest).await.unwrap();
        write.shutdown().await.unwrap();
    };
    let receive = async { read.read_to_end(&mut received).await.unwrap() };
    tokio::join!(send, receive);
    received
}

#[tokio::test]
async fn all_data_arrives_in_both_directions() {
    for protocol in ["TLSv1.2", "TLSv1.3"] {
        // The server's post-handshake messages must fit into the pipe.
        for pipe in [1_000, 4_096, 1 << 20] {
            let (server, client) = connected_pair(protocol, pipe).await;
            let (at_server, at_client) =
                tokio::join!(exchange(server, test_data(1)), exchange(client, test_data(2)));
            assert!(at_server == test_data(2) && at_client == test_data(1), "{protocol}, {pipe}");
        }
    }
}

#[tokio::test]
async fn an_idle_connection_holds_no_buffer() {
    let (mut server, mut client) = connected_pair("TLSv1.3", 1 << 20).await;
    for size in [10, LONG / 8] {
        client.write_all(&test_data(3)[..size]).await.unwrap();
        let mut received = vec![0; size];
        server.read_exact(&mut received).await.unwrap();
        assert_eq!(received, test_data(3)[..size]);
        let mut more = [0];
        let waits = poll_fn(|cx| {
            Poll::Ready(Pin::new(&mut server).poll_read(cx, &mut ReadBuf::new(&mut more)))
        });
        assert!(waits.await.is_pending());
        let held = [&server.incoming, &server.plain, &server.outgoing].map(BytesMut::capacity);
        assert_eq!(held, [0; 3]);
        assert_eq!(client.outgoing.capacity(), 0);
    }
}

#[tokio::test]
async fn eof_without_close_notify_is_an_error() {
    let (mut server, mut client) = connected_pair("TLSv1.3", 1 << 20).await;
    client.write_all(b"half a requ").await.unwrap();
    drop(client);
    let mut received = Vec::new();
    let error = server.read_to_end(&mut received).await.unwrap_err();
    assert_eq!((error.kind(), &received[..]), (io::ErrorKind::UnexpectedEof, &b"half a requ"[..]));
}

async fn handshake_error(send: impl AsyncFnOnce(&mut DuplexStream)) -> io::Error {
    let (server, _) = connections("TLSv1.3");
    let (near, mut far) = duplex(1 << 20);
    send(&mut far).await;
    let opened = TlsStream::handshake(server, Stream::Custom(Box::new(near))).await;
    opened.unwrap_err()
}

#[tokio::test]
async fn an_invalid_handshake_is_rejected() {
    let error =
        handshake_error(async |far| far.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap()).await;
    assert!(matches!(
        error.get_ref().and_then(|inner| inner.downcast_ref()),
        Some(Error::InvalidMessage(_))
    ));
    // A ClientHello that announces 16 MB, sent in records of the maximum size.
    let endless = handshake_error(async |far| {
        let mut record = vec![0x16, 3, 1, 0x40, 0];
        record.resize(5 + RECORD_MAX, 0);
        record[5..9].copy_from_slice(&[1, 0xff, 0xff, 0xff]);
        for _ in 0..20 {
            far.write_all(&record).await.unwrap();
            record[5..9].fill(0);
        }
    });
    assert_eq!(endless.await.kind(), io::ErrorKind::InvalidData);
}

/// A peer can send garbage even after the handshake. A corrupt record ends the connection with an alert.
#[tokio::test]
async fn a_broken_record_ends_the_connection_with_an_alert() {
    let (mut server, mut client) = connected_pair("TLSv1.3", 1 << 20).await;
    let mut record = vec![0x17, 3, 3, 0, 40];
    record.resize(45, 7);
    client.write_all(&[9; 100]).await.unwrap();
    client.socket.write_all(&record).await.unwrap();
    let mut received = vec![0; 1_000];
    assert_eq!(server.read(&mut received).await.unwrap(), 100, "earlier data is delivered");
    let error = server.read_u8().await.unwrap_err();
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref());
    assert!(matches!(inner, Some(Error::DecryptError)), "{error}");
    let read_error = client.read_u8().await.unwrap_err();
    let inner = read_error.get_ref().and_then(|inner| inner.downcast_ref());
    assert!(matches!(inner, Some(Error::AlertReceived(_))), "{read_error}");
    assert!(server.read_u8().await.is_err());
    server.shutdown().await.unwrap();
}
