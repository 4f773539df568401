//! Converts `object_store`, connection and file system errors to a `StoreError` with a hint.
//!
//! Error responses from a server are interpreted in `crate::error_response`.

use std::error::Error;
use std::io;

use ottla_authentication::SecurityProblem;

use crate::address::{Location, Provider};
use crate::error_response::ErrorResponse;
use crate::http::{ConnectError, TransportError};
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
            format!("no object can be called {name}: {source}"),
            "compare the prefix in ottla.remote.store with what the store expects",
        ),
        _ => StoreError::new(
            StoreErrorKind::BadResponse,
            format!("the store's answer about {name} is no use: {}", root_cause(error)),
            "it is tried again; make sure that it is a store of this kind",
        ),
    }
}

/// Converts an I/O error of a directory store.
pub(crate) fn map_io_error(error: &io::Error, location: &Location) -> StoreError {
    let dir = &location.bucket;
    let cause = format!("the folder {dir} refuses it: {error}");
    match error.kind() {
        io::ErrorKind::NotFound => StoreError::new(
            StoreErrorKind::NoSuchBucket,
            format!("there is no folder {dir}"),
            "make it, or mount the disk that has it; it is never made by itself, so that nothing is \
             written below an empty mount point",
        ),
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => StoreError::new(
            StoreErrorKind::AccessDenied,
            cause,
            location.provider.permissions_hint(),
        ),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            StoreError::new(StoreErrorKind::Full, cause, "make room on its disk")
        }
        _ => StoreError::new(
            StoreErrorKind::Unavailable,
            cause,
            "look after its disk; it is tried again",
        ),
    }
}

fn map_connect_error(connect_error: &ConnectError) -> StoreError {
    let ConnectError { address, error } = connect_error;
    if let Some(tls_error) = SecurityProblem::from_io_error(error) {
        let cause = format!("the object store at {address} is not believed: {}", tls_error.cause);
        let hint = "name the authority's certificate in SSL_CERT_FILE in the broker's environment, or \
                    correct the endpoint in ottla.remote.store";
        return StoreError::new(StoreErrorKind::InvalidConfig, cause, hint);
    }
    let cause = format!("the object store at {address} cannot be reached: {error}");
    let hint = "check the network and the endpoint in ottla.remote.store; it is tried again";
    StoreError::new(StoreErrorKind::Unavailable, cause, hint)
}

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
            let cause = "the object store does not answer in time";
            return StoreError::new(
                StoreErrorKind::Unavailable,
                cause,
                "look after the network; it is tried again",
            );
        }
        TransportError::TooLong => "make sure that it is a store of this kind",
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
