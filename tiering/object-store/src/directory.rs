//! Sorted listing and cleanup of interrupted writes, for a plain directory used as an object store.
//!
//! This module does not read or write objects.

use std::fs::DirEntry;
use std::io;
use std::path::Path;
use std::time::UNIX_EPOCH;

use ottla_protocol::model::Timestamp;

use crate::{LIST_PAGE_MAX, ObjectInfo};

/// Objects whose names begin with `prefix` and come after `after`, sorted as those of a bucket are.
pub(crate) fn list(root: &Path, prefix: &str, after: Option<&str>) -> io::Result<Vec<ObjectInfo>> {
    let mut found = Vec::new();
    let filter = ListFilter { prefix, after: after.unwrap_or_default(), wants_unfinished: false };
    walk(root, "", &filter, &mut found)?;
    Ok(found)
}

/// The names of the objects under `prefix` that have a temporary file.
pub(crate) fn list_unfinished(root: &Path, prefix: &str) -> io::Result<Vec<String>> {
    let mut found = Vec::new();
    walk(root, "", &ListFilter { prefix, after: "", wants_unfinished: true }, &mut found)?;
    Ok(found.iter().filter_map(|file| Some(file.name.rsplit_once('#')?.0.to_owned())).collect())
}

struct ListFilter<'a> {
    prefix: &'a str,
    after: &'a str,
    wants_unfinished: bool,
}

impl ListFilter<'_> {
    /// Whether a directory, named with a trailing `/`, may contain matching objects.
    fn may_match_in(&self, dir: &str) -> bool {
        let overlaps = dir.starts_with(self.prefix) || self.prefix.starts_with(dir);
        overlaps && (dir > self.after || self.after.starts_with(dir))
    }

    fn matches(&self, name: &str) -> bool {
        name.starts_with(self.prefix) && name > self.after
    }
}

fn walk(
    dir: &Path,
    name: &str,
    filter: &ListFilter<'_>,
    found: &mut Vec<ObjectInfo>,
) -> io::Result<()> {
    let entries = match std::fs::read_dir(dir) {
        // The directory was removed concurrently with its last object.
        Err(error) if error.kind() == io::ErrorKind::NotFound && !name.is_empty() => return Ok(()),
        entries => entries?,
    };
    // With a trailing `/`, a directory sorts where the names inside it do.
    let named = |entry: io::Result<DirEntry>| {
        let entry = entry?;
        let slash = if entry.file_type()?.is_dir() { "/" } else { "" };
        Ok((format!("{name}{}{slash}", entry.file_name().to_string_lossy()), entry))
    };
    let mut entries = entries.map(named).collect::<io::Result<Vec<_>>>()?;
    entries.sort_unstable_by(|(a, _), (b, _)| a.cmp(b));
    for (name, entry) in entries {
        if found.len() >= LIST_PAGE_MAX {
            break;
        }
        if name.ends_with('/') {
            if filter.may_match_in(&name) {
                walk(&entry.path(), &name, filter, found)?;
            }
        } else if filter.matches(&name) && is_unfinished(&name) == filter.wants_unfinished {
            found.extend(object_info(name, &entry)?);
        }
    }
    Ok(())
}

fn object_info(name: String, entry: &DirEntry) -> io::Result<Option<ObjectInfo>> {
    let metadata = match entry.metadata() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        metadata => metadata?,
    };
    let written = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
    let written = Timestamp(i64::try_from(written.as_millis()).unwrap_or(i64::MAX));
    Ok(Some(ObjectInfo { name, bytes: metadata.len(), written }))
}

/// Whether this is a temporary file of `object_store`: the object's name, `#` and a number.
fn is_unfinished(name: &str) -> bool {
    name.rsplit_once('#').is_some_and(|(_, number)| {
        !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit())
    })
}

/// Removes the temporary files that incomplete writes of an object left.
pub(crate) fn remove_unfinished(root: &Path, name: &str) -> io::Result<()> {
    let path = root.join(name);
    let (Some(dir), Some(stem)) = (path.parent(), path.file_name()) else { return Ok(()) };
    let stem = format!("{}#", stem.to_string_lossy());
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let found = entry.file_name();
        let found = found.to_string_lossy();
        if found.starts_with(&stem) && is_unfinished(&found) {
            std::fs::remove_file(entry.path())?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_sorted_as_in_a_bucket() {
        let root = tempfile::tempdir().unwrap();
        // Directory `a/` sorts after names such as `a.log`.
        let names = ["a-b/1", "a.log", "a/0", "a/b/1", "a/b/2", "a0", "b"];
        for name in names {
            let path = root.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, name).unwrap();
        }
        std::fs::write(root.path().join("a/b/2#1"), "unfinished").unwrap();
        let list = |prefix, after| {
            let found = list(root.path(), prefix, after).unwrap();
            found.into_iter().map(|found| found.name).collect::<Vec<_>>()
        };
        assert_eq!(list("", None), names);
        assert_eq!(list("a/", None), names[2..5]);
        assert_eq!(list("a", Some("a/b/1")), names[4..6]);
        assert_eq!(list("a/b/2", None), ["a/b/2"]);
        assert_eq!(list("", Some("a/")), names[2..]);
        assert_eq!(list("c", None), Vec::<String>::new());
        assert_eq!(list_unfinished(root.path(), "a/").unwrap(), ["a/b/2"]);
        assert!(list_unfinished(root.path(), "a-b/").unwrap().is_empty());
        remove_unfinished(root.path(), "a/b/2").unwrap();
        assert!(!root.path().join("a/b/2#1").exists() && root.path().join("a/b/2").exists());
    }
}
