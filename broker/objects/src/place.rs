//! Where objects are, read from an address such as `s3://BUCKET/PREFIX?region=eu-central-1`.
//!
//! Owns: the parts of an address, and what to do in each cloud about keys and rights. Never: a secret.

use crate::{StoreError, Trouble};

/// Whose store it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    S3,
    Google,
    Azure,
    Folder,
}

/// What errors call it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Place {
    pub(crate) kind: Kind,
    /// For a folder, its path.
    pub(crate) bucket: String,
    pub(crate) region: Option<String>,
}

/// An address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub(crate) place: Place,
    /// What all names begin with; empty, or with `/` at its end.
    pub(crate) prefix: String,
    /// Another server than the cloud's own.
    pub(crate) endpoint: Option<String>,
    /// Azure's account.
    pub(crate) account: Option<String>,
    /// Whether the machine's own role may be asked for.
    pub(crate) asks_for_role: bool,
}

const ADDRESSES: &str = "an address is s3://BUCKET/PREFIX?region=eu-central-1, gs://BUCKET, \
                         az://CONTAINER?account=NAME or file:///DIR";

impl Address {
    /// # Errors
    /// It is none, or has an option that nobody knows.
    pub(crate) fn parse(address: &str) -> Result<Self, StoreError> {
        let (scheme, rest) = address.split_once("://").ok_or_else(|| wrong("it has no scheme"))?;
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        let kind = match scheme {
            "s3" | "s3a" => Kind::S3,
            "gs" => Kind::Google,
            "az" | "azure" => Kind::Azure,
            "file" => Kind::Folder,
            _ => return Err(wrong(format!("nobody knows {scheme}://"))),
        };
        let (bucket, prefix) = match kind {
            Kind::Folder => (path, ""),
            _ => path.split_once('/').unwrap_or((path, "")),
        };
        if bucket.is_empty() || (kind == Kind::Folder && !bucket.starts_with('/')) {
            return Err(wrong("it names no place"));
        }
        let prefix = prefix.trim_matches('/');
        let prefix = if prefix.is_empty() { String::new() } else { format!("{prefix}/") };
        let place = Place { kind, bucket: bucket.to_owned(), region: None };
        let mut address =
            Self { place, prefix, endpoint: None, account: None, asks_for_role: false };
        for option in query.split('&').filter(|option| !option.is_empty()) {
            address.take(option)?;
        }
        Ok(address)
    }

    fn take(&mut self, option: &str) -> Result<(), StoreError> {
        let (name, value) = option.split_once('=').unwrap_or((option, ""));
        let is_of_cloud = self.place.kind != Kind::Folder;
        match name {
            "region" if self.place.kind == Kind::S3 => self.place.region = Some(value.to_owned()),
            "account" if self.place.kind == Kind::Azure => self.account = Some(value.to_owned()),
            "endpoint" if is_of_cloud => {
                if !value.starts_with("https://") && !value.starts_with("http://") {
                    return Err(wrong("endpoint begins with https:// or http://"));
                }
                if ottla_config::secret::has_user_info(value) {
                    return Err(wrong("endpoint must not hold a user name or a password"));
                }
                self.endpoint = Some(value.trim_end_matches('/').to_owned());
            }
            "role" if is_of_cloud && value == "machine" => self.asks_for_role = true,
            "role" if is_of_cloud => {
                return Err(wrong("the only role there is to ask for is machine"));
            }
            _ => return Err(wrong(format!("it has an option that means nothing there: {name}"))),
        }
        Ok(())
    }
}

fn wrong(cause: impl std::fmt::Display) -> StoreError {
    let cause = format!("the address of the object store is wrong: {cause}");
    StoreError::new(Trouble::Setting, cause, ADDRESSES)
}

impl Place {
    pub(crate) fn region(&self) -> &str {
        self.region.as_deref().unwrap_or("us-east-1")
    }
}

impl Kind {
    pub(crate) const fn bucket(self) -> &'static str {
        match self {
            Self::S3 | Self::Google => "bucket",
            Self::Azure => "container",
            Self::Folder => "folder",
        }
    }

    /// Where keys come from.
    pub(crate) const fn key_cure(self) -> &'static str {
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
            Self::Folder => "run the broker as a user who may read and write there",
        }
    }

    /// What a key has to be allowed.
    pub(crate) const fn right_cure(self) -> &'static str {
        match self {
            Self::S3 => {
                "allow it s3:GetObject, s3:PutObject, s3:DeleteObject and s3:AbortMultipartUpload on the objects, \
                 and s3:ListBucket and s3:ListBucketMultipartUploads on the bucket"
            }
            Self::Google => "give it the role Storage Object Admin on the bucket",
            Self::Azure => "give it the role Storage Blob Data Contributor on the container",
            Self::Folder => "run the broker as a user who may read and write there",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_read() {
        let address = Address::parse("s3://logs/a/b/?region=eu-west-1&endpoint=http://[::1]:9000/");
        let address = address.unwrap();
        assert_eq!((&*address.place.bucket, &*address.prefix), ("logs", "a/b/"));
        assert_eq!(address.place.region(), "eu-west-1");
        assert_eq!(address.endpoint.as_deref(), Some("http://[::1]:9000"));
        assert!(!address.asks_for_role);
        assert!(Address::parse("gs://logs?role=machine").unwrap().asks_for_role);
        let folder = Address::parse("file:///srv/objects").unwrap();
        assert_eq!((&*folder.place.bucket, &*folder.prefix), ("/srv/objects", ""));
    }

    #[test]
    fn what_is_no_address_says_what_one_looks_like() {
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
            assert_eq!((error.trouble, &*error.cure), (Trouble::Setting, ADDRESSES), "{wrong}");
        }
    }
}
