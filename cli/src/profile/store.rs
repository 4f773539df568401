//! The files of the profiles: `NAME.properties` for each, and `current` with the name of the chosen one.
//!
//! They are in `ottla/profiles` under `XDG_CONFIG_HOME` or `~/.config`.
//! Invariant: a profile that other users can access is neither written nor used.

use std::fs::DirBuilder;
use std::io::ErrorKind;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use crate::failure::Failure;
use crate::file::{self, FileAccess, io_failure};
use crate::suggest;

const SUFFIX: &str = ".properties";
const CURRENT_FILE: &str = "current";
const NAME_LEN_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Store {
    directory: PathBuf,
}

/// The value of an environment variable.
pub(super) fn variable<'a>(environment: &'a [(String, String)], name: &str) -> Option<&'a str> {
    environment.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
}

impl Store {
    /// `None` if the environment names no home directory.
    pub(crate) fn locate(environment: &[(String, String)]) -> Option<Self> {
        let path =
            |name| variable(environment, name).map(Path::new).filter(|one| one.is_absolute());
        let base = path("XDG_CONFIG_HOME").map(Path::to_owned);
        let base = base.or_else(|| Some(path("HOME")?.join(".config")))?;
        Some(Self { directory: base.join("ottla/profiles") })
    }

    pub(super) fn require(environment: &[(String, String)]) -> Result<Self, Failure> {
        Self::locate(environment).ok_or_else(|| {
            Failure::usage("there is no directory for profiles")
                .fix("set HOME or XDG_CONFIG_HOME to an absolute path")
        })
    }

    /// The names of all profiles, sorted.
    pub(crate) fn names(&self) -> Result<Vec<String>, Failure> {
        let entries = match std::fs::read_dir(&self.directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.and_then(Iterator::collect::<Result<Vec<_>, _>>),
        };
        let entries = entries.map_err(|error| io_failure(&self.directory, &error))?;
        let mut names: Vec<String> = entries
            .iter()
            .filter_map(|entry| Some(entry.file_name().to_str()?.strip_suffix(SUFFIX)?.to_owned()))
            .filter(|name| is_valid(name))
            .collect();
        names.sort();
        Ok(names)
    }

    pub(super) fn file(&self, name: &str) -> Result<PathBuf, Failure> {
        if !is_valid(name) {
            return Err(Failure::usage(format!("\"{name}\" is not a valid profile name")).fix(format!(
                "use up to {NAME_LEN_MAX} letters, digits, '.', '_' and '-', starting with a letter or digit"
            )));
        }
        Ok(self.directory.join(format!("{name}{SUFFIX}")))
    }

    pub(super) fn existing_file(&self, name: &str) -> Result<PathBuf, Failure> {
        let file = self.file(name)?;
        if file.try_exists().map_err(|error| io_failure(&file, &error))? {
            return Ok(file);
        }
        let fix = if self.current()?.as_deref() == Some(name) {
            "choose another with `ottla profile use NAME`, or run `ottla profile use --none`"
                .to_owned()
        } else {
            suggest::did_you_mean(name, self.names()?.iter().map(String::as_str))
                .unwrap_or_else(|| "`ottla profile list` shows the profiles".to_owned())
        };
        Err(Failure::usage(format!("there is no profile {name}")).fix(fix))
    }

    /// The file of a profile that exists, and that only its owner can access.
    pub(super) fn private_file(&self, name: &str) -> Result<PathBuf, Failure> {
        let file = self.existing_file(name)?;
        let metadata = file.metadata().map_err(|error| io_failure(&file, &error))?;
        if metadata.permissions().mode() & 0o077 != 0 {
            return Err(Failure::usage(format!("other users can access profile {name}"))
                .fix(format!("chmod 600 {}", file.display())));
        }
        Ok(file)
    }

    pub(super) fn create(&self, name: &str, properties: &str) -> Result<(), Failure> {
        let file = self.file(name)?;
        if file.exists() {
            return Err(Failure::usage(format!("profile {name} exists already"))
                .fix(format!("edit {}, or delete the profile first", file.display())));
        }
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        created.map_err(|error| io_failure(&self.directory, &error))?;
        file::create(&file, properties.as_bytes())
    }

    pub(super) fn delete(&self, name: &str) -> Result<(), Failure> {
        remove(&self.file(name)?)
    }

    /// The name that `ottla profile use` has chosen.
    pub(super) fn current(&self) -> Result<Option<String>, Failure> {
        let path = self.directory.join(CURRENT_FILE);
        // A service account's home may be `/dev/null`, and `sudo` may pass on another user's.
        if !path.exists() {
            return Ok(None);
        }
        Ok(file::read(&path)?.map(|name| name.trim().to_owned()))
    }

    pub(super) fn set_current(&self, name: Option<&str>) -> Result<(), Failure> {
        let path = self.directory.join(CURRENT_FILE);
        match name {
            Some(name) => file::write(&path, &format!("{name}\n"), FileAccess::Owner),
            None => remove(&path),
        }
    }
}

fn remove(path: &Path) -> Result<(), Failure> {
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io_failure(path, &error)),
        _ => Ok(()),
    }
}

fn is_valid(name: &str) -> bool {
    name.len() <= NAME_LEN_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-'))
}
