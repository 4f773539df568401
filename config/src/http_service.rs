//! Names the HTTP services that have a listener of their own, and the same keys for it.

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HttpService {
    /// For messages.
    pub name: &'static str,
    /// For `listener.name.` overrides and the audit log.
    pub listener_name: &'static str,
    key_prefix: &'static str,
    /// What every client can do if there are neither logins nor ACLs.
    pub(crate) exposure: &'static str,
}

pub const SCHEMA_REGISTRY: HttpService = HttpService {
    name: "schema registry",
    listener_name: "REGISTRY",
    key_prefix: "ottla.schema.registry",
    exposure: "change and delete every schema",
};

pub const ICEBERG_CATALOG: HttpService = HttpService {
    name: "Iceberg catalog",
    listener_name: "CATALOG",
    key_prefix: "ottla.iceberg.catalog",
    exposure: "see every table's columns and location",
};

pub const REST_API: HttpService = HttpService {
    name: "REST API",
    listener_name: "REST",
    key_prefix: "ottla.rest",
    exposure: "read and write every topic",
};

pub const ALL: [HttpService; 3] = [SCHEMA_REGISTRY, ICEBERG_CATALOG, REST_API];

impl HttpService {
    /// The full name of one of the service's keys.
    #[must_use]
    pub fn key(&self, suffix: &str) -> String {
        format!("{}.{suffix}", self.key_prefix)
    }
}
