//! Lists a cluster's clients: asks every broker for its connections, and combines the responses.
//!
//! This module owns the messages of `CLIENT_LIST`. The brokers count, and hide what the viewer may not see.
//! Invariant: a broker that contributes nothing is named in [`ClientList::unanswered`].

mod application;
mod trouble;

use std::collections::BTreeSet;
use std::fmt::Display;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::messages::DescribeClusterRequest;
use ottla_protocol::error_code::ErrorCode;
use ottla_protocol::extensions::CLIENT_LIST;
use serde::{Deserialize, Serialize};

pub use self::application::{
    Acks, Application, Applications, LastError, Reads, Trouble, Writes, application_name,
};
pub use self::trouble::is_tiny;
use crate::error::{ClientError, span};
use crate::transport::{Route, Transport};

/// A broker responds from memory, so one that takes longer must not hold up the others' clients.
const BROKER_TIMEOUT: Duration = Duration::from_secs(5);

/// The request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Query {
    /// Only clients that write or read this topic. Their other topics are left out.
    pub topic: Option<String>,
    /// With or without `User:`.
    pub user: Option<String>,
    pub group: Option<String>,
    /// One row for each open connection, instead of each application.
    pub per_connection: bool,
}

impl Query {
    /// The grouping of rows before they are filtered. A topic or a group selects among an application's
    /// instances, so it keeps them apart.
    #[must_use]
    pub const fn grouping(&self) -> Applications {
        Applications::new(self.topic.is_some() || self.group.is_some())
    }

    #[must_use]
    pub fn matches_user(&self, user: Option<&str>) -> bool {
        let is_wanted = |wanted: &str| user == Some(wanted.strip_prefix("User:").unwrap_or(wanted));
        self.user.as_deref().is_none_or(is_wanted)
    }
}

/// One broker's response. It includes clients without the query's topic or group: a consumer joins its group
/// on one broker, and reads from others.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerClients {
    pub rows: Vec<Application>,
    /// The number of rows beyond the size limit of a response.
    pub omitted: usize,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub struct Unanswered {
    pub broker: i32,
    pub cause: String,
}

#[derive(Debug, Default)]
pub struct ClientList {
    /// Those with trouble first, then by user and name.
    pub rows: Vec<Application>,
    pub unanswered: Vec<Unanswered>,
    /// The sum of [`BrokerClients::omitted`].
    pub omitted: usize,
}

/// The clients of all brokers. It fails if no broker responds, or the viewer may not describe the cluster.
pub async fn list<T: Transport<Error: Display>>(
    client: &T,
    query: &Query,
) -> Result<ClientList, T::Error> {
    let all = |version| DescribeClusterRequest::default().with_include_fenced_brokers(version >= 2);
    let cluster = client.send(Route::Any, all).await?;
    ClientError::check("the cluster", cluster.error_code, cluster.error_message.as_deref())?;
    let body = Bytes::from(serde_json::to_vec(query).unwrap_or_default());
    let asked =
        cluster.brokers.iter().map(|one| ask(client, one.broker_id.0, one.is_fenced, &body));
    let responses = join_all(asked).await.into_iter().collect::<Result<_, _>>()?;
    Ok(combine(responses, query))
}

type Response = Result<BrokerClients, Unanswered>;

async fn ask<T: Transport<Error: Display>>(
    client: &T,
    broker: i32,
    is_fenced: bool,
    body: &Bytes,
) -> Result<Response, ClientError> {
    let unanswered = |cause: &str| Ok(Err(Unanswered { broker, cause: cause.to_owned() }));
    if is_fenced {
        return unanswered("it is down, or cut off from the controller");
    }
    let tag = CLIENT_LIST.tag();
    let build = |_| DescribeClusterRequest::default().with_unknown_tagged_field(tag, body.clone());
    let sent = tokio::time::timeout(BROKER_TIMEOUT, client.send(Route::Broker(broker), build));
    let response = match sent.await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) => return unanswered(&error.to_string()),
        Err(_) => return unanswered(&format!("no response within {}", span(BROKER_TIMEOUT))),
    };
    match (ErrorCode::from_code(response.error_code), response.unknown_tagged_fields.get(&tag)) {
        (code @ ErrorCode::ClusterAuthorizationFailed, _) => {
            Err(ClientError::rejected("the cluster's clients", code))
        }
        (ErrorCode::None, Some(field)) => match serde_json::from_slice(field) {
            Ok(clients) => Ok(Ok(clients)),
            Err(error) => unanswered(&format!("its response cannot be decoded: {error}")),
        },
        (ErrorCode::None, None) => unanswered("only Ottla after 0.3.0 lists its clients"),
        (code, _) => unanswered(code.message()),
    }
}

fn combine(responses: Vec<Response>, query: &Query) -> ClientList {
    let (mut list, mut applications) = (ClientList::default(), query.grouping());
    for response in responses {
        match response {
            Ok(BrokerClients { rows, omitted }) => {
                list.omitted += omitted;
                if query.per_connection {
                    list.rows.extend(rows);
                } else {
                    rows.into_iter().for_each(|row| applications.add(row));
                }
            }
            Err(unanswered) => list.unanswered.push(unanswered),
        }
    }
    list.rows.extend(applications.into_rows());
    if let Some(group) = &query.group {
        let members = list.rows.iter().filter(|row| row.groups.contains(group));
        let members: BTreeSet<_> = members.map(Application::instance).collect();
        list.rows.retain(|row| members.contains(&row.instance()));
    }
    if let Some(topic) = &query.topic {
        list.rows.retain(|row| row.writes.contains_key(topic) || row.reads.contains_key(topic));
    }
    if !query.per_connection {
        let mut applications = Applications::default();
        list.rows.drain(..).for_each(|row| applications.add(row));
        list.rows.extend(applications.into_rows());
    }
    for row in &mut list.rows {
        row.trouble = trouble::find(row);
    }
    // Tools that have come and gone without trouble are of no interest.
    list.rows.retain(|row| {
        row.connections > 0
            || !(row.trouble.is_empty() && row.writes.is_empty() && row.reads.is_empty())
    });
    list.rows.sort_by(|a, b| {
        (a.trouble.is_empty(), &a.user, &a.name).cmp(&(b.trouble.is_empty(), &b.user, &b.name))
    });
    list.unanswered.sort_by_key(|one| one.broker);
    list
}

#[cfg(test)]
mod tests {
    use futures_util::future::BoxFuture;
    use kafka_protocol::messages::DescribeClusterResponse;
    use kafka_protocol::messages::describe_cluster_response::DescribeClusterBroker;
    use kafka_protocol::protocol::{Decodable as _, Encodable as _};

    use super::*;
    use crate::Throttled;

    fn connection(broker: i32, client_id: &str) -> Application {
        Application {
            user: Some("ann".to_owned()),
            name: application_name(client_id),
            client_ids: [client_id.to_owned()].into(),
            brokers: [broker].into(),
            connections: 1,
            ..Application::default()
        }
    }

    #[test]
    fn a_member_is_found_on_the_brokers_that_it_only_reads_from() {
        let responses = || {
            let member =
                Application { groups: ["billing".to_owned()].into(), ..connection(1, "app-1") };
            let reads = [("orders".to_owned(), Reads::default())].into();
            let reader = Application { reads, ..connection(2, "app-1") };
            let rows = [vec![member, connection(1, "other")], vec![reader]];
            Vec::from(rows.map(|rows| Ok(BrokerClients { rows, omitted: 0 })))
        };
        let brokers = |query: &Query| -> Vec<Vec<i32>> {
            let rows = combine(responses(), query).rows;
            rows.into_iter().map(|row| Vec::from_iter(row.brokers)).collect()
        };
        let group = Query { group: Some("billing".to_owned()), ..Query::default() };
        assert_eq!(brokers(&group), [[1, 2]]);
        assert_eq!(brokers(&Query { per_connection: true, ..group.clone() }), [[1], [2]]);
        assert_eq!(brokers(&Query { topic: Some("orders".to_owned()), ..group.clone() }), [[1, 2]]);
        assert!(brokers(&Query { topic: Some("other".to_owned()), ..group }).is_empty());
    }

    #[test]
    fn a_filter_omits_the_hosts_that_only_share_a_client_id() {
        let responses = |port: &str| {
            let hosts = [("10.0.0.1", "payments"), ("10.0.0.2", "clicks")];
            let rows = hosts.into_iter().flat_map(|(host, name)| {
                let addresses = [format!("{host}{port}")].into();
                let row = Application { addresses, ..connection(1, "rdkafka") };
                let member = Application { groups: [name.to_owned()].into(), ..row.clone() };
                [member, Application { reads: [(name.to_owned(), Reads::default())].into(), ..row }]
            });
            vec![Ok(BrokerClients { rows: rows.collect(), omitted: 0 })]
        };
        let topic = Query { topic: Some("payments".to_owned()), ..Query::default() };
        let group = Query { group: Some("payments".to_owned()), ..Query::default() };
        for query in [&topic, &group] {
            let [row] = &combine(responses(""), query).rows[..] else { panic!("{query:?}") };
            assert_eq!(Vec::from_iter(&row.addresses), ["10.0.0.1"]);
            assert_eq!(Vec::from_iter(&row.groups), ["payments"]);
        }
        let connections = combine(responses(":1"), &Query { per_connection: true, ..group });
        assert_eq!(connections.rows.len(), 2);
        assert_eq!(combine(responses(""), &Query::default()).rows.len(), 1);
    }

    /// Broker 1 has a client, 2 ignores the field, 3 hangs, 4 is unreachable, and 5 is fenced.
    struct MockCluster;

    impl Transport for MockCluster {
        type Error = ClientError;

        fn timeout_ms(&self) -> i32 {
            0
        }

        fn send<'a, R: Throttled<Response: Send> + Send + Sync + 'static>(
            &'a self,
            route: Route<R::Response>,
            _build: impl Fn(i16) -> R + Send + Sync + 'a,
        ) -> BoxFuture<'a, Result<R::Response, ClientError>> {
            let broker = |id: i32| {
                DescribeClusterBroker::default().with_broker_id(id.into()).with_is_fenced(id == 5)
            };
            let mut response =
                DescribeClusterResponse::default().with_brokers((1..=5).map(broker).collect());
            match route {
                Route::Broker(1) => {
                    let clients = BrokerClients { rows: vec![connection(1, "app")], omitted: 0 };
                    let field = serde_json::to_vec(&clients).unwrap().into();
                    response.unknown_tagged_fields.insert(CLIENT_LIST.tag(), field);
                }
                Route::Broker(3) => return Box::pin(std::future::pending()),
                Route::Broker(4) => return Box::pin(async { Err(ClientError::NoSuchBroker(4)) }),
                _ => {}
            }
            let mut bytes = bytes::BytesMut::new();
            response.encode(&mut bytes, 2).unwrap();
            Box::pin(async move { Ok(R::Response::decode(&mut bytes.freeze(), 2).unwrap()) })
        }
    }

    #[tokio::test(start_paused = true)]
    async fn every_broker_without_a_list_is_named() {
        let list = list(&MockCluster, &Query::default()).await.unwrap();
        assert_eq!(list.rows, [connection(1, "app")]);
        let expected = [(2, "after 0.3.0"), (3, "within 5"), (4, "metadata"), (5, "is down")];
        assert_eq!(list.unanswered.len(), expected.len());
        for (found, (broker, cause)) in list.unanswered.iter().zip(expected) {
            assert!(found.broker == broker && found.cause.contains(cause), "{found:?}");
        }
    }
}
