//! The console's embedded static files: their names, content types and gzipped bytes.
//!
//! The broker generates no markup. The page's scripts insert all data as text nodes.

use std::io::Read as _;

use bytes::Bytes;
use flate2::read::GzDecoder;

/// The name and gzipped content of each file.
const FILES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/files.rs"));

/// One static file.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Asset {
    name: &'static str,
    compressed: &'static [u8],
}

impl Asset {
    pub(crate) fn find(name: &str) -> Option<Self> {
        let name = if name.is_empty() { "index.html" } else { name };
        let found = FILES.iter().find(|(candidate, _)| *candidate == name);
        found.map(|(name, compressed)| Self { name, compressed })
    }

    pub(crate) fn content_type(self) -> &'static str {
        match self.name.rsplit_once('.').map(|(_, extension)| extension) {
            Some("html") => "text/html; charset=utf-8",
            Some("css") => "text/css; charset=utf-8",
            Some("js") => "text/javascript; charset=utf-8",
            Some("svg") => "image/svg+xml",
            _ => "text/plain; charset=utf-8",
        }
    }

    /// The `ETag` value. It changes with the content, because gzip ends with a checksum and the length.
    pub(crate) fn etag(self) -> String {
        let end = self.compressed.last_chunk::<8>().copied().unwrap_or_default();
        format!("\"{:016x}\"", u64::from_be_bytes(end))
    }

    /// The stored bytes, for clients that accept gzip.
    pub(crate) const fn gzipped(self) -> Bytes {
        Bytes::from_static(self.compressed)
    }

    pub(crate) fn decompressed(self) -> Bytes {
        let mut content = Vec::new();
        // Cannot fail: the build compressed the files, and a test decompresses all of them.
        let _length = GzDecoder::new(self.compressed).read_to_end(&mut content);
        content.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The most that all files together may add to the binary.
    const BYTES_MAX: usize = 100 * 1024;

    #[test]
    fn the_page_stays_small() {
        let bytes: usize = FILES.iter().map(|(_, compressed)| compressed.len()).sum();
        assert!(bytes > 10_000 && bytes <= BYTES_MAX, "{bytes} bytes");
    }

    #[test]
    fn every_file_decompresses_and_has_a_content_type() {
        for (name, _) in FILES {
            let file = Asset::find(name).unwrap();
            assert!(!file.decompressed().is_empty(), "{name}");
            let is_text = file.content_type().starts_with("text/plain");
            assert_eq!(is_text, name.starts_with("vendor/LICENSE"), "{name}");
        }
        assert!(Asset::find("").unwrap().decompressed().starts_with(b"<!doctype html>"));
        assert!(Asset::find("../Cargo.toml").is_none());
    }

    #[test]
    fn scripts_generate_no_markup_and_contact_no_other_host() {
        for (name, _) in FILES {
            let text =
                String::from_utf8(Asset::find(name).unwrap().decompressed().to_vec()).unwrap();
            if name.starts_with("vendor/") {
                continue;
            }
            for word in ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval("]
            {
                assert!(!text.contains(word), "{name}: {word}");
            }
            let elsewhere = text.match_indices("://").filter(|(at, _)| {
                !text[..*at].ends_with("http") || !text[*at..].starts_with("://www.w3.org/")
            });
            assert_eq!(elsewhere.count(), 0, "{name} contains an external URL");
        }
    }
}
