//! Compresses the console's static files and embeds them in the binary.
//!
//! Compressing at build time keeps them at 60 KB instead of 200 KB, and no request waits for compression.
//! Their content is not changed: browsers get the files exactly as they are in `page/`.

use std::fmt::Write as _;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::write::GzEncoder;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    println!("cargo:rerun-if-changed=page");
    let out = PathBuf::from(std::env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    let mut files = Vec::new();
    collect_files(Path::new("page"), &mut files);
    files.sort();
    let mut table = String::from("&[\n");
    for (index, file) in files.iter().enumerate() {
        let name = file.strip_prefix("page").expect("found there").display().to_string();
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder
            .write_all(&fs::read(file).expect("the files in page/ are readable"))
            .expect("memory");
        let target = out.join(format!("{index}.gz"));
        fs::write(&target, encoder.finish().expect("memory")).expect("OUT_DIR is writable");
        writeln!(table, "    ({name:?}, include_bytes!({:?})),", target.display().to_string())
            .expect("memory");
    }
    table.push(']');
    fs::write(out.join("files.rs"), table).expect("OUT_DIR is writable");
}

fn collect_files(directory: &Path, files: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(directory).expect("the page's folder") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            collect_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension != "md") {
            files.push(path);
        }
    }
}
