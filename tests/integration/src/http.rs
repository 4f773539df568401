//! A minimal client for the broker's HTTP port, and a parser for scraped metrics.
//!
//! Each request uses a new connection. The caller checks the response.

use std::io::{Read, Write};
use std::net::TcpStream;

/// Sends a GET and returns the whole response, including the status line.
///
/// # Panics
/// There is no response.
#[must_use]
pub fn get(address: &str, path: &str) -> String {
    String::from_utf8(get_with_headers(address, path, "")).expect("the response is UTF-8")
}

/// Sends a GET with extra headers, each ending in CRLF, and returns the raw response.
///
/// # Panics
/// There is no response.
#[must_use]
pub fn get_with_headers(address: &str, path: &str, headers: &str) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).expect("the HTTP port accepts connections");
    let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\n{headers}Connection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).expect("the request is sent");
    let mut response = Vec::new();
    stream.read_to_end(&mut response).expect("an answer");
    response
}

/// The value of a series, by its name with labels.
#[must_use]
pub fn metric_value(text: &str, series: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?;
    line.trim().parse().ok()
}
