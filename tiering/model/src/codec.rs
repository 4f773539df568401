//! Encodes and decodes the fields of Ottla's binary tiered storage formats: varints, ids, strings and a
//! trailing checksum.
//!
//! It does not interpret the fields or trust lengths. Invariant: no count in the input causes an allocation
//! of more than a small multiple of the input size.

use bytes::{Buf as _, Bytes};
use ottla_protocol::model::Uuid;
use ottla_protocol::varint::{self, VarintError};

/// Magic, kind and version before the fields.
const HEADER_BYTES: usize = 5;
const CRC: usize = 4;
const MAGIC: &[u8; 3] = b"OTL";

/// Why decoding failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum FormatError {
    #[error("it is truncated")]
    Truncated,
    #[error("it is damaged: its checksum does not match")]
    Crc,
    #[error("it has the wrong magic bytes or type")]
    Kind,
    #[error("it was written by a later release, in version {0} of its format; use that release")]
    Version(u8),
    #[error("it is damaged: {0}")]
    Invalid(&'static str),
}

/// The type of the encoded value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(u8)]
pub(crate) enum Kind {
    Checksums = b'C',
    List = b'L',
    UploadState = b'N',
    Page = b'P',
}

/// Writes fields in sequence.
#[derive(Debug)]
pub(crate) struct Writer(Vec<u8>);

impl Writer {
    pub(crate) fn new(kind: Kind, version: u8) -> Self {
        let mut bytes = MAGIC.to_vec();
        bytes.extend_from_slice(&[kind as u8, version]);
        Self(bytes)
    }

    pub(crate) fn byte(&mut self, value: u8) {
        self.0.push(value);
    }

    pub(crate) fn unsigned(&mut self, value: u64) {
        varint::put_unsigned(&mut self.0, value);
    }

    pub(crate) fn signed(&mut self, value: i64) {
        self.unsigned(varint::zigzag64(value));
    }

    pub(crate) fn id(&mut self, id: Uuid) {
        self.0.extend_from_slice(id.as_bytes());
    }

    pub(crate) fn text(&mut self, text: &str) {
        self.unsigned(text.len() as u64);
        self.0.extend_from_slice(text.as_bytes());
    }

    pub(crate) fn finish(mut self) -> Bytes {
        let crc = crc32c::crc32c(&self.0);
        self.0.extend_from_slice(&crc.to_be_bytes());
        self.0.into()
    }
}

/// Reads fields in sequence.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Validates the header and the checksum.
    pub(crate) fn new(kind: Kind, version: u8, bytes: &'a [u8]) -> Result<Self, FormatError> {
        let head = bytes.get(..HEADER_BYTES).ok_or(FormatError::Truncated)?;
        if !head.starts_with(MAGIC) || head[MAGIC.len()] != kind as u8 {
            return Err(FormatError::Kind);
        }
        // Check the version first: another version may use another checksum.
        if head[HEADER_BYTES - 1] != version {
            return Err(FormatError::Version(head[HEADER_BYTES - 1]));
        }
        let (body, crc) = bytes.split_last_chunk::<CRC>().ok_or(FormatError::Truncated)?;
        if crc32c::crc32c(body) != u32::from_be_bytes(*crc) {
            return Err(FormatError::Crc);
        }
        Ok(Self(body.get(HEADER_BYTES..).ok_or(FormatError::Truncated)?))
    }

    pub(crate) fn byte(&mut self) -> Result<u8, FormatError> {
        self.0.try_get_u8().map_err(|_| FormatError::Truncated)
    }

    pub(crate) fn unsigned(&mut self) -> Result<u64, FormatError> {
        varint::get_unsigned(&mut self.0, varint::LONG_BYTES_MAX).map_err(|error| match error {
            VarintError::Truncated(_) => FormatError::Truncated,
            VarintError::Overlong(_) => FormatError::Invalid("a number has more than 64 bits"),
        })
    }

    pub(crate) fn signed(&mut self) -> Result<i64, FormatError> {
        self.unsigned().map(varint::unzigzag64)
    }

    /// Reads an unsigned number that must fit in `T`.
    pub(crate) fn number<T: TryFrom<u64>>(&mut self) -> Result<T, FormatError> {
        T::try_from(self.unsigned()?).map_err(|_| FormatError::Invalid("a number is too large"))
    }

    pub(crate) fn id(&mut self) -> Result<Uuid, FormatError> {
        self.0.try_get_u128().map(Uuid::from_u128).map_err(|_| FormatError::Truncated)
    }

    pub(crate) fn text(&mut self) -> Result<&'a str, FormatError> {
        let len: usize = self.number()?;
        let text = self.0.split_off(..len).ok_or(FormatError::Truncated)?;
        std::str::from_utf8(text).map_err(|_| FormatError::Invalid("a name is not valid UTF-8"))
    }

    /// Reads the count of the following items, each of at least `bytes_min` bytes.
    pub(crate) fn count(&mut self, bytes_min: usize) -> Result<usize, FormatError> {
        let count: usize = self.number()?;
        if count > self.0.len() / bytes_min { Err(FormatError::Truncated) } else { Ok(count) }
    }

    pub(crate) fn end(self) -> Result<(), FormatError> {
        let rest = FormatError::Invalid("there are trailing bytes");
        if self.0.is_empty() { Ok(()) } else { Err(rest) }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn fields_round_trip(
            unsigned: u64, signed: i64, id: u128, text in ".{0,40}", cut in 0usize..60, flip: u8,
        ) {
            let mut writer = Writer::new(Kind::List, 3);
            writer.unsigned(unsigned);
            writer.signed(signed);
            writer.id(Uuid::from_u128(id));
            writer.text(&text);
            let bytes = writer.finish();
            let mut reader = Reader::new(Kind::List, 3, &bytes).unwrap();
            prop_assert_eq!(reader.unsigned(), Ok(unsigned));
            prop_assert_eq!(reader.signed(), Ok(signed));
            prop_assert_eq!(reader.id(), Ok(Uuid::from_u128(id)));
            prop_assert_eq!(reader.text(), Ok(&*text));
            prop_assert_eq!(reader.end(), Ok(()));
            let cut = cut.min(bytes.len() - 1);
            prop_assert!(Reader::new(Kind::List, 3, &bytes[..cut]).is_err());
            let mut damaged = bytes.to_vec();
            damaged[cut] ^= flip.max(1);
            prop_assert!(Reader::new(Kind::List, 3, &damaged).is_err());
        }
    }

    #[test]
    fn other_kinds_and_versions_are_rejected() {
        let bytes = Writer::new(Kind::Page, 2).finish();
        assert_eq!(Reader::new(Kind::List, 2, &bytes).unwrap_err(), FormatError::Kind);
        assert_eq!(Reader::new(Kind::Page, 1, &bytes).unwrap_err(), FormatError::Version(2));
        let mut long = Reader(&[0xff; 12]);
        assert!(long.unsigned().is_err());
        assert_eq!(Reader(&[200, 1, 0]).count(4), Err(FormatError::Truncated));
    }
}
