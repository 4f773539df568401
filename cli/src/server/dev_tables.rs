//! Chooses the directory for the Iceberg tables of `ottla dev`.
//!
//! The broker creates it for the first table, so startup writes nothing and works on a read-only file system.

use std::hash::{BuildHasher, RandomState};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ottla_config::iceberg::{REST_URI, STORE, STORE_CREATE};
use ottla_config::loader::LoadedConfig;
use ottla_config::tiered_storage::SYSTEM_ENABLE;
use rustix::fs::{Access, access};

/// In the data directory. Without a `-N` suffix, it is no partition's name.
const DIRECTORY: &str = "tables";

/// Removes the tables of in-memory brokers when it is dropped.
#[derive(Debug)]
pub(super) struct TemporaryTables(PathBuf);

impl TemporaryTables {
    fn new() -> Self {
        // A read-only container can still write to shared memory.
        let mut parents = [std::env::temp_dir(), PathBuf::from("/dev/shm")].into_iter();
        let parent = parents.find(|path| access(path, Access::WRITE_OK).is_ok());
        let name = format!("ottla-tables-{:016x}", RandomState::new().hash_one(std::process::id()));
        Self(parent.unwrap_or_else(std::env::temp_dir).join(name))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for TemporaryTables {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.0)
            && error.kind() != ErrorKind::NotFound
        {
            tracing::warn!(path = %self.0.display(), %error, "cannot remove the temporary tables");
        }
    }
}

/// Sets the store, unless the user has chosen one.
pub(super) fn configure_store(loaded: &mut LoadedConfig) -> Option<TemporaryTables> {
    if cfg!(not(feature = "iceberg")) || loaded.values.contains_key(STORE) || is_tiered(loaded) {
        return None;
    }
    let dirs = value(loaded, "log.dirs").or_else(|| value(loaded, "log.dir"));
    let (path, temporary) = match dirs.and_then(|dirs| dirs.split(',').next()) {
        Some(data) => (Path::new(data.trim()).join(DIRECTORY), None),
        None => {
            let temporary = TemporaryTables::new();
            (temporary.0.clone(), Some(temporary))
        }
    };
    let Some(address) = address(&path) else {
        let path = path.display();
        loaded.notes.push(format!(
            "Iceberg tables are off, because a URI cannot hold the path {path}; set {STORE}"
        ));
        return None;
    };
    loaded.values.insert(STORE.to_owned(), address);
    loaded.values.entry(STORE_CREATE.to_owned()).or_insert_with(|| "true".to_owned());
    temporary
}

/// Tables contain their own URIs, so every spelling of a path must give the same address. `None` if an
/// address cannot hold the path.
fn address(path: &Path) -> Option<String> {
    let mut resolved = PathBuf::new();
    for component in std::path::absolute(path).ok()?.components() {
        resolved.push(component);
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved.to_str().filter(|text| !text.contains(['?', '#'])).map(|text| format!("file://{text}"))
}

pub(super) fn can_serve_catalog(loaded: &LoadedConfig) -> bool {
    let has_store = value(loaded, STORE).is_some() || is_tiered(loaded);
    cfg!(feature = "iceberg") && has_store && value(loaded, REST_URI).is_none()
}

fn is_tiered(loaded: &LoadedConfig) -> bool {
    value(loaded, SYSTEM_ENABLE).is_some_and(|text| text.eq_ignore_ascii_case("true"))
}

fn value<'a>(loaded: &'a LoadedConfig, key: &str) -> Option<&'a str> {
    loaded.values.get(key).map(|text| text.trim()).filter(|text| !text.is_empty())
}
