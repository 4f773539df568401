//! Tests each formation decision, and that random rounds never form two clusters.

use proptest::prelude::*;

use super::*;

fn address(node: i32) -> String {
    format!("host{node}:9093")
}

fn list(nodes: i32) -> Vec<String> {
    (1..=nodes).map(address).collect()
}

fn local_node(node: i32, nodes: i32) -> FormingNode {
    FormingNode {
        node: NodeId(node),
        directory: Uuid::from_u128(100 + node as u128),
        incarnation: Uuid::from_u128(1_000 + node as u128),
        list: list(nodes),
    }
}

fn empty(node: i32, nodes: i32) -> FormationStatus {
    let me = local_node(node, nodes);
    FormationStatus {
        node,
        directory: me.directory.as_u128(),
        incarnation: me.incarnation.as_u128(),
        list: me.list,
        formation: None,
        address: String::new(),
        release: None,
    }
}

fn round(nodes: i32) -> ProbeRound {
    (1..=nodes).map(|node| (address(node), Ok(empty(node, nodes)))).collect()
}

fn reason(decision: FormationDecision) -> String {
    match decision {
        FormationDecision::Wait(reasons) => reasons.join("; "),
        FormationDecision::Reject(reason) => reason,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_lowest_id_forms_when_all_are_empty_and_agree() {
    let FormationDecision::Form(voters) = decide(&local_node(1, 3), &round(3)) else {
        panic!("the cluster does not form")
    };
    let nodes: Vec<i32> = voters.iter().map(|voter| voter.node).collect();
    assert_eq!(nodes, [1, 2, 3]);
    assert_eq!((voters[2].directory, &*voters[2].address), (103, "host3:9093"));
    for other in [2, 3] {
        assert_eq!(reason(decide(&local_node(other, 3), &round(3))), "node 1 forms the cluster");
    }
}

#[test]
fn no_node_forms_while_a_peer_is_unreachable_or_has_another_list() {
    let mut silent = round(3);
    silent.insert(address(3), Err("connection refused".to_owned()));
    assert_eq!(reason(decide(&local_node(1, 3), &silent)), "host3:9093: connection refused");
    let mut other = round(3);
    other.insert(address(2), Ok(FormationStatus { list: list(2), ..empty(2, 3) }));
    assert!(
        reason(decide(&local_node(1, 3), &other))
            .contains("node 2 at host2:9093 has a different list")
    );
    let mut missing = round(3);
    missing.remove(&address(2));
    assert!(matches!(decide(&local_node(1, 3), &missing), FormationDecision::Wait(_)));
}

#[test]
fn an_empty_majority_is_recognised_and_still_waits() {
    for (up, nodes, expected) in
        [(1, 3, false), (2, 3, true), (3, 3, false), (1, 2, false), (2, 4, false), (3, 5, true)]
    {
        let (me, mut round) = (local_node(1, nodes), round(nodes));
        round.extend((up + 1..=nodes).map(|node| (address(node), Err("down".to_owned()))));
        assert_eq!(awaits_minority(&me, &round), expected, "{up} of {nodes}");
        assert_eq!(matches!(decide(&me, &round), FormationDecision::Wait(_)), up < nodes);
    }
    let mut other = round(3);
    other.insert(address(2), Ok(FormationStatus { list: list(2), ..empty(2, 3) }));
    other.insert(address(3), Err("down".to_owned()));
    assert!(!awaits_minority(&local_node(1, 3), &other));
}

#[test]
fn an_existing_cluster_is_joined() {
    let formation =
        Formation { cluster_id: "x".to_owned(), voters: Vec::new(), closed: false, recovery: None };
    let mut found = round(3);
    let member = FormationStatus { formation: Some(formation.clone()), ..empty(3, 3) };
    found.insert(address(3), Ok(member));
    found.insert(address(2), Err("down".to_owned()));
    assert_eq!(decide(&local_node(1, 3), &found), FormationDecision::Join(formation));
    let second =
        Formation { cluster_id: "y".to_owned(), voters: Vec::new(), closed: false, recovery: None };
    found.insert(address(2), Ok(FormationStatus { formation: Some(second), ..empty(2, 3) }));
    assert!(
        reason(decide(&local_node(1, 3), &found)).contains("host2:9093 belongs to cluster y and")
    );
}

#[test]
fn a_duplicate_node_id_is_rejected() {
    let mut round = round(3);
    round.insert(address(2), Ok(FormationStatus { incarnation: 7, ..empty(1, 3) }));
    assert!(
        reason(decide(&local_node(1, 3), &round)).starts_with("node 1 already runs at host2:9093")
    );
    let mut twice = self::round(3);
    twice.insert(address(3), Ok(FormationStatus { incarnation: 7, ..empty(2, 3) }));
    assert!(reason(decide(&local_node(1, 3), &twice)).contains("node 2 appears in the list"));
}

proptest! {
    /// Nodes probe in any order, and some probes fail. A node persists any formation that it finds, and wiped
    /// disks come back with new directory ids. No second formation occurs while any node remembers the first.
    #[test]
    fn a_cluster_forms_once(
        steps in prop::collection::vec((1i32..=3, 0u8..8, any::<bool>()), 1..60)
    ) {
        let mut states: Vec<FormationStatus> = (1..=3).map(|node| empty(node, 3)).collect();
        let mut formed = 0;
        for (turn, (node, silent, wiped)) in (0u128..).zip(steps) {
            let at = usize::try_from(node - 1).unwrap_or(0);
            if wiped && silent == 7 {
                states[at] = FormationStatus { directory: 10_000 + turn, incarnation: 20_000 + turn, ..empty(node, 3) };
            }
            if states[at].formation.is_some() {
                continue;
            }
            let me = FormingNode {
                directory: Uuid::from_u128(states[at].directory),
                incarnation: Uuid::from_u128(states[at].incarnation),
                ..local_node(node, 3)
            };
            let round: ProbeRound = (1..=3)
                .map(|peer| {
                    let state = &states[usize::try_from(peer - 1).unwrap_or(0)];
                    let hidden = peer != node && silent & (1 << (peer - 1)) != 0;
                    (address(peer), if hidden { Err("silent".to_owned()) } else { Ok(state.clone()) })
                })
                .collect();
            match decide(&me, &round) {
                FormationDecision::Form(voters) => {
                    prop_assert!(states.iter().all(|state| state.formation.is_none()));
                    prop_assert_eq!(node, 1);
                    formed += 1;
                    states[at].formation = Some(Formation { cluster_id: formed.to_string(), voters, closed: false, recovery: None });
                }
                FormationDecision::Join(formation) => states[at].formation = Some(formation),
                FormationDecision::Wait(_) => {}
                FormationDecision::Reject(reason) => prop_assert!(false, "{}", reason),
            }
            let ids: BTreeSet<String> = states
                .iter()
                .filter_map(|state| Some(state.formation.as_ref()?.cluster_id.clone()))
                .collect();
            prop_assert!(ids.len() <= 1, "two clusters: {:?}", ids);
        }
    }
}

/// Older releases omit the field, on disk and in responses.
#[test]
fn a_formation_without_the_closed_field_is_open() {
    let old = r#"{"cluster_id":"x","voters":[]}"#;
    let formation: Formation = serde_json::from_str(old).unwrap();
    assert!(!formation.closed);
    assert_eq!(serde_json::to_string(&formation).unwrap(), old);
    let closed = Formation { closed: true, ..formation };
    let text = serde_json::to_string(&closed).unwrap();
    assert_eq!(serde_json::from_str::<Formation>(&text).unwrap(), closed);
}

#[test]
fn only_a_later_recovery_of_the_same_cluster_supersedes() {
    let id = |cluster: &str, number, directory| {
        let recovery = (number > 0).then(|| Recovery { number, directory, lost: vec![2] });
        Formation { cluster_id: cluster.to_owned(), voters: Vec::new(), closed: false, recovery }
            .link_id()
    };
    let later = |one: String, other: String| {
        Recovery::between(&one, &other).map(|recovery| (recovery.number, recovery.directory))
    };
    assert_eq!(id("x", 0, 0), "x", "as earlier releases send it");
    assert_eq!(later(id("x", 0, 0), id("x", 1, 77)), Some((1, 77)));
    assert_eq!(later(id("x", 10, 5), id("x", 9, 77)), Some((10, 5)));
    assert_eq!(later(id("x", 1, 5), id("x", 1, 77)), None);
    assert_eq!(later(id("y", 0, 0), id("x", 1, 77)), None);
}
