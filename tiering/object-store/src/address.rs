//! Parses object store addresses such as `s3://BUCKET/PREFIX?region=eu-central-1`.
//!
//! Also has each provider's hints about credentials and permissions. An address never holds a secret.

use crate::{StoreError, StoreErrorKind};

/// The type of object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provider {
    S3,
    Google,
    Azure,
    Directory,
}

/// Identifies the store in error messages.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) provider: Provider,
    /// For a directory, its path.
    pub(crate) bucket: String,
    pub(crate) region: Option<String>,
}

/// A parsed store address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) location: Location,
    /// The prefix of all object names; empty, or with a trailing `/`.
    pub(crate) prefix: String,
    /// Overrides the cloud's default endpoint.
    pub(crate) endpoint: Option<String>,
    /// Azure's account.
    pub(crate) account: Option<String>,
    /// Whether the credentials of the machine's role may be fetched.
    pub(crate) uses_machine_role: bool,
}

const ADDRESS_HINT: &str = "an address is s3://BUCKET/PREFIX?region=eu-central-1, gs://BUCKET, \
                         az://CONTAINER?account=NAME or file:///DIR";

impl Address {
    /// # Errors
    /// The address is malformed, or has an unknown option.
    pub(crate) fn parse(address: &str) -> Result<Self, StoreError> {
        let (scheme, rest) =
            address.split_once("://").ok_or_else(|| invalid_address("it has no scheme"))?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let provider = match scheme {
            "s3" | "s3a" => Provider::S3,
            "gs" => Provider::Google,
            "az" | "azure" => Provider::Azure,
            "file" => Provider::Directory,
            _ => return Err(invalid_address(format!("unknown scheme {scheme}://"))),
        };
        let (bucket, prefix) = match provider {
            Provider::Directory => (path, ""),
            _ => path.split_once('/').unwrap_or((path, "")),
        };
        if bucket.is_empty() || (provider == Provider::Directory && !bucket.starts_with('/')) {
            return Err(invalid_address("it has no bucket or absolute path"));
        }
        let prefix = prefix.trim_matches('/');
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        let location = Location { provider, bucket: bucket.to_owned(), region: None };
        let mut address =
            Self { location, prefix, endpoint: None, account: None, uses_machine_role: false };
        for option in query.split('&').filter(|option| !option.is_empty()) {
            address.parse_option(option)?;
        }
        Ok(address)
    }

    fn parse_option(&mut self, option: &str) -> Result<(), StoreError> {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let is_cloud = self.location.provider != Provider::Directory;
        match name {
            "region" if self.location.provider == Provider::S3 => {
                self.location.region = Some(value.to_owned())
            }
            "account" if self.location.provider == Provider::Azure => {
                self.account = Some(value.to_owned())
            }
            "endpoint" if is_cloud => {
                if !value.starts_with("https://") && !value.starts_with("http://") {
                    return Err(invalid_address("endpoint must begin with https:// or http://"));
                }
                if ottla_config::secret::has_user_info(value) {
                    return Err(invalid_address(
                        "endpoint must not hold a user name or a password",
                    ));
                }
                self.endpoint = Some(value.trim_end_matches('/').to_owned());
            }
            "role" if is_cloud && value == "machine" => self.uses_machine_role = true,
            "role" if is_cloud => {
                return Err(invalid_address("the only supported role is machine"));
            }
            _ => {
                return Err(invalid_address(format!(
                    "unknown option for this type of store: {name}"
                )));
            }
        }
        Ok(())
    }
}

fn invalid_address(cause: impl std::fmt::Display) -> StoreError {
    let cause = format!("the address of the object store is wrong: {cause}");
    StoreError::new(StoreErrorKind::InvalidConfig, cause, ADDRESS_HINT)
}

impl Location {
    pub(crate) fn region(&self) -> &str {
        self.region.as_deref().unwrap_or("us-east-1")
    }
}

impl Provider {
    pub(crate) const fn bucket_term(self) -> &'static str {
        match self {
            Self::S3 | Self::Google => "bucket",
            Self::Azure => "container",
            Self::Directory => "folder",
        }
    }

    /// Explains how to supply credentials.
    pub(crate) const fn credentials_hint(self) -> &'static str {
        match self {
            Self::S3 => {
                "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY in the broker's environment, or write them to \
                 ~/.aws/credentials; on a machine with a role, add role=machine to ottla.remote.store"
            }
            Self::Google => {
                "name the JSON file of a service account in GOOGLE_SERVICE_ACCOUNT; on a machine with a service \
                 account, add role=machine to ottla.remote.store"
            }
            Self::Azure => {
                "set AZURE_STORAGE_ACCOUNT_KEY in the broker's environment; on a machine with an identity, add \
                 role=machine to ottla.remote.store"
            }
            Self::Directory => "run the broker as a user who may read and write there",
        }
    }

    /// Explains which permissions the credentials need.
    pub(crate) const fn permissions_hint(self) -> &'static str {
        match self {
            Self::S3 => {
                "allow it s3:GetObject, s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload on the objects, \
                 and s3:ListBucket and s3:ListBucketMultipartUploads on the bucket"
            }
            Self::Google => "give it the role Storage Object Admin on the bucket",
            Self::Azure => "give it the role Storage Blob Data Contributor on the container",
            Self::Directory => "run the broker as a user who may read and write there",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_parsed() {
        let address = Address::parse("s3://logs/a/b/?region=eu-west-1&endpoint=http://[::1]:9000/");
        let address = address.unwrap();
        assert_eq!((&*address.location.bucket, &*address.prefix), ("logs", "a/b/"));
        assert_eq!(address.location.region(), "eu-west-1");
        assert_eq!(address.endpoint.as_deref(), Some("http://[::1]:9000"));
        assert!(!address.uses_machine_role);
        assert!(Address::parse("gs://logs?role=machine").unwrap().uses_machine_role);
        let folder = Address::parse("file:///srv/objects").unwrap();
        assert_eq!((&*folder.location.bucket, &*folder.prefix), ("/srv/objects", ""));
    }

    #[test]
    fn an_invalid_address_reports_the_expected_syntax() {
        for wrong in [
            "logs",
            "ftp://logs",
            "s3://",
            "s3:///logs",
            "file://logs",
            "s3://logs?zone=1",
            "s3://logs?endpoint=localhost",
            "s3://logs?endpoint=http://key:secret@host",
            "gs://logs?role=admin",
            "file:///srv?region=x",
        ] {
            let error = Address::parse(wrong).unwrap_err();
            assert_eq!(
                (error.kind, &*error.hint),
                (StoreErrorKind::InvalidConfig, ADDRESS_HINT),
                "{wrong}"
            );
        }
    }
}
