//! The authenticated sender of a request, in the form in which brokers pass it to each other.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ottla_security::Principal;
use serde::{Deserialize, Serialize};

/// The authenticated sender of a request.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Caller {
    #[serde(with = "PrincipalFields")]
    pub principal: Principal,
    pub address: IpAddr,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Principal")]
struct PrincipalFields {
    kind: String,
    name: String,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    groups: BTreeSet<String>,
}
