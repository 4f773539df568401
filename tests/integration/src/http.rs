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

/// Sends a GET with extra headers, each ending in CRLF, and returns the response without chunk framing.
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
    join_chunks(response).expect("a complete response")
}

fn join_chunks(mut response: Vec<u8>) -> Option<Vec<u8>> {
    let find = |bytes: &[u8], part: &[u8]| bytes.windows(part.len()).position(|at| at == part);
    let head = find(&response, b"\r\n\r\n").map_or(0, |at| at + 4);
    if find(&response[..head], b"transfer-encoding: chunked").is_none() {
        return Some(response);
    }
    let body = response.split_off(head);
    let mut rest = &body[..];
    loop {
        let (size, data) = rest.split_at(find(rest, b"\r\n")? + 2);
        let size = usize::from_str_radix(str::from_utf8(size).ok()?.trim(), 16).ok()?;
        if size == 0 {
            return Some(response);
        }
        response.extend_from_slice(data.get(..size)?);
        rest = data.get(size + 2..)?;
    }
}

/// The value of a series, by its name with labels.
#[must_use]
pub fn metric_value(text: &str, series: &str) -> Option<f64> {
    let line = text.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' '))?;
    line.trim().parse().ok()
}
