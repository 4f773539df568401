//! Recognises messages in formats 0 and 1, which Kafka wrote before 0.11.
//!
//! This module distinguishes a valid message from a torn write or corruption. The broker never appends or
//! serves these formats.
//!
//! ```text
//!   offset i64 | size i32 | crc32 u32 | magic i8 | attributes i8 | timestamp i64 (format 1) | key | value
//! ```
//!
//! The size includes the checksum, and the checksum covers the bytes after it. Key and value have an i32
//! length prefix, which is -1 for null. The value of a compressed message contains other messages.

use std::io;

use ottla_protocol::model::Offset;

use crate::fs::File;

/// Offset and size.
const HEAD: usize = 12;
/// Checksum, magic, attributes, and the lengths of key and value.
const SIZE_MIN: u64 = 14;
/// The position of the magic byte, the same as in later formats.
const MAGIC_AT: usize = 16;

/// A complete message with a valid checksum.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OldMessage {
    /// For a compressed message, the offset of its last inner record.
    pub offset: Offset,
    /// 0 or 1.
    pub magic: i8,
    /// The whole message, starting with the offset.
    pub bytes: Vec<u8>,
}

/// The message at the start of `range`, if one of these formats is there.
///
/// # Errors
/// The file cannot be read.
pub fn message_at(file: &dyn File, range: std::ops::Range<u64>) -> io::Result<Option<OldMessage>> {
    let available = range.end.saturating_sub(range.start);
    if available < HEAD as u64 + SIZE_MIN {
        return Ok(None);
    }
    let mut head = [0; MAGIC_AT + 1];
    file.read_exact_at(&mut head, range.start)?;
    let [o0, o1, o2, o3, o4, o5, o6, o7, s0, s1, s2, s3, c0, c1, c2, c3, magic] = head;
    let offset = Offset(i64::from_be_bytes([o0, o1, o2, o3, o4, o5, o6, o7]));
    let size = u64::from(u32::from_be_bytes([s0, s1, s2, s3]));
    let whole = HEAD as u64 + size;
    if magic > 1 || offset < Offset::ZERO || size < SIZE_MIN || whole > available {
        return Ok(None);
    }
    let mut bytes = vec![0; whole as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    let is_whole = crc32(&bytes[MAGIC_AT..]) == u32::from_be_bytes([c0, c1, c2, c3]);
    Ok(is_whole.then_some(OldMessage { offset, magic: magic as i8, bytes }))
}

/// The zlib CRC32, computed bit by bit. Speed does not matter, because only these rare formats use it.
fn crc32(bytes: &[u8]) -> u32 {
    !bytes.iter().fold(!0_u32, |crc, byte| {
        (0..8).fold(crc ^ u32::from(*byte), |crc: u32, _| {
            (crc >> 1) ^ (0xedb8_8320 & (crc & 1).wrapping_neg())
        })
    })
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;
    use std::path::Path;

    use super::*;
    use crate::fs::{FileSystem, MemoryFileSystem, OpenMode};

    #[test]
    fn only_valid_messages_are_recognised() {
        assert_eq!(crc32(b"123456789"), 0xcbf4_3926);
        let body =
            [&[1, 0][..], &1_000_i64.to_be_bytes(), &[0xff; 4], &[0, 0, 0, 1, b'v']].concat();
        let size = (body.len() + 4) as u32;
        let crc = crc32(&body).to_be_bytes();
        let message = [&7_i64.to_be_bytes()[..], &size.to_be_bytes(), &crc, &body].concat();
        let end = message.len() as u64;
        let fs = MemoryFileSystem::new();
        let file = fs.open(Path::new("/log"), OpenMode::CreateNew).unwrap();
        file.write_all_at(&[IoSlice::new(&message)], 0).unwrap();
        let found = message_at(&*file, 0..end).unwrap().unwrap();
        assert_eq!((found.offset, found.magic, &found.bytes), (Offset(7), 1, &message));
        assert_eq!(message_at(&*file, 0..end - 1).unwrap(), None, "torn");
        file.write_all_at(&[IoSlice::new(b"w")], end - 1).unwrap();
        assert_eq!(message_at(&*file, 0..end).unwrap(), None, "rotten");
        file.write_all_at(&[IoSlice::new(&[0; 64])], 0).unwrap();
        assert_eq!(message_at(&*file, 0..64).unwrap(), None, "never written");
    }
}
