//! Resolves topic names, globs and `topic:partitions` lists from the command line. Read-only.
//!
//! It also builds the failures for unknown topics and groups, with a suggested name.
//! Invariant: each exact name that is not found gives one failure. A glob that matches nothing gives none.

use std::collections::BTreeSet;

use ottla_client::error::ClientError;
use ottla_client::metadata::{ClusterView, TopicView};
use ottla_client::offsets::Partition;
use ottla_client::{Client, internal_topics};
use ottla_protocol::error_code::ErrorCode;

use crate::context::warn;
use crate::exit::Exit;
use crate::failure::{Failure, denial};
use crate::glob::Glob;
use crate::{suggest, units};

/// Topics that were found, and failures for those that were not.
#[derive(Clone, Debug, Default)]
pub(crate) struct Selection {
    pub(crate) view: ClusterView,
    pub(crate) topics: Vec<TopicView>,
    pub(crate) failures: Vec<Failure>,
}

/// Like [`topics`], but only its exact name selects an internal topic. A pattern such as `*` is meant for the
/// applications' topics, and must not destroy offsets, transactions or schemas.
pub(crate) async fn topics_to_change(
    client: &Client,
    names: &[String],
) -> Result<Selection, ClientError> {
    let mut selection = topics(client, names).await?;
    let is_skipped =
        |topic: &mut TopicView| internal_topics::is_internal(topic) && !names.contains(&topic.name);
    let skipped = selection.topics.extract_if(.., is_skipped).map(|topic| topic.name);
    let skipped = Vec::from_iter(skipped).join(", ");
    if !skipped.is_empty() {
        warn(&format!("skipping internal topics, which need their exact names: {skipped}"));
    }
    Ok(selection)
}

/// Finds topics by name or glob; no name at all means every topic.
pub(crate) async fn topics(client: &Client, names: &[String]) -> Result<Selection, ClientError> {
    let exact: Vec<&str> =
        names.iter().map(String::as_str).filter(|name| !Glob::is_pattern(name)).collect();
    if exact.is_empty() {
        return Ok(filter_topics(client.metadata(None).await?, names));
    }
    let named = client.metadata(Some(&exact)).await?;
    if exact.len() == names.len() && named.topics.iter().all(|topic| topic.error.is_none()) {
        return Ok(filter_topics(named, names));
    }
    let mut selection = filter_topics(client.metadata(None).await?, names);
    // The list of all topics omits the denied ones, so they look as if they did not exist.
    let denied = ErrorCode::TopicAuthorizationFailed;
    for failure in &mut selection.failures {
        if let Some(topic) =
            named.topics.iter().find(|topic| topic.name == failure.target && topic.error == denied)
        {
            let grant = denial::grant_hint("describe", &format!("topic:{}", topic.name));
            *failure = Failure::item(&topic.name, denied.name(), "you may not describe this topic")
                .fix(format!("check the name; {grant}"));
        }
    }
    Ok(selection)
}

/// Like `topics`, on metadata that was already fetched.
pub(crate) fn filter_topics(view: ClusterView, names: &[String]) -> Selection {
    let mut chosen = BTreeSet::new();
    let mut failures = Vec::new();
    for name in names {
        let glob = Glob::is_pattern(name).then(|| Glob::new(name));
        let before = chosen.len();
        let matching = view.topics.iter().enumerate().filter(|(_, topic)| match &glob {
            Some(glob) => glob.matches(topic.name.as_bytes()),
            None => topic.name == *name && topic.error != ErrorCode::UnknownTopicOrPartition,
        });
        let found: Vec<usize> = matching.map(|(index, _)| index).collect();
        let none = found.is_empty();
        chosen.extend(found);
        if none && glob.is_none() && chosen.len() == before {
            failures.push(no_such_topic(name, &view));
        }
    }
    if names.is_empty() {
        chosen.extend(0..view.topics.len());
    }
    let topics = chosen.into_iter().map(|index| view.topics[index].clone()).collect();
    Selection { view, topics, failures }
}

pub(crate) fn no_such_topic(name: &str, view: &ClusterView) -> Failure {
    let failure = Failure::item(name, "UNKNOWN_TOPIC_OR_PARTITION", "there is no such topic");
    let names = view.topics.iter().filter(|topic| topic.error.is_none());
    match suggest::did_you_mean(name, names.map(|topic| topic.name.as_str())) {
        Some(hint) => failure.fix(hint),
        None => failure.fix("`ottla topic list` shows the existing topics"),
    }
}

/// A topic and some of its partitions, from `topic` or `topic:0,2,5-7`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PartitionSelector {
    pub(crate) topic: String,
    /// Empty means all partitions.
    pub(crate) partitions: Vec<i32>,
}

impl PartitionSelector {
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let Some((topic, list)) = text.split_once(':') else {
            return Ok(Self { topic: text.to_owned(), partitions: Vec::new() });
        };
        Ok(Self { topic: topic.to_owned(), partitions: parse_partition_list(list)? })
    }

    /// Parses each command-line argument.
    pub(crate) fn parse_all(texts: &[String]) -> Result<Vec<Self>, Failure> {
        texts.iter().map(|text| Self::parse(text)).collect()
    }

    /// Whether the selector matches this topic, by name or glob.
    fn matches_topic(&self, topic: &str) -> bool {
        if Glob::is_pattern(&self.topic) {
            return Glob::new(&self.topic).matches(topic.as_bytes());
        }
        self.topic == topic
    }

    /// The selected partitions of `topic`.
    pub(crate) fn resolve(&self, topic: &TopicView) -> Result<Vec<i32>, Failure> {
        if self.partitions.is_empty() {
            return Ok(topic.partitions.iter().map(|partition| partition.index).collect());
        }
        match self.partitions.iter().find(|index| topic.partition(**index).is_none()) {
            Some(missing) => Err(no_such_partition(topic, *missing)),
            None => Ok(self.partitions.clone()),
        }
    }
}

/// The partitions of `topic` that `wanted` selects; all partitions if no selector matches the topic.
pub(crate) fn partitions_of(
    topic: &TopicView,
    wanted: &[PartitionSelector],
) -> Result<Vec<Partition>, Failure> {
    let everything = PartitionSelector { topic: topic.name.clone(), partitions: Vec::new() };
    let mut requested: Vec<_> =
        wanted.iter().filter(|one| one.matches_topic(&topic.name)).collect();
    if requested.is_empty() {
        requested.push(&everything);
    }
    let mut indexes = BTreeSet::new();
    for selector in requested {
        indexes.extend(selector.resolve(topic)?);
    }
    Ok(indexes.into_iter().map(|index| (topic.name.clone(), index)).collect())
}

/// The partitions that `wanted` selects in all of `topics`.
pub(crate) fn partitions(
    topics: &[TopicView],
    wanted: &[PartitionSelector],
) -> Result<Vec<Partition>, Failure> {
    let each: Vec<_> =
        topics.iter().map(|topic| partitions_of(topic, wanted)).collect::<Result<_, _>>()?;
    Ok(each.concat())
}

pub(crate) fn no_such_partition(topic: &TopicView, index: i32) -> Failure {
    Failure::item(
        format!("{}-{index}", topic.name),
        "UNKNOWN_TOPIC_OR_PARTITION",
        format!(
            "the topic has {}, counted from 0",
            units::count(topic.partitions.len(), "partition")
        ),
    )
}

/// Parses a list such as `0,2,5-7`.
pub(crate) fn parse_partition_list(text: &str) -> Result<Vec<i32>, Failure> {
    let invalid =
        || Failure::usage(format!("\"{text}\" is not a valid partition list: write 0,2,5-7"));
    let mut partitions = BTreeSet::new();
    for part in text.split(',') {
        let (from, to) = part.split_once('-').unwrap_or((part, part));
        let from: i32 = from.trim().parse().map_err(|_| invalid())?;
        let to: i32 = to.trim().parse().map_err(|_| invalid())?;
        if from < 0 || to < from || to - from > 100_000 {
            return Err(invalid());
        }
        partitions.extend(from..=to);
    }
    Ok(partitions.into_iter().collect())
}

/// The failure for a group that does not exist, which suggests the most similar name.
pub(crate) fn no_such_group<'a>(name: &str, names: impl IntoIterator<Item = &'a str>) -> Failure {
    let failure = Failure::item(name, "GROUP_ID_NOT_FOUND", "there is no such group");
    if Glob::is_pattern(name) {
        return failure.fix(format!(
            "group names are not patterns here; `ottla group list '{name}'` shows the matches"
        ));
    }
    match suggest::did_you_mean(name, names) {
        Some(hint) => failure.fix(hint),
        None => failure.fix("`ottla group list` shows the existing groups"),
    }
}

/// Converts a client error to the [`Failure`] of one item, so that the other items can continue.
pub(crate) fn item_failure(target: &str, error: ClientError) -> Failure {
    let failure = Failure::from(error);
    if failure.exit == Exit::ItemFailed && failure.target.is_empty() {
        return failure.with_target(target);
    }
    failure
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_client::metadata::PartitionView;

    fn view(names: &[&str]) -> ClusterView {
        let topic = |name: &&str| TopicView { name: (*name).to_owned(), ..TopicView::default() };
        ClusterView { topics: names.iter().map(topic).collect(), ..ClusterView::default() }
    }

    fn chosen(names: &[&str]) -> (Vec<String>, Vec<Failure>) {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let selection = filter_topics(view(&["a1", "a2", "orders"]), &names);
        (selection.topics.into_iter().map(|topic| topic.name).collect(), selection.failures)
    }

    #[test]
    fn names_and_globs_select_each_topic_once() {
        assert_eq!(chosen(&[]).0, ["a1", "a2", "orders"]);
        assert_eq!(chosen(&["a*", "a1"]).0, ["a1", "a2"]);
        assert!(chosen(&["b*"]).0.is_empty());
        let (found, failures) = chosen(&["order", "orders"]);
        assert_eq!(found, ["orders"]);
        assert_eq!(failures[0].fix.as_deref(), Some("did you mean \"orders\"?"));
    }

    #[test]
    fn a_group_pattern_points_to_group_list() {
        let fix = |name: &str| no_such_group(name, ["old-1"]).fix.expect("a fix");
        assert!(fix("old-*").contains("not patterns here; `ottla group list 'old-*'`"));
        assert!(fix("old-2").contains("did you mean"));
    }

    #[test]
    fn partition_lists() {
        assert_eq!(parse_partition_list("0,5-7,2").expect("list"), [0, 2, 5, 6, 7]);
        for invalid in ["", "a", "3-1", "-1", "0,"] {
            assert!(parse_partition_list(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn partitions_of_topics_by_name_and_glob() {
        let topic = |name: &str| {
            let partition = |index| PartitionView { index, ..PartitionView::default() };
            let partitions = (0..3).map(partition).collect();
            TopicView { name: name.to_owned(), partitions, ..TopicView::default() }
        };
        let topics = [topic("a1"), topic("a2"), topic("b")];
        let chosen = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|text| (*text).to_owned()).collect();
            let wanted = PartitionSelector::parse_all(&texts).expect("parsed");
            partitions(&topics, &wanted).map(|all| {
                all.iter().map(|(topic, index)| format!("{topic}-{index}")).collect::<Vec<_>>()
            })
        };
        let found = chosen(&["a*:1", "b:0,2"]).expect("all exist");
        assert_eq!(found, ["a1-1", "a2-1", "b-0", "b-2"]);
        let found = chosen(&["a*:0", "a2:2", "b:2", "b:1"]).expect("all exist");
        assert_eq!(found, ["a1-0", "a2-0", "a2-2", "b-1", "b-2"]);
        let failure = chosen(&["b:3"]).expect_err("no such partition");
        assert_eq!(failure.target, "b-3");
        let parsed = PartitionSelector::parse("t:1").expect("parsed");
        assert_eq!(parsed, PartitionSelector { topic: "t".to_owned(), partitions: vec![1] });
    }
}
