//! What the cluster looks like: topics, groups and brokers at one moment.
//!
//! Owns: [`Sample`], the requests that it is made of, and what is left of it for whoever may not see
//! everything. Never: decides when one is taken (`sampler`).

mod share_offsets;
mod succession;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join_all;
use kafka_protocol::messages::describe_log_dirs_response::DescribeLogDirsResult;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use kafka_protocol::messages::{
    DescribeLogDirsRequest, ListGroupsRequest, ListOffsetsRequest, MetadataRequest,
    MetadataResponse, OffsetFetchRequest, TopicName,
};
use ottla_security::acl::{CLUSTER_NAME, ResourceKind};

use self::share_offsets::SharePartition;
use crate::ask::{User, text};
use crate::problem::{self, Problem};
use crate::told::Told;

/// Groups whose offsets are asked for at once.
const GROUPS_AT_ONCE: usize = 500;

/// Whoever leads a partition of it coordinates the groups there.
pub(crate) const OFFSETS: &str = "__consumer_offsets";

const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// Name, index.
pub(crate) type Place = (Arc<str>, i32);

#[derive(Debug, Default)]
pub(crate) struct Sample {
    /// Milliseconds since 1970.
    pub(crate) at: i64,
    pub(crate) controller: i32,
    pub(crate) brokers: Vec<Broker>,
    pub(crate) topics: BTreeMap<Arc<str>, Topic>,
    pub(crate) groups: BTreeMap<Arc<str>, Group>,
    /// Whether log directories may be seen.
    pub(crate) has_sizes: bool,
    /// Brokers that did not say which groups they have.
    unlisted: Vec<i32>,
    /// What was answered of it already.
    pub(crate) told: Told,
}

#[derive(Clone, Debug)]
pub(crate) struct Broker {
    pub(crate) id: i32,
    pub(crate) host: String,
    pub(crate) port: i32,
    pub(crate) rack: Option<String>,
    pub(crate) disks: Vec<Disk>,
}

#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) path: String,
    pub(crate) total: i64,
    pub(crate) usable: i64,
    /// Of logs.
    pub(crate) used: i64,
    pub(crate) error: Option<&'static str>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Topic {
    pub(crate) is_internal: bool,
    /// By their index.
    pub(crate) partitions: Vec<Partition>,
    /// Since the sample before; `None` for the first.
    pub(crate) records_per_second: Option<f64>,
    /// Groups that have committed something here.
    pub(crate) readers: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct Partition {
    pub(crate) index: i32,
    /// -1 where nobody leads.
    pub(crate) leader: i32,
    pub(crate) replicas: Vec<i32>,
    pub(crate) in_sync: Vec<i32>,
    pub(crate) start: Option<i64>,
    pub(crate) end: Option<i64>,
    /// Of the leader's log.
    pub(crate) bytes: i64,
}

#[derive(Clone, Debug)]
pub(crate) struct Group {
    /// `classic`, `consumer`, `share`, `streams`.
    pub(crate) kind: String,
    pub(crate) state: String,
    /// `consumer`, `connect` and others.
    pub(crate) protocol: String,
    pub(crate) coordinator: i32,
    /// Committed offsets; of a share group, its start offsets.
    pub(crate) commits: Vec<(Place, i64)>,
    /// Of a share group: more about the partitions in `commits`.
    pub(crate) shares: BTreeMap<Place, SharePartition>,
    /// `None` where the group keeps no offsets that could be compared.
    pub(crate) lag: Option<i64>,
    /// Its coordinator did not say where it stands: `commits` are those of an earlier look, or none.
    pub(crate) is_unanswered: bool,
}

impl Group {
    pub(crate) fn is_share(&self) -> bool {
        self.kind == "share"
    }
}

impl Topic {
    pub(crate) fn records(&self) -> i64 {
        let ranges = self.partitions.iter().filter_map(|of| of.start.zip(of.end));
        ranges.map(|(start, end)| (end - start).max(0)).sum()
    }

    pub(crate) fn bytes(&self) -> i64 {
        self.partitions.iter().map(|of| of.bytes).sum()
    }

    /// Records since then, in the partitions whose end was known both times.
    fn grown_since(&self, before: &Self) -> i64 {
        let grown = |of: &Partition| {
            let old = before.partition(of.index).map_or(Some(0), |old| old.end);
            Some((of.end? - old?).max(0))
        };
        self.partitions.iter().filter_map(grown).sum()
    }

    pub(crate) fn partition(&self, index: i32) -> Option<&Partition> {
        let at = self.partitions.binary_search_by_key(&index, |of| of.index).ok()?;
        self.partitions.get(at)
    }

    fn partition_mut(&mut self, index: i32) -> Option<&mut Partition> {
        let at = self.partitions.binary_search_by_key(&index, |of| of.index).ok()?;
        self.partitions.get_mut(at)
    }

    /// Partitions that lack a leader or a replica in sync.
    pub(crate) fn ailing(&self) -> usize {
        let ails = |of: &&Partition| of.leader < 0 || of.in_sync.len() < of.replicas.len();
        self.partitions.iter().filter(ails).count()
    }
}

impl Sample {
    pub(crate) fn end(&self, (topic, partition): &Place) -> Option<i64> {
        self.topics.get(topic)?.partition(*partition)?.end
    }

    /// -1 where nobody leads.
    pub(crate) fn leader(&self, (topic, partition): &Place) -> i32 {
        let topic = self.topics.get(topic);
        topic.and_then(|topic| topic.partition(*partition)).map_or(-1, |of| of.leader)
    }

    /// A group's lag in a partition where its offset is `at`. A share group may have finished records beyond
    /// its start offset, so the coordinator's figure counts.
    pub(crate) fn lag(&self, group: &Group, place: &Place, at: i64) -> Option<i64> {
        let reported = group.shares.get(place).and_then(|share| share.lag);
        Some(reported.unwrap_or((self.end(place)? - at).max(0)))
    }

    /// The topic, or the sentence that it is not there.
    pub(crate) fn topic(&self, name: &str) -> Result<(&Arc<str>, &Topic), Problem> {
        let missing = || Problem::absent(format!("there is no topic {name} that you may see"));
        self.topics.get_key_value(name).ok_or_else(missing)
    }

    pub(crate) fn group(&self, name: &str) -> Result<&Group, Problem> {
        let missing = || Problem::absent(format!("there is no group {name} that you may see"));
        self.groups.get(name).ok_or_else(missing)
    }
}

impl Sample {
    /// What somebody gets who may describe only some things, as Kafka's own answers would leave them out.
    pub(crate) fn within(&self, may: impl Fn(ResourceKind, &str) -> bool) -> Self {
        let sees_cluster = may(ResourceKind::Cluster, CLUSTER_NAME);
        let topics = self.topics.iter().filter(|(name, _)| may(ResourceKind::Topic, name));
        let topics: BTreeMap<_, _> =
            topics.map(|(name, of)| (Arc::clone(name), of.clone())).collect();
        let groups = self.groups.iter().filter_map(|(name, of)| {
            let is_open = may(ResourceKind::Group, name);
            let mut group = Group { commits: Vec::new(), ..of.clone() };
            if is_open {
                let seen = of.commits.iter().filter(|((topic, _), _)| topics.contains_key(topic));
                group.commits = seen.cloned().collect();
            } else {
                group.lag = None;
            }
            (is_open || sees_cluster).then(|| (Arc::clone(name), group))
        });
        let groups = groups.collect();
        let mut brokers = self.brokers.clone();
        if !sees_cluster {
            brokers.iter_mut().for_each(|broker| broker.disks.clear());
        }
        let mut sample = Self {
            at: self.at,
            controller: self.controller,
            brokers,
            topics,
            groups,
            has_sizes: self.has_sizes && sees_cluster,
            unlisted: self.unlisted.clone(),
            told: Told::default(),
        };
        sample.add_lag();
        sample
    }

    /// How far each group is behind, and how many read each topic.
    fn add_lag(&mut self) {
        for topic in self.topics.values_mut() {
            topic.readers = 0;
        }
        for group in self.groups.values() {
            let read: BTreeSet<&Arc<str>> =
                group.commits.iter().map(|((topic, _), _)| topic).collect();
            for name in read {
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
                let behind = |(place, at): &(Place, i64)| self.lag(group, place, *at);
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

/// Looks at the cluster; `user` has to be one who sees everything.
pub(crate) async fn take(user: &User) -> Result<Sample, Problem> {
    let request =
        MetadataRequest::default().with_topics(None).with_allow_auto_topic_creation(false);
    let mut sample = of_metadata(user.ask(12, &request).await?);
    let nodes: Vec<i32> = sample.brokers.iter().map(|broker| broker.id).collect();
    let leaders: BTreeSet<i32> = sample
        .topics
        .values()
        .flat_map(|topic| topic.partitions.iter().map(|of| of.leader))
        .filter(|leader| *leader >= 0)
        .collect();
    let asked = leaders
        .iter()
        .flat_map(|leader| [EARLIEST, LATEST].map(|which| offsets(user, &sample, *leader, which)));
    let sizes = nodes.iter().map(|node| {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        async move { (*node, user.ask_node(*node, 4, &request).await) }
    });
    let groups = nodes.iter().map(|node| groups_of(user, &sample, *node));
    let (offsets, sizes, groups) = tokio::join!(join_all(asked), join_all(sizes), join_all(groups));
    for (which, place, offset) in offsets.into_iter().flatten() {
        let topic = sample.topics.get_mut(&place.0);
        let partition = topic.and_then(|topic| topic.partition_mut(place.1));
        match (partition, which) {
            (Some(partition), EARLIEST) => partition.start = Some(offset),
            (Some(partition), _) => partition.end = Some(offset),
            (None, _) => {}
        }
    }
    for (node, answer) in sizes {
        if let Ok(answer) = answer
            && answer.error_code == 0
        {
            sample.has_sizes = true;
            sample.add_sizes(node, answer.results);
        }
    }
    for (node, listed) in nodes.into_iter().zip(groups) {
        match listed {
            Some(groups) => sample.groups.extend(groups),
            None => sample.unlisted.push(node),
        }
    }
    sample.add_lag();
    Ok(sample)
}

fn of_metadata(answer: MetadataResponse) -> Sample {
    let ids =
        |nodes: Vec<kafka_protocol::messages::BrokerId>| nodes.iter().map(|of| of.0).collect();
    let brokers = answer.brokers.into_iter().map(|broker| Broker {
        id: broker.node_id.0,
        host: broker.host.to_string(),
        port: broker.port,
        rack: broker.rack.map(|rack| rack.to_string()),
        disks: Vec::new(),
    });
    let topics = answer.topics.into_iter().filter_map(|topic| {
        let name: Arc<str> = Arc::from(&***topic.name.as_ref()?);
        let mut partitions: Vec<Partition> = topic
            .partitions
            .into_iter()
            .map(|of| Partition {
                index: of.partition_index,
                // An isolated broker names a leader without an ISR: that is only its guess.
                leader: if of.isr_nodes.is_empty() { -1 } else { of.leader_id.0 },
                replicas: ids(of.replica_nodes),
                in_sync: ids(of.isr_nodes),
                start: None,
                end: None,
                bytes: 0,
            })
            .collect();
        partitions.sort_by_key(|of| of.index);
        let topic = Topic { is_internal: topic.is_internal, partitions, ..Topic::default() };
        Some((name, topic))
    });
    Sample {
        controller: answer.controller_id.0,
        brokers: brokers.collect(),
        topics: topics.collect(),
        ..Sample::default()
    }
}

/// The first or last offsets of what a node leads; nothing where it does not answer.
async fn offsets(user: &User, sample: &Sample, leader: i32, which: i64) -> Vec<(i64, Place, i64)> {
    let topics = sample.topics.iter().filter_map(|(name, topic)| {
        let led = topic.partitions.iter().filter(|of| of.leader == leader);
        let partitions: Vec<ListOffsetsPartition> = led
            .map(|of| {
                let asked = ListOffsetsPartition::default().with_partition_index(of.index);
                asked.with_timestamp(which)
            })
            .collect();
        let name = TopicName(text(name));
        let asked = ListOffsetsTopic::default().with_name(name).with_partitions(partitions);
        (!asked.partitions.is_empty()).then_some(asked)
    });
    let request =
        ListOffsetsRequest::default().with_replica_id((-1).into()).with_topics(topics.collect());
    let Ok(answer) = user.ask_node(leader, 7, &request).await else { return Vec::new() };
    let found = answer.topics.into_iter().flat_map(|topic| {
        let name: Arc<str> = Arc::from(&**topic.name);
        let known = topic.partitions.into_iter().filter(|of| of.error_code == 0);
        known.map(move |of| (which, (Arc::clone(&name), of.partition_index), of.offset))
    });
    found.collect()
}

impl Sample {
    fn add_sizes(&mut self, node: i32, results: Vec<DescribeLogDirsResult>) {
        let mut disks = Vec::new();
        for dir in results {
            let mut used = 0;
            for topic in dir.topics {
                let mut known = self.topics.get_mut(&**topic.name);
                for of in topic.partitions {
                    used += of.partition_size;
                    let partition =
                        known.as_mut().and_then(|topic| topic.partition_mut(of.partition_index));
                    if let Some(partition) =
                        partition.filter(|p| p.leader == node && !of.is_future_key)
                    {
                        partition.bytes = of.partition_size;
                    }
                }
            }
            disks.push(Disk {
                path: dir.log_dir.to_string(),
                total: dir.total_bytes,
                usable: dir.usable_bytes,
                used,
                error: problem::check(dir.error_code, None).err().map(|problem| problem.code),
            });
        }
        if let Some(broker) = self.brokers.iter_mut().find(|broker| broker.id == node) {
            broker.disks = disks;
        }
    }
}

/// The groups that a node coordinates, with what they have committed; `None` where it does not say.
async fn groups_of(user: &User, sample: &Sample, node: i32) -> Option<BTreeMap<Arc<str>, Group>> {
    let answer = user.ask_node(node, 5, &ListGroupsRequest::default()).await;
    let answer = answer.ok().filter(|answer| answer.error_code == 0)?;
    let mut groups: BTreeMap<Arc<str>, Group> = BTreeMap::new();
    for group in answer.groups {
        let listed = Group {
            is_unanswered: true,
            kind: group.group_type.to_lowercase(),
            state: group.group_state.to_string(),
            protocol: group.protocol_type.to_string(),
            coordinator: node,
            commits: Vec::new(),
            shares: BTreeMap::new(),
            lag: None,
        };
        groups.insert(Arc::from(&**group.group_id), listed);
    }
    let asked: Vec<OffsetFetchRequestGroup> = groups
        .iter()
        .filter(|(_, group)| !group.is_share())
        .map(|(name, _)| {
            let group = OffsetFetchRequestGroup::default().with_group_id(text(name).into());
            group.with_topics(None)
        })
        .collect();
    for some in asked.chunks(GROUPS_AT_ONCE) {
        let request = OffsetFetchRequest::default().with_groups(some.to_vec());
        let Ok(answer) = user.ask_node(node, 8, &request).await else { continue };
        for found in answer.groups.into_iter().filter(|group| group.error_code == 0) {
            let Some(group) = groups.get_mut(&**found.group_id) else { continue };
            (group.lag, group.is_unanswered) = (Some(0), false);
            for topic in found.topics {
                // Names are shared with the topics: there may be many groups.
                let known = sample.topics.get_key_value(&**topic.name).map(|(name, _)| name);
                let name = known.map_or_else(|| Arc::from(&**topic.name), Arc::clone);
                let kept = topic.partitions.into_iter().filter(|of| of.committed_offset >= 0);
                let places = kept.map(|of| ((Arc::clone(&name), of.partition_index), of));
                group.commits.extend(places.map(|(place, of)| (place, of.committed_offset)));
            }
        }
    }
    share_offsets::add(user, node, &mut groups).await;
    Some(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(at: i64, end: i64) -> Sample {
        let partition = Partition {
            index: 0,
            leader: 1,
            replicas: vec![1, 2],
            in_sync: vec![1],
            start: Some(10),
            end: Some(end),
            bytes: 7,
        };
        let topic = Topic { partitions: vec![partition], ..Topic::default() };
        let (name, place): (Arc<str>, Arc<str>) = (Arc::from("t"), Arc::from("t"));
        let group = |lag, offset| Group {
            kind: "classic".to_owned(),
            state: "Empty".to_owned(),
            protocol: String::new(),
            coordinator: 1,
            commits: vec![((Arc::clone(&place), 0), offset), ((Arc::from("gone"), 3), 5)],
            shares: BTreeMap::new(),
            lag,
            is_unanswered: false,
        };
        let groups = [("behind", Some(0), 12), ("ahead", Some(0), 900), ("share", None, 0)];
        let groups = groups.map(|(name, lag, offset)| (Arc::from(name), group(lag, offset)));
        let (topics, groups) = (BTreeMap::from([(name, topic)]), BTreeMap::from(groups));
        Sample { at, topics, groups, ..Sample::default() }
    }

    #[test]
    fn rates_and_lag_come_from_offsets() {
        let (before, mut after) = (sample(1000, 20), sample(3000, 50));
        after.add_rates(&before);
        after.add_lag();
        let topic = &after.topics["t"];
        assert_eq!(
            (topic.records_per_second, topic.records(), topic.ailing()),
            (Some(15.0), 40, 1)
        );
        let lag = |name: &str| after.groups[name].lag;
        assert_eq!((lag("behind"), lag("ahead"), lag("share")), (Some(38), Some(0), None));
    }

    #[test]
    fn what_a_broker_does_not_answer_stays_as_it_was_and_is_marked() {
        let mut before = sample(1000, 20);
        before.add_lag();
        assert!(!before.has_gaps() && !before.has_gap_for(&before.groups["behind"]));
        // Its offsets are not told.
        let mut look = sample(0, 50);
        let group = look.groups.get_mut("behind").unwrap();
        (group.commits, group.lag, group.is_unanswered) = (Vec::new(), None, true);
        look.groups.remove("ahead");
        let look = look.after(Some(&before), 3000);
        assert_eq!(look.groups["behind"].lag, Some(38));
        assert!(look.has_gaps() && look.has_gap_for(&look.groups["behind"]));
        assert!(!look.groups.contains_key("ahead"), "it was not listed: it is deleted");
        // No group is.
        let look = Sample { groups: BTreeMap::new(), unlisted: vec![1], ..sample(0, 60) };
        let look = look.after(Some(&before), 3000);
        assert_eq!((look.groups.len(), look.groups["behind"].lag), (3, Some(48)));
        assert!(look.has_gap_for(&look.groups["behind"]));
        // The end of what it reads is not.
        let mut look = sample(0, 60);
        look.topics.get_mut("t").unwrap().partitions[0].end = None;
        let look = look.after(Some(&before), 3000);
        assert!(look.has_gaps() && look.has_gap_for(&look.groups["behind"]));
        assert_eq!(look.groups["behind"].lag, Some(8));
        let again = sample(0, 70).after(Some(&look), 5000);
        assert_eq!(again.topics["t"].records_per_second, Some(0.0), "not all that it has");
    }

    #[test]
    fn groups_stay_while_their_coordinator_changes() {
        let kept = |leader, unlisted: &[i32]| {
            let mut look =
                Sample { groups: BTreeMap::new(), unlisted: unlisted.to_vec(), ..sample(0, 20) };
            let mut offsets = look.topics["t"].clone();
            offsets.partitions[0].leader = leader;
            look.topics.insert(Arc::from(OFFSETS), offsets);
            look.after(Some(&sample(1000, 20)), 3000).groups.len()
        };
        assert_eq!((kept(-1, &[]), kept(2, &[2])), (3, 3), "nobody leads; another one loads");
        assert_eq!(kept(2, &[1]), 0, "whoever has them now lists none");
    }

    #[test]
    fn nobody_gets_more_than_may_be_described() {
        let mut all = sample(1000, 50);
        all.add_lag();
        assert_eq!(all.topics["t"].readers, 3);
        let of_group = all.within(|kind, name| kind == ResourceKind::Group && name == "behind");
        assert!(of_group.topics.is_empty());
        assert_eq!(of_group.groups.len(), 1);
        assert_eq!(
            (of_group.groups["behind"].lag, of_group.groups["behind"].commits.len()),
            (Some(0), 0)
        );
        let of_topic = all.within(|kind, _| kind == ResourceKind::Topic);
        assert_eq!(
            (of_topic.topics.len(), of_topic.groups.len(), of_topic.topics["t"].readers),
            (1, 0, 0)
        );
        // Whoever may describe the cluster sees which groups there are, not where they stand.
        let of_cluster = all.within(|kind, _| kind == ResourceKind::Cluster);
        assert_eq!((of_cluster.groups.len(), of_cluster.groups["behind"].lag), (3, None));
        assert_eq!(all.within(|_, _| true).groups["behind"].lag, Some(38));
    }
}
