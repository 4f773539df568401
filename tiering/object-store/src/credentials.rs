//! Reads AWS credentials from `~/.aws/credentials`, or from a properties file of Aiven's plugin for Kafka.
//!
//! The file is reloaded when it changes, because some programs rotate credentials every hour. Credentials are
//! never written or printed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use object_store::aws::AwsCredential;
use object_store::{CredentialProvider, Error, Result};
use ottla_config::properties::{self, Property};
use parking_lot::Mutex;

const DEFAULT_PATH: &str = ".aws/credentials";
const DEFAULT_PROFILE: &str = "default";
const FILE_VARIABLE: &str = "AWS_SHARED_CREDENTIALS_FILE";
pub(crate) const PROFILE_VARIABLE: &str = "AWS_PROFILE";
/// A profile with a setting that begins like one of these has an identity of its own.
const IDENTITY_PREFIXES: [&str; 7] =
    ["aws_access", "aws_secret", "aws_session", "credential_", "role_", "sso_", "web_identity"];

/// The optional prefix of property names in the plugin's file.
const PLUGIN_PREFIX: &str = "rsm.config.storage.";

/// A file with AWS credentials.
pub(crate) struct CredentialsFile {
    path: PathBuf,
    form: FileFormat,
    cached: Mutex<Option<(SystemTime, Arc<AwsCredential>)>>,
}

/// Why a [`CredentialsFile`] has no key.
#[derive(Debug, thiserror::Error)]
#[error("cannot take credentials from {}: {reason}", path.display())]
pub(crate) struct UnreadableCredentials {
    path: PathBuf,
    reason: String,
}

/// The format of the file.
#[derive(Debug)]
enum FileFormat {
    /// AWS profiles, with the name of the one to use.
    Profiles(String),
    Properties,
}

impl std::fmt::Debug for CredentialsFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CredentialsFile")
            .field("path", &self.path)
            .field("form", &self.form)
            .finish()
    }
}

impl CredentialsFile {
    /// Finds the file that the AWS tools would read; `None` if it does not exist. `variable` looks up
    /// environment variables.
    pub(crate) fn find(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        Self::locate(variable).filter(|file| file.path.is_file())
    }

    /// The file, if the role of the container or the machine must not take its place. That includes a file or
    /// profile that is named but missing, and a profile that cannot be used: reading it then fails.
    pub(crate) fn before_role(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let file = Self::locate(&variable);
        if let Some(profile) = variable(PROFILE_VARIABLE) {
            return file
                .or_else(|| Some(Self::of_profile(Path::new("~").join(DEFAULT_PATH), profile)));
        }
        file.filter(|file| match std::fs::read_to_string(&file.path) {
            Ok(text) => settings(&text, DEFAULT_PROFILE)
                .any(|(name, _)| IDENTITY_PREFIXES.iter().any(|prefix| name.starts_with(prefix))),
            Err(_) => variable(FILE_VARIABLE).is_some() || file.path.is_file(),
        })
    }

    /// As [`Self::before_role`]. A store takes `AWS_PROFILE=default` for no profile at all.
    pub(crate) fn before_store_role(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        Self::before_role(|name| {
            variable(name).filter(|value| name != PROFILE_VARIABLE || value != DEFAULT_PROFILE)
        })
    }

    fn locate(variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let named = variable(FILE_VARIABLE).map(PathBuf::from);
        let path = named.or_else(|| Some(Path::new(&variable("HOME")?).join(DEFAULT_PATH)))?;
        let profile = variable(PROFILE_VARIABLE).unwrap_or_else(|| DEFAULT_PROFILE.to_owned());
        Some(Self::of_profile(path, profile))
    }

    const fn of_profile(path: PathBuf, profile: String) -> Self {
        Self { path, form: FileFormat::Profiles(profile), cached: Mutex::new(None) }
    }

    pub(crate) const fn from_properties(path: PathBuf) -> Self {
        Self { path, form: FileFormat::Properties, cached: Mutex::new(None) }
    }

    fn read(&self) -> Result<Arc<AwsCredential>, String> {
        let modified = std::fs::metadata(&self.path).and_then(|metadata| metadata.modified());
        let modified = modified.map_err(|error| match &self.form {
            FileFormat::Profiles(profile) => format!("cannot read the profile {profile}: {error}"),
            FileFormat::Properties => error.to_string(),
        })?;
        let mut cached = self.cached.lock();
        if let Some((_, key)) = cached.as_ref().filter(|(at, _)| *at == modified) {
            return Ok(Arc::clone(key));
        }
        let text = std::fs::read_to_string(&self.path).map_err(|error| error.to_string())?;
        let key = match &self.form {
            FileFormat::Profiles(profile) => parse(&text, profile)
                .ok_or_else(|| format!("it has no key for the profile {profile}"))?,
            FileFormat::Properties => parse_properties(&text)?,
        };
        let key = Arc::new(key);
        *cached = Some((modified, Arc::clone(&key)));
        Ok(key)
    }
}

#[async_trait]
impl CredentialProvider for CredentialsFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> Result<Arc<AwsCredential>> {
        self.read().map_err(|reason| Error::Generic {
            store: "S3",
            source: Box::new(UnreadableCredentials { path: self.path.clone(), reason }),
        })
    }
}

/// The names and values in one profile.
fn settings<'a>(text: &'a str, profile: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let mut in_profile = false;
    text.lines().map(str::trim).filter_map(move |line| {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            in_profile = name.trim() == profile;
            return None;
        }
        let (name, value) = line.split_once('=').filter(|_| in_profile)?;
        Some((name.trim(), value.trim()))
    })
}

fn parse(text: &str, profile: &str) -> Option<AwsCredential> {
    let find = |wanted: &str| {
        let found = settings(text, profile).filter(|(name, _)| *name == wanted).last();
        found.map(|(_, value)| value.to_owned())
    };
    Some(AwsCredential {
        key_id: find("aws_access_key_id")?,
        secret_key: find("aws_secret_access_key")?,
        token: find("aws_session_token"),
    })
}

fn parse_properties(text: &str) -> Result<AwsCredential, String> {
    let all = properties::parse(text.as_bytes()).map_err(|error| error.sentence)?;
    let find = |name: &str| {
        let matches = |property: &&Property| {
            property.name.strip_prefix(PLUGIN_PREFIX).unwrap_or(&property.name) == name
        };
        all.iter().rfind(matches).map(|property| property.value.clone())
    };
    let needed = |name: &str| find(name).ok_or_else(|| format!("{name} is missing"));
    Ok(AwsCredential {
        key_id: needed("aws.access.key.id")?,
        secret_key: needed("aws.secret.access.key")?,
        token: find("aws.session.token"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_is_read_again_when_the_file_changes() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("credentials");
        let write = |key: &str, age: u64| {
            let text = format!(
                "[default]\naws_access_key_id = x\naws_secret_access_key = y\n\n[logs]\n\
                 # new\naws_access_key_id={key}\naws_secret_access_key = a=b\n"
            );
            std::fs::write(&path, text).unwrap();
            let file = std::fs::File::options().write(true).open(&path).unwrap();
            file.set_modified(SystemTime::now() - std::time::Duration::from_secs(age)).unwrap();
        };
        write("one", 60);
        let file = CredentialsFile::find(|name| match name {
            "AWS_SHARED_CREDENTIALS_FILE" => Some(path.display().to_string()),
            "AWS_PROFILE" => Some("logs".to_owned()),
            _ => None,
        });
        let file = file.unwrap();
        let key = file.read().unwrap();
        assert_eq!((&*key.key_id, &*key.secret_key), ("one", "a=b"));
        write("two", 0);
        assert_eq!(file.read().unwrap().key_id, "two");
        std::fs::write(&path, "").unwrap();
        assert!(file.read().unwrap_err().contains("no key for the profile logs"));
        assert!(CredentialsFile::find(|_| None).is_none());
    }

    #[test]
    fn a_role_replaces_only_a_file_that_names_no_identity() {
        let home = tempfile::tempdir().unwrap();
        let path = home.path().join(DEFAULT_PATH);
        let is_chosen = |set: (&str, &str)| {
            let variable = |name: &str| match name {
                "HOME" => Some(home.path().display().to_string()),
                name => (name == set.0).then(|| set.1.to_owned()),
            };
            CredentialsFile::before_store_role(variable).is_some()
        };
        assert!(!is_chosen(("", "")) && !is_chosen((PROFILE_VARIABLE, "default")));
        assert!(is_chosen((PROFILE_VARIABLE, "logs")));
        assert!(is_chosen((FILE_VARIABLE, path.to_str().unwrap())));
        assert!(!is_chosen((FILE_VARIABLE, "/dev/null")));
        std::fs::create_dir(path.parent().unwrap()).unwrap();
        for (text, expected) in [
            ("[default]\nregion = r\n[logs]\naws_access_key_id = x", false),
            ("[default]\naws_access_key_id = x", true),
            ("[default]\nrole_arn = x", true),
        ] {
            std::fs::write(&path, text).unwrap();
            assert_eq!(is_chosen(("", "")), expected, "{text}");
        }
    }

    #[test]
    fn a_plugins_file_has_properties() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("keys.properties");
        let text = "# new\nrsm.config.storage.aws.access.key.id=one\naws.secret.access.key = a=b\n";
        std::fs::write(&path, text).unwrap();
        let key = CredentialsFile::from_properties(path.clone()).read().unwrap();
        assert_eq!((&*key.key_id, &*key.secret_key, &key.token), ("one", "a=b", &None));
        std::fs::write(&path, "aws.access.key.id=one\n").unwrap();
        let missing = CredentialsFile::from_properties(path).read().unwrap_err();
        assert_eq!(missing, "aws.secret.access.key is missing");
    }
}
