//! Turns a request's body into text: decompresses it, and reads the encodings that Windows tools save.

use std::borrow::Cow;
use std::io::Read as _;

use flate2::read::MultiGzDecoder;
use ottla_config::encoding::{self, TextError};
use ottla_http::{BodyMemory, Refusal};

use crate::error::{Code, RestError};
use crate::media_type;

/// Before and after decompression.
pub(crate) const BODY_BYTES_MAX: usize = 16 << 20;
const DECOMPRESSION_STEP: u64 = 256 << 10;

/// What a request's headers say about the bytes of its body.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BodyEncoding {
    pub(crate) is_gzip: bool,
    /// Some Java clients declare it by default.
    is_latin1: bool,
}

impl BodyEncoding {
    pub(crate) fn parse(content_type: &str, content_encoding: &str) -> Result<Self, RestError> {
        let unknown = |message| RestError::new(Code::UNKNOWN_MEDIA_TYPE, message);
        let is_gzip = match content_encoding.trim().to_ascii_lowercase().as_str() {
            "" | "identity" => false,
            "gzip" | "x-gzip" => true,
            _ => return Err(unknown("the only Content-Encoding is gzip")),
        };
        let is_latin1 = match media_type::charset(content_type).as_deref() {
            None | Some("utf-8" | "utf8" | "us-ascii" | "utf-16" | "utf-16le" | "utf-16be") => {
                false
            }
            Some("iso-8859-1") => true,
            Some(_) => return Err(unknown("the charset is unknown: send UTF-8")),
        };
        Ok(Self { is_gzip, is_latin1 })
    }

    pub(crate) fn text(self, body: &[u8]) -> Result<Cow<'_, str>, RestError> {
        // A saved file's byte order mark knows better than a client's default.
        let has_mark = matches!(body, [0xEF, 0xBB, 0xBF, ..] | [0xFF, 0xFE, ..] | [0xFE, 0xFF, ..]);
        if self.is_latin1 && !body.is_ascii() && !has_mark {
            return Ok(Cow::Owned(body.iter().copied().map(char::from).collect()));
        }
        encoding::decode(body).map_err(|error| {
            let message = match error {
                TextError::NotUtf8 { valid } => format!("the body is not UTF-8 at byte {valid}"),
                TextError::NotText => "the body is neither UTF-8 nor UTF-16".to_owned(),
            };
            RestError::new(Code::BAD_REQUEST, message)
        })
    }
}

pub(crate) fn decompress(body: &[u8], memory: &mut BodyMemory) -> Result<Vec<u8>, RestError> {
    let mut decoder = MultiGzDecoder::new(body);
    let mut plain = Vec::new();
    loop {
        let read = decoder.by_ref().take(DECOMPRESSION_STEP).read_to_end(&mut plain);
        let invalid =
            |error| RestError::new(Code::BAD_REQUEST, format!("the body is not gzip: {error}"));
        if read.map_err(invalid)? == 0 {
            return Ok(plain);
        }
        if plain.len() > BODY_BYTES_MAX {
            return Err(Refusal::body_too_large(BODY_BYTES_MAX).into());
        }
        memory.grow_to(plain.len())?;
    }
}
