//! Checks that a new connection leads to the client's cluster.
//!
//! An advertised address can lead elsewhere, as behind a forwarded port, or once an IP address is reused.
//! The check uses Metadata, which every broker serves without a permission. ApiVersions has one too
//! (KIP-1242), but only in new releases, and not for a bootstrap address.
//! Invariant: once the client knows its cluster's id, a broker with another id gets no other request.

use kafka_protocol::messages::MetadataRequest;

use crate::connection::Connection;
use crate::error::{ClientError, ConnectFailure};
use crate::{Client, ClientOptions, metadata};

const FIX: &str = "correct the bootstrap servers, or the cluster's advertised.listeners; `ottla doctor` \
                   tests each address";

impl Client {
    /// Another cluster counts as an unreachable address, because a stale DNS entry corrects itself.
    pub(crate) async fn open_checked(
        &self,
        address: &str,
        options: &ClientOptions,
    ) -> Result<Connection, ClientError> {
        let connection = Connection::open(address, options).await?;
        let Some(expected) = self.cluster_id() else { return Ok(connection) };
        let version = connection.version_of::<MetadataRequest>()?;
        let request = metadata::request(Some(&[]), version);
        let found = connection.call(version, &request, options.connect_timeout).await?.cluster_id;
        let found = found.as_deref().filter(|id| !id.is_empty());
        if found == Some(expected.as_str()) {
            return Ok(connection);
        }
        Err(ClientError::Unreachable(vec![ConnectFailure {
            address: address.to_owned(),
            cause: format!("leads to cluster {}, not to {expected}", found.unwrap_or("without id")),
            hint: Some(FIX.to_owned()),
            is_login_rejected: false,
            broker: None,
        }]))
    }
}
