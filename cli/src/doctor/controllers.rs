//! Checks for controller listeners without authentication, through which any client could join as a broker.
//!
//! The check runs only in clusters that authenticate or authorize clients. It never acts as a broker or sends
//! the client's password.
//! Invariant: a controller that is unreachable from this machine is not reported.

use std::time::Duration;

use kafka_protocol::messages::{DescribeAclsRequest, DescribeClusterRequest};
use ottla_authentication::ClientSecurity;
use ottla_client::connection::Connection;
use ottla_client::error::ClientError;
use ottla_client::{Client, ClientOptions, quorum};
use ottla_protocol::error_code::ErrorCode;

use super::{Outcome, Step, StepTimer};

/// Short, because controllers are often behind a firewall, as they should be.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// Probes the controllers if the cluster uses SASL or an authorizer.
pub(super) async fn check(client: &Client, security: Option<&ClientSecurity>) -> Vec<Step> {
    let has_login = security.is_some_and(|security| security.login.is_some());
    if !has_login && !has_authorizer(client).await {
        return Vec::new();
    }
    let timer = StepTimer::start("controller", "");
    let controllers = match quorum::controllers(client).await {
        Ok(controllers) => controllers,
        Err(ClientError::Unsupported { .. }) => Vec::new(),
        Err(error) => return vec![timer.not_checked(error)],
    };
    let probes = controllers.iter().map(|(node, address)| probe(*node, address));
    let probes = futures_util::future::join_all(probes).await;
    let mut steps: Vec<Step> = probes.into_iter().flatten().collect();
    // Show the fix only once.
    if let Some(open) = steps.iter_mut().find(|step| step.result == Outcome::Warning) {
        open.fix = Some(
            "once every broker runs this release, set ottla.cluster.secret.required=true on each \
             and restart them one by one; dedicated controllers need a secret: `ottla cluster \
             secret FILE`"
                .to_owned(),
        );
    }
    steps
}

async fn probe(node: i32, address: &str) -> Option<Step> {
    let timer = StepTimer::start("controller", format!("{node} {address}"));
    let mut options = ClientOptions::to([address]);
    (options.connect_timeout, options.request_timeout) = (PROBE_TIMEOUT, PROBE_TIMEOUT);
    match serves_anonymous(address, &options).await {
        Ok(true) => {
            let detail = "no authentication: any client that reaches it can join as a broker, with full \
                 access";
            Some(timer.finish(Outcome::Warning, detail))
        }
        Ok(false) | Err(ClientError::Closed { .. }) => {
            // A TLS listener closes this connection before it asks for credentials. It does so with an
            // optional secret too, although it accepts brokers without the secret.
            let detail = "refused a plaintext client (its log may warn of this probe); broker \
                 authentication was not tested";
            Some(timer.finish(Outcome::Ok, detail))
        }
        Err(_) => None,
    }
}

/// A listener with authentication responds to ApiVersions too, so only the next request tells.
async fn serves_anonymous(address: &str, options: &ClientOptions) -> Result<bool, ClientError> {
    let connection = Connection::open(address, options).await?;
    let response = connection.call(0, &DescribeClusterRequest::default(), PROBE_TIMEOUT).await?;
    Ok(ErrorCode::from_code(response.error_code) != ErrorCode::SaslAuthenticationFailed)
}

async fn has_authorizer(client: &Client) -> bool {
    // The filter matches no ACL; only the error code matters.
    let request = DescribeAclsRequest::default()
        .with_resource_type_filter(2)
        .with_resource_name_filter(Some("ottla doctor".into()))
        .with_pattern_type_filter(3)
        .with_operation(1)
        .with_permission_type(1);
    let result = client.send_any(|_| request.clone()).await;
    result.is_ok_and(|response| {
        ErrorCode::from_code(response.error_code) != ErrorCode::SecurityDisabled
    })
}
