//! Takes a sample of the cluster: its topics, groups and brokers at one moment.
//!
//! Sends the requests that build a [`Sample`], and restricts a sample to the resources that a viewer may see.
//! `sampler` decides when to take one.

mod carry_over;
mod share_offsets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::messages::DescribeLogDirsRequest;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use ottla_client::admin;
use ottla_client::groups::{self, PendingOffsets};
use ottla_client::metadata::{self, ClusterView};
use ottla_client::offsets::{self, EARLIEST, Isolation, LATEST};
use ottla_client::share_groups::ShareOffset;
use ottla_protocol::extensions::MEMORY_USAGE;
use ottla_protocol::messages::ReservedSpace;
use ottla_security::acl::{CLUSTER_NAME, ResourceKind};

use crate::client::KafkaClient;
use crate::error::{self, ConsoleError};
use crate::response_cache::ResponseCache;

/// The number of groups in one OffsetFetch request. A decoded response is far larger than its sample.
pub(crate) const GROUPS_PER_REQUEST: usize = 100;

/// The leader of a partition of this topic coordinates that partition's groups.
pub(crate) const OFFSETS_TOPIC: &str = "__consumer_offsets";

/// A topic name and a partition index.
pub(crate) type TopicPartition = (Arc<str>, i32);

#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// Milliseconds since 1970.
    pub(crate) time: i64,
    pub(crate) controller: i32,
    pub(crate) brokers: Vec<Broker>,
    pub(crate) topics: BTreeMap<Arc<str>, Topic>,
    pub(crate) groups: BTreeMap<Arc<str>, Group>,
    /// Whether log directory sizes are available to the viewer.
    pub(crate) has_sizes: bool,
    /// Brokers that failed to list their groups.
    unlisted_brokers: Vec<i32>,
    /// Cached responses built from this sample.
    pub(crate) responses: ResponseCache,
}

#[derive(Clone, Debug)]
pub(crate) struct Broker {
    pub(crate) id: i32,
    pub(crate) host: String,
    pub(crate) port: i32,
    pub(crate) rack: Option<String>,
    pub(crate) disks: Vec<Disk>,
    /// [`MEMORY_USAGE`], if the broker reported it.
    pub(crate) memory: Option<serde_json::Value>,
}

#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) path: String,
    pub(crate) total: i64,
    pub(crate) usable: i64,
    pub(crate) reserved: i64,
    /// Bytes used by partition logs.
    pub(crate) used: i64,
    pub(crate) error: Option<&'static str>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Topic {
    pub(crate) is_internal: bool,
    /// As in the client's `TopicView`.
    pub(crate) key_partitions: Option<u32>,
    /// Sorted by index.
    pub(crate) partitions: Vec<Partition>,
    /// Measured since the previous sample; `None` in the first one, or if no end offset is known in both.
    pub(crate) records_per_second: Option<f64>,
    /// The number of groups that consume this topic.
    pub(crate) readers: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Partition {
    pub(crate) index: i32,
    /// -1 if there is no leader.
    pub(crate) leader: i32,
    pub(crate) replicas: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
    pub(crate) start: Option<i64>,
    pub(crate) end: Option<i64>,
    /// The size of the leader's log; `None` if the leader did not report it.
    pub(crate) bytes: Option<i64>,
}

#[derive(Clone, Debug)]
pub(crate) struct Group {
    /// `classic`, `consumer`, `share`, `streams`.
    pub(crate) kind: String,
    pub(crate) state: String,
    /// `consumer`, `connect` and others.
    pub(crate) protocol: String,
    pub(crate) coordinator: i32,
    /// The committed offsets, or a share group's start offsets.
    pub(crate) commits: Vec<(TopicPartition, i64)>,
    /// The topics that the members subscribe to or are assigned. Empty for a share group.
    pub(crate) subscribed: BTreeSet<Arc<str>>,
    /// For a share group: further state of the partitions in `commits`.
    pub(crate) shares: BTreeMap<TopicPartition, ShareOffset>,
    /// `None` if the group has no offsets to compute a lag from.
    pub(crate) lag: Option<i64>,
    /// The coordinator did not report the group's offsets: `commits` is from an earlier sample, or empty.
    pub(crate) is_stale: bool,
}

impl Group {
    pub(crate) fn is_share(&self) -> bool {
        self.kind == "share"
    }

    /// The topics that the group subscribes to or has offsets for.
    pub(crate) fn topics(&self) -> BTreeSet<&Arc<str>> {
        self.commits.iter().map(|((topic, _), _)| topic).chain(&self.subscribed).collect()
    }
}

impl Topic {
    pub(crate) fn records(&self) -> i64 {
        let ranges =
            self.partitions.iter().filter_map(|partition| partition.start.zip(partition.end));
        ranges.map(|(start, end)| (end - start).max(0)).sum()
    }

    /// `None` if the size of a partition is unknown.
    pub(crate) fn bytes(&self) -> Option<i64> {
        self.partitions.iter().map(|partition| partition.bytes).sum()
    }

    /// The number of records appended since `before`, in partitions whose end offset is known in both
    /// samples.
    fn records_since(&self, before: &Self) -> Option<i64> {
        let grown = |partition: &Partition| {
            let old = before.partition(partition.index).map_or(Some(0), |old| old.end);
            Some((partition.end? - old?).max(0))
        };
        self.partitions.iter().filter_map(grown).reduce(|sum, records| sum + records)
    }

    pub(crate) fn partition(&self, index: i32) -> Option<&Partition> {
        let at = self.partitions.binary_search_by_key(&index, |partition| partition.index).ok()?;
        self.partitions.get(at)
    }

    fn partition_mut(&mut self, index: i32) -> Option<&mut Partition> {
        let at = self.partitions.binary_search_by_key(&index, |partition| partition.index).ok()?;
        self.partitions.get_mut(at)
    }

    /// The number of partitions that [`Self::records`] omits, because their offsets are unknown.
    pub(crate) fn unavailable_count(&self) -> usize {
        self.partitions
            .iter()
            .filter(|partition| partition.start.is_none() || partition.end.is_none())
            .count()
    }

    /// An isolated broker guesses a partition's leader, and then reports an empty ISR.
    pub(crate) fn offline_count(&self) -> usize {
        self.partitions
            .iter()
            .filter(|partition| partition.leader < 0 || partition.in_sync.is_empty())
            .count()
    }

    /// The number of partitions that are leaderless or under-replicated.
    pub(crate) fn unhealthy_count(&self) -> usize {
        let is_unhealthy = |partition: &&Partition| {
            partition.leader < 0 || partition.in_sync.len() < partition.replicas.len()
        };
        self.partitions.iter().filter(is_unhealthy).count()
    }
}

impl Sample {
    /// The number of partitions, groups and offsets, which determines the sample's memory.
    pub(crate) fn entries(&self) -> usize {
        let partitions = self.topics.values().map(|topic| topic.partitions.len());
        partitions.chain(self.groups.values().map(|group| 1 + group.commits.len())).sum()
    }

    pub(crate) fn end(&self, (topic, partition): &TopicPartition) -> Option<i64> {
        self.topics.get(topic)?.partition(*partition)?.end
    }

    /// -1 if there is no leader.
    pub(crate) fn leader(&self, (topic, partition): &TopicPartition) -> i32 {
        let topic = self.topics.get(topic);
        topic.and_then(|topic| topic.partition(*partition)).map_or(-1, |state| state.leader)
    }

    /// A group's lag in a partition where its offset is `time`. A share group may have finished records
    /// beyond its start offset, so the coordinator's figure counts.
    pub(crate) fn lag(&self, group: &Group, key: &TopicPartition, at: i64) -> Option<i64> {
        let reported = group.shares.get(key).and_then(|share| share.lag);
        Some(reported.unwrap_or((self.end(key)? - at).max(0)))
    }

    /// Every partition of the topics that the group consumes.
    fn consumed<'a>(
        &'a self,
        group: &'a Group,
    ) -> impl Iterator<Item = (&'a Arc<str>, &'a Partition)> {
        let topics = group.topics().into_iter().filter_map(|name| self.topics.get_key_value(name));
        topics.flat_map(|(name, topic)| topic.partitions.iter().map(move |state| (name, state)))
    }

    /// The consumed partitions that have records but no committed offset. Their lag is unknown: the consumer
    /// may have started at the end, or be stuck on the first record.
    pub(crate) fn uncommitted(&self, group: &Group) -> Vec<TopicPartition> {
        if group.is_share() {
            return Vec::new();
        }
        let committed: BTreeSet<&TopicPartition> =
            group.commits.iter().map(|(key, _)| key).collect();
        self.consumed(group)
            .filter(|(_, state)| state.start.zip(state.end).is_some_and(|(start, end)| start < end))
            .map(|(name, state)| (Arc::clone(name), state.index))
            .filter(|key| !committed.contains(key))
            .collect()
    }

    /// Returns the topic, or a not-found error.
    pub(crate) fn topic(&self, name: &str) -> Result<(&Arc<str>, &Topic), ConsoleError> {
        let missing =
            || ConsoleError::not_found(format!("there is no topic {name} that you may see"));
        self.topics.get_key_value(name).ok_or_else(missing)
    }

    pub(crate) fn group(&self, name: &str) -> Result<&Group, ConsoleError> {
        let missing =
            || ConsoleError::not_found(format!("there is no group {name} that you may see"));
        self.groups.get(name).ok_or_else(missing)
    }
}

impl Sample {
    /// Returns a copy without the resources that a viewer may not describe, as Kafka's own responses would
    /// omit them.
    pub(crate) fn restricted_to(&self, may_describe: impl Fn(ResourceKind, &str) -> bool) -> Self {
        let sees_cluster = may_describe(ResourceKind::Cluster, CLUSTER_NAME);
        let topics = self.topics.iter().filter(|(name, _)| may_describe(ResourceKind::Topic, name));
        let topics: BTreeMap<_, _> =
            topics.map(|(name, topic)| (Arc::clone(name), topic.clone())).collect();
        let groups = self.groups.iter().filter_map(|(name, original)| {
            let is_visible = may_describe(ResourceKind::Group, name);
            let mut group = Group { commits: Vec::new(), ..original.clone() };
            group.subscribed.retain(|topic| is_visible && topics.contains_key(topic));
            if is_visible {
                let seen =
                    original.commits.iter().filter(|((topic, _), _)| topics.contains_key(topic));
                group.commits = seen.cloned().collect();
            } else {
                group.lag = None;
            }
            (is_visible || sees_cluster).then(|| (Arc::clone(name), group))
        });
        let groups = groups.collect();
        let mut brokers = self.brokers.clone();
        if !sees_cluster {
            for broker in &mut brokers {
                (broker.disks, broker.memory) = (Vec::new(), None);
            }
        }
        let mut sample = Self {
            time: self.time,
            controller: self.controller,
            brokers,
            topics,
            groups,
            has_sizes: self.has_sizes && sees_cluster,
            unlisted_brokers: self.unlisted_brokers.clone(),
            responses: ResponseCache::default(),
        };
        sample.add_lag();
        sample
    }

    /// Computes each group's lag and the number of groups that read each topic.
    pub(crate) fn add_lag(&mut self) {
        for topic in self.topics.values_mut() {
            topic.readers = 0;
        }
        for group in self.groups.values() {
            for name in group.topics() {
                if let Some(topic) = self.topics.get_mut(name) {
                    topic.readers += 1;
                }
            }
        }
        let lags: Vec<(Arc<str>, i64)> = self
            .groups
            .iter()
            .filter(|(_, group)| group.lag.is_some())
            .map(|(name, group)| {
                let behind = |(key, at): &(TopicPartition, i64)| self.lag(group, key, *at);
                (Arc::clone(name), group.commits.iter().filter_map(behind).sum())
            })
            .collect();
        for (name, lag) in lags {
            if let Some(group) = self.groups.get_mut(&name) {
                group.lag = Some(lag);
            }
        }
    }
}

/// Takes a sample, still without subscriptions and lag. `user` must be allowed to describe everything.
pub(crate) async fn take(user: &KafkaClient) -> Result<Sample, ConsoleError> {
    let mut sample = from_metadata(admin::cluster_view(user, None).await?);
    let nodes: Vec<i32> = sample.brokers.iter().map(|broker| broker.id).collect();
    let leaders: BTreeSet<i32> = sample
        .topics
        .values()
        .flat_map(|topic| topic.partitions.iter().map(|state| state.leader))
        .filter(|leader| *leader >= 0)
        .collect();
    let requested = leaders.iter().flat_map(|leader| {
        [EARLIEST, LATEST].map(|timestamp| list_offsets(user, &sample, *leader, timestamp))
    });
    let sizes = nodes.iter().map(|node| {
        let request = DescribeLogDirsRequest::default()
            .with_topics(None)
            .with_unknown_tagged_field(MEMORY_USAGE.tag(), bytes::Bytes::new())
            .with_unknown_tagged_field(ReservedSpace::TAG, bytes::Bytes::new());
        async move { (*node, user.call(Some(*node), request).await) }
    });
    let groups = nodes.iter().map(|node| list_groups(user, &sample, *node));
    let (offsets, sizes, groups) =
        tokio::join!(join_all(requested), join_all(sizes), join_all(groups));
    for (timestamp, key, offset) in offsets.into_iter().flatten() {
        let topic = sample.topics.get_mut(key.0.as_str());
        let partition = topic.and_then(|topic| topic.partition_mut(key.1));
        match (partition, timestamp) {
            (Some(partition), EARLIEST) => partition.start = Some(offset),
            (Some(partition), _) => partition.end = Some(offset),
            (None, _) => {}
        }
    }
    for (node, response) in sizes {
        if let Ok(response) = response
            && response.error_code == 0
        {
            sample.has_sizes = true;
            sample.add_sizes(node, response.results);
            if let Some(broker) = sample.brokers.iter_mut().find(|broker| broker.id == node) {
                let field = response.unknown_tagged_fields.get(&MEMORY_USAGE.tag());
                broker.memory = field.and_then(|json| serde_json::from_slice(json).ok());
            }
        }
    }
    for (node, listed) in nodes.into_iter().zip(groups) {
        match listed {
            Some(groups) => sample.groups.extend(groups),
            None => sample.unlisted_brokers.push(node),
        }
    }
    Ok(sample)
}

fn from_metadata(view: ClusterView) -> Sample {
    let brokers = view.brokers.into_iter().map(|broker| Broker {
        id: broker.id,
        host: broker.host,
        port: broker.port,
        rack: broker.rack,
        disks: Vec::new(),
        memory: None,
    });
    let topics = view.topics.into_iter().map(|topic| {
        let partitions = topic.partitions.into_iter().map(|partition| {
            let metadata::PartitionView { index, leader, replicas, in_sync, .. } = partition;
            Partition { index, leader, replicas, in_sync, start: None, end: None, bytes: None }
        });
        let partitions = partitions.collect();
        (
            topic.name.into(),
            Topic {
                is_internal: topic.internal,
                key_partitions: topic.key_partitions,
                partitions,
                ..Topic::default()
            },
        )
    });
    Sample {
        controller: view.dedicated_controller.unwrap_or(view.controller),
        brokers: brokers.collect(),
        topics: topics.collect(),
        ..Sample::default()
    }
}

/// The start or end offsets of the partitions that a broker leads; empty if it does not respond.
async fn list_offsets(
    user: &KafkaClient,
    sample: &Sample,
    leader: i32,
    timestamp: i64,
) -> Vec<(i64, metadata::Partition, i64)> {
    let mut queries = BTreeMap::new();
    for (name, topic) in &sample.topics {
        let led = topic.partitions.iter().filter(|partition| partition.leader == leader);
        queries.extend(led.map(|partition| ((name.to_string(), partition.index), timestamp)));
    }
    let results = offsets::list_at(user, leader, queries, Isolation::ReadUncommitted).await;
    let results = results.unwrap_or_default().into_iter();
    results.filter_map(|(key, found)| Some((timestamp, key, found.ok()?.offset))).collect()
}

impl Sample {
    fn add_sizes(&mut self, node: i32, results: Vec<DescribeLogDirsResult>) {
        let mut disks = Vec::new();
        for dir in results {
            let mut used = 0;
            for topic in dir.topics {
                let mut known = self.topics.get_mut(&**topic.name);
                for replica in topic.partitions {
                    used += replica.partition_size;
                    let partition = known
                        .as_mut()
                        .and_then(|topic| topic.partition_mut(replica.partition_index));
                    if let Some(partition) =
                        partition.filter(|p| p.leader == node && !replica.is_future_key)
                    {
                        partition.bytes = Some(replica.partition_size);
                    }
                }
            }
            disks.push(Disk {
                path: dir.log_dir.to_string(),
                total: dir.total_bytes,
                usable: dir.usable_bytes,
                reserved: ReservedSpace::read(&dir.unknown_tagged_fields).0,
                used,
                error: error::check(dir.error_code, None).err().map(|problem| problem.code),
            });
        }
        if let Some(broker) = self.brokers.iter_mut().find(|broker| broker.id == node) {
            broker.disks = disks;
        }
    }
}

/// The groups that a broker coordinates, with their committed offsets; `None` if ListGroups fails.
async fn list_groups(
    user: &KafkaClient,
    sample: &Sample,
    node: i32,
) -> Option<BTreeMap<Arc<str>, Group>> {
    let all = groups::list_at(user, node).await.ok()?;
    let mut groups: BTreeMap<Arc<str>, Group> = BTreeMap::new();
    for group in &all {
        let listed = Group {
            is_stale: true,
            kind: group.kind.clone(),
            state: group.state.clone(),
            protocol: group.protocol_type.clone(),
            coordinator: node,
            commits: Vec::new(),
            subscribed: BTreeSet::new(),
            shares: BTreeMap::new(),
            lag: None,
        };
        groups.insert(Arc::from(&*group.id), listed);
    }
    let requested: Vec<&str> =
        all.iter().map(|group| &*group.id).filter(|id| !groups[*id].is_share()).collect();
    for chunk in requested.chunks(GROUPS_PER_REQUEST) {
        let results = groups::committed_at(user, chunk, node, PendingOffsets::Ignore).await;
        for (name, offsets) in results.unwrap_or_default() {
            let (Some(group), Ok(offsets)) = (groups.get_mut(&*name), offsets) else { continue };
            (group.lag, group.is_stale) = (Some(0), false);
            for ((topic, index), committed) in offsets {
                // Share the topic name's allocation, because there may be many groups.
                let known = sample.topics.get_key_value(&*topic).map(|(name, _)| name);
                let topic = known.map_or_else(|| topic.into(), Arc::clone);
                group.commits.push(((topic, index), committed.offset));
            }
        }
    }
    share_offsets::add(user, node, &mut groups).await;
    Some(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(time: i64, end: i64) -> Sample {
        let partition = Partition {
            index: 0,
            leader: 1,
            replicas: vec![1, 2],
            in_sync: vec![1],
            start: Some(10),
            end: Some(end),
            bytes: Some(7),
        };
        let topic = Topic { partitions: vec![partition], ..Topic::default() };
        let (name, key): (Arc<str>, Arc<str>) = (Arc::from("t"), Arc::from("t"));
        let group = |lag, offset| Group {
            kind: "classic".to_owned(),
            state: "Empty".to_owned(),
            protocol: String::new(),
            coordinator: 1,
            commits: vec![((Arc::clone(&key), 0), offset), ((Arc::from("gone"), 3), 5)],
            subscribed: BTreeSet::new(),
            shares: BTreeMap::new(),
            lag,
            is_stale: false,
        };
        let groups = [("behind", Some(0), 12), ("ahead", Some(0), 900), ("share", None, 0)];
        let groups = groups.map(|(name, lag, offset)| (Arc::from(name), group(lag, offset)));
        let (topics, groups) = (BTreeMap::from([(name, topic)]), BTreeMap::from(groups));
        Sample { time, topics, groups, ..Sample::default() }
    }

    #[test]
    fn rates_and_lag_come_from_offsets() {
        let (before, mut after) = (sample(1000, 20), sample(3000, 50));
        after.add_rates(&before);
        after.add_lag();
        let topic = &after.topics["t"];
        assert_eq!(
            (topic.records_per_second, topic.records(), topic.unhealthy_count()),
            (Some(15.0), 40, 1)
        );
        let lag = |name: &str| after.groups[name].lag;
        assert_eq!((lag("behind"), lag("ahead"), lag("share")), (Some(38), Some(0), None));
    }

    #[test]
    fn unreported_values_are_carried_over_and_marked_stale() {
        let mut before = sample(1000, 20);
        before.add_lag();
        assert!(!before.has_gaps() && !before.has_gap_for(&before.groups["behind"]));
        // The group's offsets are not reported.
        let mut current = sample(0, 50);
        let group = current.groups.get_mut("behind").unwrap();
        (group.commits, group.lag, group.is_stale) = (Vec::new(), None, true);
        current.groups.remove("ahead");
        let current = current.carry_over(Some(&before), 3000);
        assert_eq!(current.groups["behind"].lag, Some(38));
        assert!(current.has_gaps() && current.has_gap_for(&current.groups["behind"]));
        assert!(!current.groups.contains_key("ahead"), "an unlisted group was deleted");
        // No group is reported.
        let current =
            Sample { groups: BTreeMap::new(), unlisted_brokers: vec![1], ..sample(0, 60) };
        let current = current.carry_over(Some(&before), 3000);
        assert_eq!((current.groups.len(), current.groups["behind"].lag), (3, Some(48)));
        assert!(current.has_gap_for(&current.groups["behind"]));
        // The end offset of the group's partition is not reported.
        let mut current = sample(0, 60);
        current.topics.get_mut("t").unwrap().partitions[0].end = None;
        let current = current.carry_over(Some(&before), 3000);
        assert!(current.has_gaps() && current.has_gap_for(&current.groups["behind"]));
        assert_eq!(current.groups["behind"].lag, Some(8));
        let again = sample(0, 70).carry_over(Some(&current), 5000);
        assert_eq!(again.topics["t"].records_per_second, None, "old records don't count");
    }

    #[test]
    fn groups_stay_while_their_coordinator_changes() {
        let kept = |leader, unlisted: &[i32]| {
            let mut current = Sample {
                groups: BTreeMap::new(),
                unlisted_brokers: unlisted.to_vec(),
                ..sample(0, 20)
            };
            let mut offsets = current.topics["t"].clone();
            offsets.partitions[0].leader = leader;
            current.topics.insert(Arc::from(OFFSETS_TOPIC), offsets);
            current.carry_over(Some(&sample(1000, 20)), 3000).groups.len()
        };
        assert_eq!((kept(-1, &[]), kept(2, &[2])), (3, 3), "no leader, or one is loading");
        assert_eq!(kept(2, &[1]), 0, "the new coordinator lists no groups");
    }

    #[test]
    fn a_viewer_gets_only_resources_that_it_may_describe() {
        let mut all = sample(1000, 50);
        all.add_lag();
        assert_eq!(all.topics["t"].readers, 3);
        let of_group =
            all.restricted_to(|kind, name| kind == ResourceKind::Group && name == "behind");
        assert!(of_group.topics.is_empty());
        assert_eq!(of_group.groups.len(), 1);
        assert_eq!(
            (of_group.groups["behind"].lag, of_group.groups["behind"].commits.len()),
            (Some(0), 0)
        );
        let of_topic = all.restricted_to(|kind, _| kind == ResourceKind::Topic);
        assert_eq!(
            (of_topic.topics.len(), of_topic.groups.len(), of_topic.topics["t"].readers),
            (1, 0, 0)
        );
        // Permission to describe the cluster shows which groups exist, but not their offsets.
        let of_cluster = all.restricted_to(|kind, _| kind == ResourceKind::Cluster);
        assert_eq!((of_cluster.groups.len(), of_cluster.groups["behind"].lag), (3, None));
        assert_eq!(all.restricted_to(|_, _| true).groups["behind"].lag, Some(38));
    }
}
