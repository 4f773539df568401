//! Packs files into a gzip-compressed tar archive (POSIX ustar), in memory.
//!
//! It writes only regular files with short names of our own, which is too little for a dependency on `tar`.

use std::io::{self, Write as _};

use flate2::Compression;
use flate2::write::GzEncoder;

const BLOCK: usize = 512;
const NAME_LEN_MAX: usize = 100;
const DIRECTORY: &str = "ottla-bundle";

/// `modified` is in seconds since the epoch.
pub(super) fn pack(files: &[(&str, &[u8])], modified: i64) -> io::Result<Vec<u8>> {
    let mut out = GzEncoder::new(Vec::new(), Compression::default());
    for (name, contents) in files {
        out.write_all(&header(&format!("{DIRECTORY}/{name}"), contents.len(), modified)?)?;
        out.write_all(contents)?;
        out.write_all(&[0; BLOCK][..contents.len().next_multiple_of(BLOCK) - contents.len()])?;
    }
    out.write_all(&[0; 2 * BLOCK])?;
    out.finish()
}

fn header(name: &str, size: usize, modified: i64) -> io::Result<[u8; BLOCK]> {
    let (size, modified) = (format!("{size:011o}"), format!("{:011o}", modified.max(0)));
    if name.len() > NAME_LEN_MAX || size.len() > 11 {
        return Err(io::Error::other(format!("{name} does not fit in a tar archive")));
    }
    let mut header = [0; BLOCK];
    let (mode, owner, blank_checksum, regular_file) = ("0000600", "0000000", "        ", "0");
    for (offset, field) in [
        (0, name),
        (100, mode),
        (108, owner),
        (116, owner),
        (124, &size),
        (136, &modified),
        (148, blank_checksum),
        (156, regular_file),
        (257, "ustar"),
        (263, "00"),
    ] {
        header[offset..offset + field.len()].copy_from_slice(field.as_bytes());
    }
    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    header[148..155].copy_from_slice(format!("{checksum:06o}\0").as_bytes());
    Ok(header)
}
