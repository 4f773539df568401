//! Tests regular expression subscriptions.

use std::sync::Arc;

use super::consumers::{assigned, code, joining, minimal, parts};
use super::fixture::*;
use crate::group::consumer::{Partitions, TopicIdPartition};
use crate::group::reply::GroupError;
use crate::group::request::{ConsumerHeartbeat, TopicVisibility};
use crate::metadata::{MetadataRecord, ResourceType};

/// Allows these topics, and asserts that only matching topics are checked.
#[derive(Debug)]
struct Visible(&'static [&'static str]);

impl TopicVisibility for Visible {
    fn is_visible(&self, name: &str) -> bool {
        assert!(name.starts_with('o'), "{name} was not asked for");
        self.0.contains(&name)
    }
}

fn regex_join(member: &str, expression: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat { topics: None, regex: Some(expression.into()), ..joining(member, &[]) }
}

#[test]
fn a_regex_matches_only_authorized_topics() {
    const SEEN: &[&str] = &["o-1", "o-2"];
    let mut fixture = Fixture::new();
    let (one, _) = (fixture.topic("o-1", 1), fixture.topic("o-secret", 1));
    fixture.topic("x-o-1", 1);
    let expression = |text: &str| ConsumerHeartbeat {
        visibility: Some(Arc::new(Visible(SEEN))),
        ..regex_join("a", text)
    };
    assert_eq!(assigned(fixture.send(expression("o-.*"))), (2, Some(parts(one, 0..1))));
    assert_eq!(*fixture.describe().members[0].metadata.regex, *"o-.*");
    let two = fixture.topic("o-2", 1);
    let early = ConsumerHeartbeat { visibility: Some(Arc::new(Visible(SEEN))), ..minimal("a", 2) };
    assert_eq!(
        assigned(fixture.send(early.clone())),
        (2, Some(parts(one, 0..1))),
        "matched a moment ago"
    );
    assert_eq!(fixture.epochs(), ("Stable", 2, 2));
    fixture.advance_ms(1_000);
    // A member that may read all topics but has no expression does not affect the result.
    fixture.send(joining("b", &["x-o-1"])).unwrap();
    fixture.send(minimal("b", -1)).unwrap();
    fixture.advance_ms(1_000);
    let both: Partitions = parts(one, 0..1).union(&parts(two, 0..1)).copied().collect();
    assert_eq!(assigned(fixture.send(early)), (5, Some(both)));
    fixture.restart();
    for wrong in ["(t", "(a?){9999}", &"t".repeat(40_000)] {
        let rejected = code(fixture.send(expression(wrong)));
        assert_eq!(rejected, GroupError::InvalidRegularExpression, "{:.20}", wrong);
    }
    fixture.send(minimal("a", -1)).unwrap();
}

/// Members with the same expression share the result, so rechecking old topics would make it flip.
#[test]
fn members_with_other_permissions_match_only_new_topics() {
    let mut fixture = Fixture::new();
    fixture.topic("o1", 1);
    fixture.topic("o2", 1);
    fixture.topic("x", 1);
    let less = |request| ConsumerHeartbeat {
        visibility: Some(Arc::new(Visible(&["o1", "o3"]))),
        ..request
    };
    let more = |request| ConsumerHeartbeat {
        visibility: Some(Arc::new(Visible(&["o1", "o2"]))),
        ..request
    };
    fixture.send(less(regex_join("less", "o.*"))).unwrap();
    fixture.advance_ms(1_000);
    fixture.send(more(regex_join("more", "o.*"))).unwrap();
    let mut epoch = fixture.describe().epoch;
    // Each member sends a heartbeat after an unrelated metadata change or a new topic.
    for (change, others) in [(None, 0), (Some("o3"), 1), (Some("o4"), 0), (None, 0)] {
        let image = Arc::make_mut(&mut fixture.image);
        let (resource, name) = (ResourceType::Topic, "o1".to_owned());
        let (key, value) = ("retention.ms".to_owned(), Some("5".to_owned()));
        image.apply_all(&[MetadataRecord::Config { resource, name, key, value }]).unwrap();
        change.map(|name| fixture.topic(name, 1));
        fixture.advance_ms(2_000);
        for member in fixture.describe().members {
            let beat = minimal(&member.member_id, member.member_epoch);
            let beat = if *member.member_id == *"less" { less(beat) } else { more(beat) };
            fixture.send(beat).unwrap();
        }
        epoch += others;
        assert_eq!(fixture.describe().epoch, epoch, "{change:?}");
    }
    let finds = |fixture: &mut Fixture, topic: &str| {
        fixture
            .describe()
            .members
            .iter()
            .flat_map(|member| &member.target)
            .any(|target| *target.name == *topic)
    };
    assert!(!finds(&mut fixture, "o2"));
    // The full refresh picks up changed permissions.
    for _ in 0..20 {
        fixture.advance_ms(30_000);
        let member = fixture.describe().members.pop().unwrap();
        fixture.send(more(minimal("more", member.member_epoch))).unwrap();
    }
    assert!(finds(&mut fixture, "o2"));
}

/// The syntax is tested in detail in `ottla_regex`.
#[test]
fn expressions_of_re2_are_understood() {
    let mut fixture = Fixture::new();
    let (actions, offsets) =
        (fixture.topic("orders.eu", 1), fixture.topic("__consumer_offsets", 1));
    fixture.topic("ordersXeu", 1);
    for (expression, topic) in [
        (r"\Qorders.\E.*", actions),
        ("(^__consumer_offsets$)", offsets),
        (r"[\w-]+\.\p{Ll}+", actions),
    ] {
        let request = fixture.send(regex_join("a", expression)).unwrap();
        assert_eq!(request.assignment, Some(parts(topic, 0..1)), "{expression}");
        fixture.send(minimal("a", -1)).unwrap();
    }
}

#[test]
fn a_topic_that_another_member_found_first_is_shared() {
    let mut fixture = Fixture::new();
    fixture.topic("t-1", 1);
    fixture.send(joining("names", &["t-1", "t-2"])).unwrap();
    let expression = ConsumerHeartbeat { regex: Some("t-2".into()), ..joining("x", &[]) };
    fixture.send(expression).unwrap();
    fixture.advance_ms(2_000);
    fixture.topic("t-2", 2);
    // Send heartbeats until every member has reconciled.
    for _ in 0..8 {
        fixture.advance_ms(1_000);
        for member in fixture.describe().members {
            let request = minimal(&member.member_id, member.member_epoch);
            let target = member.target.iter().flat_map(|topic| {
                let with =
                    |partition: &i32| TopicIdPartition { topic: topic.id, partition: *partition };
                topic.partitions.iter().map(with).collect::<Vec<_>>()
            });
            let owned = Some(target.collect());
            fixture.send(ConsumerHeartbeat { owned, ..request }).unwrap();
        }
    }
    let shares =
        fixture.describe().members.into_iter().map(|member| {
            member.assigned.iter().map(|topic| topic.partitions.len()).sum::<usize>()
        });
    assert_eq!(shares.collect::<Vec<_>>(), [2, 1]);
}
