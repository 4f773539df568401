//! Converts `object_store`, connection and file system errors to a `StoreError` with a hint.
//!
//! Error responses from a server are interpreted in `crate::error_response`.

use std::error::Error;
use std::io;

use ottla_authentication::SecurityProblem;
use ottla_authentication::http_client::ConnectError;

use crate::address::{Location, Provider};
#[cfg(feature = "cloud-stores")]
use crate::credentials::UnreadableCredentials;
use crate::error_response::ErrorResponse;
#[cfg(feature = "cloud-stores")]
use crate::http::TransportError;
#[cfg(feature = "cloud-stores")]
use crate::machine_role::UnusableCredentials;
use crate::{StoreError, StoreErrorKind};

/// Converts the `object_store` error of a request for `name`. The cause is taken from the nested error that
/// has a specific meaning.
pub(crate) fn map_store_error(
    error: &object_store::Error,
    location: &Location,
    name: &str,
) -> StoreError {
    let mut next: Option<&(dyn Error + 'static)> = Some(error);
    while let Some(inner) = next {
        if let Some(response) = inner.downcast_ref::<ErrorResponse>() {
            return response.to_store_error(location);
        }
        if let Some(connect_error) = inner.downcast_ref::<ConnectError>() {
            return map_connect_error(connect_error);
        }
        #[cfg(feature = "cloud-stores")]
        if inner.is::<UnreadableCredentials>() || inner.is::<UnusableCredentials>() {
            let hint = location.provider.credentials_hint();
            return StoreError::new(StoreErrorKind::Credentials, inner.to_string(), hint);
        }
        #[cfg(feature = "cloud-stores")]
        if let Some(transport_error) = inner.downcast_ref::<TransportError>() {
            return map_transport_error(*transport_error, location);
        }
        if let Some(error) = inner.downcast_ref::<io::Error>()
            && location.provider == Provider::Directory
            && error.kind() != io::ErrorKind::NotFound
        {
            return map_io_error(error, location);
        }
        next = inner.source();
    }
    match error {
        object_store::Error::NotFound { .. } => StoreError::not_found(name),
        object_store::Error::InvalidPath { source } => StoreError::new(
            StoreErrorKind::Other,
            format!("invalid object name {name}: {source}"),
            "compare the prefix in ottla.remote.store with what the store expects",
        ),
        _ => StoreError::new(
            StoreErrorKind::BadResponse,
            format!("invalid response from the store for {name}: {}", root_cause(error)),
            "the broker will retry; check that the endpoint is an object store of the \
             configured type",
        ),
    }
}

/// Whether the store refused an upload for its lack of a checksum header.
pub(crate) fn asks_for_checksum(error: &object_store::Error) -> bool {
    let first: &(dyn Error + 'static) = error;
    std::iter::successors(Some(first), |&inner| inner.source())
        .filter_map(|inner| inner.downcast_ref::<ErrorResponse>())
        .any(ErrorResponse::asks_for_checksum)
}

/// Converts an I/O error of a directory store.
pub(crate) fn map_io_error(error: &io::Error, location: &Location) -> StoreError {
    let dir = &location.bucket;
    let cause = format!("I/O error in the directory {dir}: {error}");
    match error.kind() {
        io::ErrorKind::NotFound => StoreError::new(
            StoreErrorKind::NoSuchBucket,
            format!("there is no directory {dir}"),
            "create it, or mount its disk; the broker never creates it, so that nothing is \
             written under an empty mount point",
        ),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => StoreError::new(
            StoreErrorKind::AccessDenied,
            cause,
            location.provider.permissions_hint(),
        ),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            StoreError::new(StoreErrorKind::Full, cause, "free space on its disk")
        }
        _ => StoreError::new(
            StoreErrorKind::Unavailable,
            cause,
            "check its disk; the broker will retry",
        ),
    }
}

fn map_connect_error(connect_error: &ConnectError) -> StoreError {
    let ConnectError { address, error, .. } = connect_error;
    if let Some(tls_error) = SecurityProblem::from_io_error(error) {
        let cause = format!("the object store at {address} is not trusted: {}", tls_error.cause);
        let hint = "set SSL_CERT_FILE to the CA certificate in the broker's environment, or correct \
             the endpoint in ottla.remote.store";
        return StoreError::new(StoreErrorKind::InvalidConfig, cause, hint);
    }
    let cause = format!("the object store at {address} cannot be reached: {error}");
    let hint = "check the network and the endpoint in ottla.remote.store; the broker will retry";
    StoreError::new(StoreErrorKind::Unavailable, cause, hint)
}

#[cfg(feature = "cloud-stores")]
fn map_transport_error(transport_error: TransportError, location: &Location) -> StoreError {
    let hint = match transport_error {
        TransportError::NoCredentials => {
            return StoreError::new(
                StoreErrorKind::Credentials,
                transport_error.to_string(),
                location.provider.credentials_hint(),
            );
        }
        TransportError::Timeout => {
            let cause = "the object store does not respond in time";
            return StoreError::new(
                StoreErrorKind::Unavailable,
                cause,
                "check the network; the broker will retry",
            );
        }
        TransportError::TooLong => {
            "check that the endpoint is an object store of the configured type"
        }
        TransportError::NoHost => "correct the endpoint in ottla.remote.store",
        TransportError::NoTls => "install the package ca-certificates, or set SSL_CERT_FILE",
    };
    StoreError::new(StoreErrorKind::InvalidConfig, transport_error.to_string(), hint)
}

fn root_cause(error: &dyn Error) -> String {
    let mut inner = error;
    while let Some(next) = inner.source() {
        inner = next;
    }
    inner.to_string()
}
