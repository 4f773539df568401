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
        let named = variable("AWS_SHARED_CREDENTIALS_FILE").map(PathBuf::from);
        let path = named.or_else(|| Some(Path::new(&variable("HOME")?).join(DEFAULT_PATH)))?;
        let profile = variable("AWS_PROFILE").unwrap_or_else(|| DEFAULT_PROFILE.to_owned());
        path.is_file().then(|| Self {
            path,
            form: FileFormat::Profiles(profile),
            cached: Mutex::default(),
        })
    }

    /// Whether the file has a key now.
    pub(crate) fn has_key(&self) -> bool {
        self.read().is_ok()
    }

    pub(crate) const fn from_properties(path: PathBuf) -> Self {
        Self { path, form: FileFormat::Properties, cached: Mutex::new(None) }
    }

    fn read(&self) -> Result<Arc<AwsCredential>, String> {
        let modified = std::fs::metadata(&self.path).and_then(|metadata| metadata.modified());
        let modified = modified.map_err(|error| error.to_string())?;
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

fn parse(text: &str, profile: &str) -> Option<AwsCredential> {
    let mut in_profile = false;
    let (mut key_id, mut secret_key, mut token) = (None, None, None);
    for line in text.lines().map(str::trim) {
        if let Some(name) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            in_profile = name.trim() == profile;
        } else if let Some((name, value)) = line.split_once('=').filter(|_| in_profile) {
            let value = Some(value.trim().to_owned());
            match name.trim() {
                "aws_access_key_id" => key_id = value,
                "aws_secret_access_key" => secret_key = value,
                "aws_session_token" => token = value,
                _ => {}
            }
        }
    }
    Some(AwsCredential { key_id: key_id?, secret_key: secret_key?, token })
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
