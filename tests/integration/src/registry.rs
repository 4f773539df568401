//! A minimal client for the schema registry's REST API. Each request uses a new connection.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

/// The text of a request. Each extra header ends in CRLF.
#[must_use]
pub fn request_text(method: &str, path: &str, headers: &str, body: &str) -> String {
    let length = body.len();
    format!(
        "{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\
         Connection: close\r\n{headers}\r\n{body}"
    )
}

/// The status and JSON body of a complete response.
#[must_use]
pub fn parse_response(bytes: &[u8]) -> Option<(u16, Value)> {
    let (head, body) = std::str::from_utf8(bytes).ok()?.split_once("\r\n\r\n")?;
    Some((head.split(' ').nth(1)?.parse().ok()?, serde_json::from_str(body).ok()?))
}

/// Returns `None` if the broker is down.
#[must_use]
pub fn send(url: &str, request: &str) -> Option<(u16, Value)> {
    let mut stream = TcpStream::connect(url.strip_prefix("http://")?).ok()?;
    stream.set_read_timeout(Some(crate::TIMEOUT)).ok()?;
    stream.write_all(request.as_bytes()).ok()?;
    let mut response = Vec::new();
    // A refusal may be followed by a reset.
    let _reset = stream.read_to_end(&mut response);
    parse_response(&response)
}

/// # Panics
/// There is no response.
#[must_use]
pub fn rest(url: &str, method: &str, path: &str, body: &str) -> (u16, Value) {
    send(url, &request_text(method, path, "", body)).expect("a response")
}

/// An Avro record without fields, as the registry prints it.
#[must_use]
pub fn schema(name: &str) -> String {
    format!(r#"{{"type":"record","name":"{name}","fields":[]}}"#)
}

/// The body that registers [`schema`].
#[must_use]
pub fn registration(name: &str) -> String {
    json!({"schema": schema(name)}).to_string()
}

/// Registers [`schema`] under the subject of the same name, and returns its id. Returns `None` for a failure
/// that clients retry.
///
/// # Panics
/// The schema is refused.
#[must_use]
pub fn register(url: &str, name: &str) -> Option<i64> {
    let path = format!("/subjects/{name}/versions");
    let (status, body) = send(url, &request_text("POST", &path, "", &registration(name)))?;
    assert!(status == 200 || status >= 500, "{name}: {body}");
    body["id"].as_i64()
}
