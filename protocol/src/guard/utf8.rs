//! Repairs invalid UTF-8 in the strings of a request body, using replacement characters as Kafka does.
//!
//! The repair works on a copy and only runs for a body that failed to decode. Invariant: all other fields are
//! copied unchanged.

use std::ops::Range;

use bytes::{BufMut as _, Bytes, BytesMut};

use super::shape;
use super::walk::{StringVisitor, Walker};

/// The copy under construction. It stays empty until the first invalid string.
struct RepairedBody {
    copy: BytesMut,
    /// The position up to which the original body has been copied.
    copied: usize,
    flexible: bool,
    fits: bool,
}

impl StringVisitor for &mut RepairedBody {
    fn visit_string(&mut self, length_at: usize, text: Range<usize>, body: &[u8]) {
        let bytes = body.get(text.clone()).unwrap_or_default();
        if std::str::from_utf8(bytes).is_ok() {
            return;
        }
        let repaired = String::from_utf8_lossy(bytes);
        self.copy.put_slice(body.get(self.copied..length_at).unwrap_or_default());
        self.copied = text.end;
        if self.flexible {
            // The size of an enclosing tagged field is not updated: decoders ignore it for known tags.
            put_varint(&mut self.copy, repaired.len() + 1);
        } else {
            let length = i16::try_from(repaired.len());
            self.fits &= length.is_ok();
            self.copy.put_i16(length.unwrap_or_default());
        }
        self.copy.put_slice(repaired.as_bytes());
    }
}

/// Returns the body with replacement characters in its strings. Returns `None` if all strings are valid
/// UTF-8, or if a repaired string is too long for the version's length field.
pub(super) fn repair_utf8(request: &shape::Request, version: i16, body: &[u8]) -> Option<Bytes> {
    let flexible = request.is_flexible(version);
    let mut repaired = RepairedBody { copy: BytesMut::new(), copied: 0, flexible, fits: true };
    Walker::with_visitor(&mut repaired, body, version, flexible).structure(request.body).ok()?;
    let RepairedBody { mut copy, copied, fits, .. } = repaired;
    if copied == 0 || !fits {
        return None;
    }
    copy.put_slice(body.get(copied..)?);
    Some(copy.freeze())
}

fn put_varint(out: &mut BytesMut, mut value: usize) {
    while value >= 0x80 {
        out.put_u8((value & 0x7f) as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}
