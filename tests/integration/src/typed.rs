//! Sends typed `kafka-protocol` requests over a stream that the caller has already authenticated.

use bytes::{Buf as _, Bytes};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use ottla_authentication::Stream;
use ottla_protocol::frame;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// Sends one request and returns its response.
///
/// # Panics
/// There is no valid response.
pub async fn call<R: Request>(stream: &mut Stream, version: i16, request: &R) -> R::Response
where
    R::Response: Decodable + HeaderVersion,
{
    let frame = frame::encode_request(version, 1, Some("test"), request).expect("a request");
    stream.write_all(&frame).await.expect("an open connection");
    stream.flush().await.expect("an open connection");
    let size = stream.read_u32().await.expect("an answer");
    let mut response = vec![0; size as usize];
    stream.read_exact(&mut response).await.expect("a complete response");
    let mut response = Bytes::from(response);
    response.advance(if R::Response::header_version(version) >= 1 { 5 } else { 4 });
    R::Response::decode(&mut response, version).expect("the response matches its schema")
}
