//! A connection to a broker that sends request frames and receives response frames with a timeout.
//!
//! It assigns correlation ids and never retries. A response, a closed connection and a timeout are three
//! distinct results.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use serde_json::{Value, json};

use crate::codec;
use crate::schema::{Message, Schemas};

/// The largest response that a test expects.
const RESPONSE_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Clone, PartialEq)]
pub enum Received {
    /// The response frame without its length prefix.
    Response(Vec<u8>),
    Closed,
    TimedOut,
}

#[derive(Debug)]
pub struct Connection {
    stream: TcpStream,
    next_correlation: i32,
}

impl Connection {
    /// # Errors
    /// The connection to `address` fails.
    pub fn open(address: &str) -> Result<Connection> {
        let stream = TcpStream::connect(address)?;
        stream.set_nodelay(true)?;
        Ok(Connection { stream, next_correlation: 1 })
    }

    /// Authenticates with SASL/PLAIN as a user whose password is its name.
    ///
    /// # Errors
    /// The broker rejects the user.
    pub fn authenticate(&mut self, user: &str, timeout: Duration) -> Result<()> {
        const HANDSHAKE: i16 = 17;
        const AUTHENTICATE: i16 = 36;
        let auth_bytes = codec::hex(format!("\0{user}\0{user}").as_bytes());
        for (key, body) in [
            (HANDSHAKE, json!({"Mechanism": "PLAIN"})),
            (AUTHENTICATE, json!({"AuthBytes": auth_bytes})),
        ] {
            let correlation = self.send(key, 1, &body)?;
            let Received::Response(frame) = self.receive(timeout)? else {
                bail!("no response while authenticating {user}")
            };
            let response = decode_response(key, 1, correlation, &frame)?;
            ensure!(response["ErrorCode"] == 0, "authentication of {user} failed: {response}");
        }
        Ok(())
    }

    /// Sends one request and returns its correlation id.
    ///
    /// # Errors
    /// The body cannot be encoded. A closed connection is only detected by `receive`.
    pub fn send(&mut self, key: i16, version: i16, body: &Value) -> Result<i32> {
        let message = Schemas::get().request(key);
        let correlation = self.next_correlation;
        self.next_correlation += 1;
        self.send_raw(&frame(
            message,
            version,
            correlation,
            &codec::encode(message, version, body)?,
        ));
        Ok(correlation)
    }

    /// Sends bytes as they are; a closed connection is noticed by `receive`.
    pub fn send_raw(&mut self, bytes: &[u8]) {
        let _closed_already = self.stream.write_all(bytes);
    }

    /// Waits for the next frame until the timeout, and returns it without its length prefix.
    ///
    /// # Errors
    /// The length is invalid, or the socket fails.
    pub fn receive(&mut self, timeout: Duration) -> Result<Received> {
        self.stream.set_read_timeout(Some(timeout))?;
        let mut length = [0; 4];
        match self.stream.read_exact(&mut length) {
            Ok(()) => {}
            Err(e) if matches!(e.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) => {
                return Ok(Received::TimedOut);
            }
            Err(_) => return Ok(Received::Closed),
        }
        let length = usize::try_from(i32::from_be_bytes(length))?;
        ensure!(length <= RESPONSE_BYTES_MAX, "invalid response length: {length} bytes");
        let mut frame = vec![0; length];
        match self.stream.read_exact(&mut frame) {
            Ok(()) => Ok(Received::Response(frame)),
            Err(_) => Ok(Received::Closed),
        }
    }
}

/// Builds a request frame, including its length prefix.
#[must_use]
pub fn frame(message: &Message, version: i16, correlation: i32, body: &[u8]) -> Vec<u8> {
    let client = b"differential";
    let mut out = vec![0; 4];
    out.extend(message.key.to_be_bytes());
    out.extend(version.to_be_bytes());
    out.extend(correlation.to_be_bytes());
    out.extend((client.len() as i16).to_be_bytes());
    out.extend(client);
    if message.is_flexible(version) {
        out.push(0);
    }
    out.extend(body);
    let length = (out.len() - 4) as i32;
    out[..4].copy_from_slice(&length.to_be_bytes());
    out
}

/// Decodes a response frame. ApiVersions responses have a v0 header at every version.
///
/// # Errors
/// The correlation id does not match, or the body cannot be decoded.
pub fn decode_response(key: i16, version: i16, correlation: i32, frame: &[u8]) -> Result<Value> {
    let message = Schemas::get().response(key);
    ensure!(frame.len() >= 4, "the response is too short: {} bytes", frame.len());
    let got = i32::from_be_bytes([frame[0], frame[1], frame[2], frame[3]]);
    ensure!(got == correlation, "correlation id {got} instead of {correlation}");
    let mut body = &frame[4..];
    if message.is_flexible(version) && message.name != "ApiVersions" {
        ensure!(body.first() == Some(&0), "tags in the response header");
        body = &body[1..];
    }
    match codec::decode(message, version, body) {
        // An ApiVersions request of an unsupported version gets a v0 response.
        Err(_) if message.name == "ApiVersions" => codec::decode(message, 0, body),
        other => other,
    }
}
