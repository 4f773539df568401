//! A zstd reader that reuses its decompression context for the next batch.
//!
//! Each thread caches one idle context, because creating one costs as much as decompressing a small batch. A
//! context that has grown large is not cached.
//! Invariant: a context is reset before each use, so earlier input has no effect.

use std::cell::Cell;
use std::io::{self, Read};

use zstd::zstd_safe::{self, DCtx, InBuffer, OutBuffer, ResetDirective};

/// A context retains the memory of a large window. Above this size it is freed instead of cached.
const CACHED_BYTES_MAX: usize = 4 << 20;

thread_local! {
    static IDLE: Cell<Option<DCtx<'static>>> = const { Cell::new(None) };
}

pub(super) struct ZstdReader<'a> {
    /// Taken only on drop.
    context: Option<DCtx<'static>>,
    input: InBuffer<'a>,
    /// Whether the input consumed so far ends with a complete frame.
    at_frame_end: bool,
}

impl<'a> ZstdReader<'a> {
    pub(super) fn new(payload: &'a [u8]) -> io::Result<Self> {
        let idle = IDLE.try_with(Cell::take).ok().flatten();
        let mut context = match idle.or_else(DCtx::try_create) {
            Some(context) => context,
            None => return Err(io::ErrorKind::OutOfMemory.into()),
        };
        context.reset(ResetDirective::SessionOnly).map_err(zstd_error)?;
        Ok(Self { context: Some(context), input: InBuffer::around(payload), at_frame_end: true })
    }
}

impl Read for ZstdReader<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let Some(context) = &mut self.context else { return Ok(0) };
        if out.is_empty() {
            return Ok(0);
        }
        let mut out = OutBuffer::around(out);
        loop {
            let before = self.input.pos();
            let at_end = before == self.input.src.len();
            if at_end && self.at_frame_end {
                return Ok(0);
            }
            let hint = context.decompress_stream(&mut out, &mut self.input).map_err(zstd_error)?;
            self.at_frame_end = hint == 0;
            if out.pos() > 0 {
                return Ok(out.pos());
            }
            if self.input.pos() == before {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
    }
}

impl Drop for ZstdReader<'_> {
    fn drop(&mut self) {
        let context = self.context.take().filter(|context| context.sizeof() <= CACHED_BYTES_MAX);
        // This fails only while the thread exits, and then there is no next batch.
        let _ = IDLE.try_with(|idle| idle.set(context));
    }
}

/// The size to which the frames of `payload` make a context grow.
pub(super) fn context_bytes(mut payload: &[u8]) -> usize {
    const TABLES_AND_BLOCKS: usize = 512 << 10;
    /// The decoder rejects larger windows.
    const WINDOW_MAX: u64 = 1 << 27;
    const SINGLE_SEGMENT: u8 = 0x20;
    let mut largest = 0;
    while let Some(&[.., flags, descriptor]) = payload.first_chunk::<6>()
        && let Ok(content) = zstd_safe::get_frame_content_size(payload)
    {
        // RFC 8878, section 3.1.1.1.2.
        let declared = (8 + u64::from(descriptor & 7)) << (7 + (descriptor >> 3));
        let window = if flags & SINGLE_SEGMENT == 0 { declared } else { u64::MAX };
        largest = largest.max(window.min(content.unwrap_or(u64::MAX)));
        let len = zstd_safe::find_frame_compressed_size(payload).ok();
        payload = len.and_then(|len| payload.get(len..)).unwrap_or_default();
    }
    TABLES_AND_BLOCKS + largest.min(WINDOW_MAX) as usize
}

fn zstd_error(code: usize) -> io::Error {
    io::Error::other(zstd_safe::get_error_name(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read_all(payload: &[u8]) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        ZstdReader::new(payload)?.read_to_end(&mut out)?;
        Ok(out)
    }

    #[test]
    fn a_reused_context_is_reset() {
        let text = b"the same text again and again, the same text again and again".repeat(50);
        let compressed = zstd::encode_all(&text[..], 3).expect("packed");
        for _ in 0..3 {
            assert_eq!(read_all(&compressed).expect("sound"), text);
            assert!(read_all(&compressed[..compressed.len() - 3]).is_err(), "cut off");
            assert!(read_all(&compressed[3..]).is_err(), "no magic");
            // Drop a reader in the middle of a frame.
            let mut some = [0; 10];
            ZstdReader::new(&compressed).expect("set up").read_exact(&mut some).expect("sound");
            assert_eq!(some[..], text[..10]);
        }
        let twice = [&compressed[..], &compressed].concat();
        assert_eq!(read_all(&twice).expect("two frames"), [&text[..], &text].concat());
        assert_eq!(read_all(&[]).expect("nothing"), b"");
    }
}
