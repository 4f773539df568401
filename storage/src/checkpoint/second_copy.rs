//! Keeps a checksummed second copy of a small file that no other node could supply, such as
//! `meta.properties`.
//!
//! The copy replaces a file that is unreadable, invalid or off by one bit. Any other change, and a removal,
//! is taken to be an operator's.
//!
//! Invariant: a valid copy is never stale. It has the name of [`replace_file`]'s temporary file, so every
//! replacement consumes it, also that of a release which does not know about copies.

use std::io::{self, IoSlice};
use std::path::Path;

use bytes::Bytes;

use super::{FILE_BYTES_MAX, replace_file, temporary_path};
use crate::fs::{FileSystem, OpenMode};

/// The length of the copy's last line, with both line breaks.
const TRAILER_BYTES: usize = "\n#crc32c 12345678\n".len();

/// A file with a second copy.
#[derive(Clone, Copy, Debug)]
pub struct CopiedFile<'a> {
    pub fs: &'a dyn FileSystem,
    pub path: &'a Path,
    pub is_valid: fn(&[u8]) -> bool,
}

impl CopiedFile<'_> {
    /// The file's content, or the copy's if the file is damaged. `None` if the file is missing.
    ///
    /// # Errors
    /// Neither can be read.
    pub fn read(&self) -> io::Result<Option<Bytes>> {
        match (self.read_all(self.path), self.read_copy()) {
            (Err(error), _) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            (Ok(found), Some(copy)) if (self.is_valid)(&found) && !is_flip(&found, &copy) => {
                Ok(Some(found))
            }
            (_, Some(copy)) => Ok(Some(copy)),
            (found, None) => found.map(Some),
        }
    }

    /// Replaces the content atomically and durably.
    ///
    /// # Errors
    /// An I/O error.
    pub fn write(&self, bytes: &[u8]) -> io::Result<()> {
        replace_file(self.fs, self.path, bytes)?;
        self.repair();
        Ok(())
    }

    /// Writes whichever of the two is damaged from the other. A failure is only logged, because a node must
    /// start on a full disk.
    pub fn repair(&self) {
        let Some(bytes) = self.read().ok().flatten().filter(|bytes| (self.is_valid)(bytes)) else {
            return;
        };
        let written = if self.read_copy().as_ref() != Some(&bytes) {
            self.overwrite(&temporary_path(self.path), &with_checksum(&bytes))
        } else if self.read_all(self.path).is_ok_and(|found| found == bytes) {
            Ok(())
        } else {
            tracing::warn!(path = %self.path.display(), "repairing a damaged file from its second copy; check this disk");
            self.overwrite(self.path, &bytes)
        };
        if let Err(error) = written {
            tracing::warn!(path = %self.path.display(), %error, "cannot keep two copies of a file");
        }
    }

    fn read_all(&self, path: &Path) -> io::Result<Bytes> {
        self.fs.open(path, OpenMode::Read)?.read_bytes_at(0, FILE_BYTES_MAX as usize)
    }

    fn read_copy(&self) -> Option<Bytes> {
        let stored = self.read_all(&temporary_path(self.path)).ok()?;
        let bytes = stored.slice(..stored.len().checked_sub(TRAILER_BYTES)?);
        (with_checksum(&bytes) == stored).then_some(bytes)
    }

    fn overwrite(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let file = self.fs.open(path, OpenMode::Create)?;
        file.set_len(0)?;
        file.write_all_at(&[IoSlice::new(bytes)], 0)?;
        file.sync_data()?;
        path.parent().map_or(Ok(()), |dir| self.fs.sync_dir(dir))
    }
}

fn with_checksum(bytes: &[u8]) -> Vec<u8> {
    [bytes, format!("\n#crc32c {:08x}\n", crc32c::crc32c(bytes)).as_bytes()].concat()
}

fn is_flip(found: &[u8], copy: &[u8]) -> bool {
    found.len() == copy.len()
        && found.iter().zip(copy).map(|(a, b)| (a ^ b).count_ones()).sum::<u32>() == 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fs::{SimFileSystem, SimOptions};

    const TEXT: &[u8] = b"id=1234\n";

    fn file(fs: &SimFileSystem) -> CopiedFile<'_> {
        CopiedFile { fs, path: Path::new("/id"), is_valid: |bytes| bytes.ends_with(b"\n") }
    }

    #[test]
    fn each_copy_repairs_the_other() {
        let fs = SimFileSystem::new(1, SimOptions::default());
        file(&fs).write(TEXT).unwrap();
        for (bit, path) in (0..64).flat_map(|bit| [(bit, "/id"), (bit, "/id.tmp")]) {
            fs.flip_bit(Path::new(path), bit).unwrap();
            assert_eq!(file(&fs).read().unwrap().unwrap(), TEXT, "bit {bit} of {path}");
            file(&fs).repair();
            fs.crash();
        }
        fs.damage(Path::new("/id"), |bytes| bytes.fill(0)).unwrap();
        assert_eq!(file(&fs).read().unwrap().unwrap(), TEXT);
    }

    #[test]
    fn an_earlier_release_and_an_operator_can_change_the_file() {
        let fs = SimFileSystem::new(1, SimOptions::default());
        file(&fs).write(TEXT).unwrap();
        replace_file(&fs, Path::new("/id"), b"id=1235\n").unwrap();
        file(&fs).repair();
        assert_eq!(file(&fs).read().unwrap().unwrap(), "id=1235\n");
        fs.damage(Path::new("/id"), |bytes| bytes[3..7].fill(b'9')).unwrap();
        assert_eq!(file(&fs).read().unwrap().unwrap(), "id=9999\n");
        fs.remove_file(Path::new("/id")).unwrap();
        assert_eq!(file(&fs).read().unwrap(), None);
    }
}
