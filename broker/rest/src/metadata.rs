//! The routes that describe the cluster, its topics and their offsets, in the JSON of Confluent's proxy.

use std::collections::BTreeMap;

use kafka_protocol::messages::DescribeConfigsRequest;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use ottla_client::text;
use serde_json::{Value, json};

use crate::error::RestError;
use crate::kafka::{self, IfMissing, Kafka, OffsetKind};
use crate::media_type;
use crate::route::MetadataRoute;

const TOPIC_RESOURCE: i8 = 2;

/// Returns the media type and the body.
pub(crate) async fn describe(
    kafka: Kafka<'_>,
    route: &MetadataRoute,
) -> Result<(&'static str, String), RestError> {
    let topic = |name| kafka.topic(name, IfMissing::Fail);
    let body = match route {
        MetadataRoute::Clusters | MetadataRoute::Cluster => {
            let id =
                kafka.metadata(Some(&[]), IfMissing::Fail).await?.cluster_id.unwrap_or_default();
            let own = json!({ "self": format!("/v3/clusters/{id}"), "resource_name": format!("crn:///kafka={id}") });
            let mut body =
                json!({ "kind": "KafkaCluster", "metadata": own, "cluster_id": id.as_str() });
            if *route == MetadataRoute::Clusters {
                let list = json!({ "self": "/v3/clusters", "next": null });
                body = json!({ "kind": "KafkaClusterList", "metadata": list, "data": [body] });
            }
            return Ok((media_type::V3, format!("{body}\n")));
        }
        MetadataRoute::Brokers => {
            let brokers = kafka.metadata(Some(&[]), IfMissing::Fail).await?.brokers;
            json!({ "brokers": Vec::from_iter(brokers.iter().map(|broker| broker.node_id.0)) })
        }
        MetadataRoute::Topics => {
            let topics = kafka.metadata(None, IfMissing::Fail).await?.topics;
            let listed = topics.iter().filter(|topic| !topic.is_internal);
            let mut names =
                Vec::from_iter(listed.filter_map(|topic| Some(topic.name.as_ref()?.as_str())));
            names.sort_unstable();
            json!(names)
        }
        MetadataRoute::Topic(name) => {
            let partitions: Value = topic(name).await?.partitions.iter().map(partition).collect();
            json!({ "name": name, "configs": configs(kafka, name).await?, "partitions": partitions })
        }
        MetadataRoute::Partitions(name) => {
            topic(name).await?.partitions.iter().map(partition).collect()
        }
        MetadataRoute::Partition(name, index) => {
            partition(kafka::partition(&topic(name).await?, *index)?)
        }
        MetadataRoute::Offsets(name, index) => offsets(kafka, name, *index).await?,
    };
    Ok((media_type::V2, format!("{body}\n")))
}

fn partition(partition: &MetadataResponsePartition) -> Value {
    let replicas = partition.replica_nodes.iter().map(|node| {
        let in_sync = partition.isr_nodes.contains(node);
        json!({ "broker": node.0, "leader": *node == partition.leader_id, "in_sync": in_sync })
    });
    let replicas = Value::from_iter(replicas);
    json!({ "partition": partition.partition_index, "leader": partition.leader_id.0, "replicas": replicas })
}

/// `null` if the user may not describe them.
async fn configs(kafka: Kafka<'_>, topic: &str) -> Result<Value, RestError> {
    let resource = DescribeConfigsResource::default()
        .with_resource_type(TOPIC_RESOURCE)
        .with_resource_name(text(topic))
        .with_configuration_keys(None);
    let response =
        kafka.call(None, DescribeConfigsRequest::default().with_resources(vec![resource])).await?;
    let configs = response.results.iter().find(|result| result.error_code == 0).map(|result| {
        BTreeMap::from_iter(
            result.configs.iter().map(|config| (config.name.as_str(), config.value.as_deref())),
        )
    });
    Ok(json!(configs))
}

/// The end is the last stable offset, up to which a fetch reads.
async fn offsets(kafka: Kafka<'_>, name: &str, index: i32) -> Result<Value, RestError> {
    let attempt = || async {
        let leader = kafka::leader(&kafka.topic(name, IfMissing::Fail).await?, index)?;
        let beginning = kafka.offset(leader, (name, index), OffsetKind::Earliest).await?;
        let end = kafka.offset(leader, (name, index), OffsetKind::LastStable).await?;
        Ok::<_, RestError>(json!({ "beginning_offset": beginning, "end_offset": end }))
    };
    let mut backoff = Kafka::backoff();
    loop {
        match attempt().await {
            Err(error) if error.is_retriable() && kafka.pause(&mut backoff).await => {}
            result => return result,
        }
    }
}
