//! Whose copies lie in the store, and which of them is to be restored.
//!
//! Owns: finding them, and the choice. Never: reads what they say, or decides whether a cluster is lost
//! (`speaker` does).

use std::collections::BTreeMap;

use ottla_objects::{Found, ObjectStore, StoreError};
use ottla_protocol::model::{NodeId, Timestamp};

use crate::listing::list_all;
use crate::places::{self, CLUSTERS, Place};
use crate::refusal::Refusal;
use crate::succession::Successor;

/// What a cluster left.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Left {
    /// Names, newest first.
    pub backups: Vec<(Timestamp, String)>,
    /// The newest object of each broker.
    pub nodes: BTreeMap<NodeId, Found>,
    /// When it said last that it lives, by the store's clock.
    pub alive: Option<Timestamp>,
    pub successor: Option<Successor>,
}

impl Left {
    /// Takes in one of the cluster's objects; they come in the order of their names.
    pub(crate) fn add(&mut self, place: Place, found: Found) {
        match place {
            Place::Backup(taken) => self.backups.insert(0, (taken, found.name)),
            Place::Node(node) | Place::NumberedNode(node, _) => {
                if self.nodes.get(&node).is_none_or(|known| known.written <= found.written) {
                    self.nodes.insert(node, found);
                }
            }
            Place::Alive | Place::NumberedAlive(_) => {
                self.alive = self.alive.max(Some(found.written))
            }
            Place::Successor | Place::Check(_) | Place::Marker(_) => {}
        }
    }

    /// Whether no offset beyond the recorded ends was used. Only a single broker that shut down cleanly has
    /// recorded them exactly, and a successor may have accepted records before its own first backup.
    pub(crate) fn has_exact_ends(&self) -> bool {
        self.alive.is_none() && self.nodes.len() == 1 && self.successor.is_none()
    }

    /// The backups taken at `as_of` or before, newest first.
    pub(crate) fn backups_until(
        &self,
        as_of: Option<Timestamp>,
    ) -> impl Iterator<Item = &(Timestamp, String)> {
        self.backups.iter().filter(move |(taken, _)| as_of.is_none_or(|limit| *taken <= limit))
    }
}

/// The clusters that left something, by their ids.
///
/// # Errors
/// The store's.
pub(crate) async fn clusters(
    store: &dyn ObjectStore,
) -> Result<BTreeMap<String, Left>, StoreError> {
    let mut clusters: BTreeMap<String, Left> = BTreeMap::new();
    let mut succeeded = Vec::new();
    for found in list_all(store, CLUSTERS).await? {
        let Some((cluster, place)) = places::parse(&found.name) else { continue };
        if place == Place::Successor {
            succeeded.push(cluster.clone());
        }
        clusters.entry(cluster).or_default().add(place, found);
    }
    for cluster in succeeded {
        let successor = Successor::read(store, &cluster).await?;
        if let Some(left) = clusters.get_mut(&cluster) {
            left.successor = successor;
        }
    }
    Ok(clusters)
}

/// Which of them cluster `me` is to restore. `wanted` is a cluster id, or the name of one incarnation.
///
/// # Errors
/// There is none, it is not clear which, or another cluster has its topics.
pub(crate) fn choose(
    clusters: &BTreeMap<String, Left>,
    me: &str,
    wanted: Option<&str>,
    as_of: Option<Timestamp>,
) -> Result<String, Refusal> {
    let has_backup = |id: &str| clusters.get(id).is_some_and(|left| !left.backups.is_empty());
    // Who noted that it takes a place, and was lost before it had anything, has taken none; but somebody
    // else may have taken that one's.
    let heir = |id: &str| {
        let next = |id: &&str| Some(&*clusters.get(*id)?.successor.as_ref()?.cluster);
        let line = std::iter::successors(next(&id), next).take(clusters.len());
        line.take_while(|id| *id != me).find(|id| has_backup(id)).map(str::to_owned)
    };
    let others: Vec<&str> =
        clusters.keys().map(String::as_str).filter(|id| *id != me && has_backup(id)).collect();
    if others.is_empty() {
        return Err(Refusal::Nothing);
    }
    let mut matching = others.clone();
    if let Some(wanted) = wanted {
        matching.retain(|name| places::has_cluster_id(name, wanted));
        if matching.is_empty() {
            let (wanted, others) = (wanted.to_owned(), describe(clusters, &others));
            return Err(Refusal::Unknown { wanted, others });
        }
    }
    let all = describe(clusters, &matching);
    matching.retain(|name| clusters[*name].backups_until(as_of).next().is_some());
    let free: Vec<&str> = matching.iter().copied().filter(|id| heir(id).is_none()).collect();
    let chosen = match (free.as_slice(), wanted) {
        ([only], _) => only,
        // Circles of successors cannot be: each restored one that had a backup.
        ([], _) => *matching.first().ok_or(Refusal::NoneSoOld(all))?,
        (several, Some(wanted)) if several.contains(&wanted) => wanted,
        (several, _) => return Err(Refusal::Several(describe(clusters, several))),
    };
    match heir(chosen) {
        Some(by) => Err(Refusal::Succeeded { of: chosen.to_owned(), by }),
        None => Ok(chosen.to_owned()),
    }
}

/// Names with the times of their backups, by which a person tells clusters with one id apart.
fn describe(clusters: &BTreeMap<String, Left>, names: &[&str]) -> String {
    let time = |backup: Option<&(Timestamp, String)>| {
        let time = backup.and_then(|(taken, _)| jiff::Timestamp::from_millisecond(taken.0).ok());
        time.map(|time| time.to_string()).unwrap_or_default()
    };
    let described = names.iter().map(|name| {
        let backups = &clusters[*name].backups;
        format!("{name} (backups from {} to {})", time(backups.last()), time(backups.first()))
    });
    described.collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn left(backups: usize, successor: Option<&str>) -> Left {
        Left {
            backups: (0..backups).map(|at| (Timestamp(at as i64), String::new())).collect(),
            successor: successor.map(|id| Successor::new(id, Timestamp(0))),
            ..Left::default()
        }
    }

    #[test]
    fn clusters_with_one_id_are_told_apart_by_name_or_by_time() {
        let (first, second) = ("c_000000000000000b", "c_000000000000000a");
        let at =
            |taken| Left { backups: vec![(Timestamp(taken), String::new())], ..Left::default() };
        let mut all =
            BTreeMap::from([(first.to_owned(), at(1_000)), (second.to_owned(), at(5_000))]);
        let Err(Refusal::Several(text)) = choose(&all, "me", Some("c"), None) else { panic!() };
        assert!(text.contains("c_000000000000000b (backups from 1970-01-01T00:00:01Z"), "{text}");
        assert_eq!(choose(&all, "me", Some(first), None).unwrap(), first);
        assert_eq!(choose(&all, second, Some("c"), None).unwrap(), first, "into the same id");
        assert_eq!(choose(&all, "me", None, Some(Timestamp(4_999))).unwrap(), first);
        assert!(matches!(
            choose(&all, "me", None, Some(Timestamp(999))),
            Err(Refusal::NoneSoOld(_))
        ));

        // A cluster from before incarnations is named by its id alone.
        all.insert("c".to_owned(), at(1));
        assert_eq!(choose(&all, "me", Some("c"), None).unwrap(), "c");
        all.insert("c".to_owned(), left(1, Some(first)));
        assert_eq!(choose(&all, second, Some("c"), None).unwrap(), first, "it was restored since");
    }

    #[test]
    fn the_cluster_that_nobody_went_on_with_is_restored() {
        let all = |of: &[(&str, Left)]| {
            of.iter().map(|(id, left)| ((*id).to_owned(), left.clone())).collect::<BTreeMap<_, _>>()
        };
        let chosen = |of: &[(&str, Left)], wanted| choose(&all(of), "me", wanted, None);
        let ok = |id: &str| Ok(id.to_owned());
        let own = ("me", left(1, None));
        assert_eq!(chosen(&[own.clone(), ("a", left(0, None))], None), Err(Refusal::Nothing));
        assert_eq!(chosen(&[own.clone(), ("a", left(2, None))], None), ok("a"));
        let line = [("a", left(1, Some("b"))), ("b", left(1, None)), own.clone()];
        assert_eq!(chosen(&line, None), ok("b"));
        let succeeded = Refusal::Succeeded { of: "a".to_owned(), by: "b".to_owned() };
        assert_eq!(chosen(&line, Some("a")), Err(succeeded));
        let begun = [("a", left(1, Some("b"))), ("b", left(0, None)), own.clone()];
        assert_eq!(chosen(&begun, None), ok("a"), "b was lost before it had anything");
        let after = [("a", left(1, Some("b"))), ("b", left(0, Some("c"))), ("c", left(1, None))];
        assert_eq!(chosen(&after, None), ok("c"), "who took the place of b has that of a");
        assert_eq!(chosen(&[("a", left(1, Some("me"))), own.clone()], None), ok("a"), "go on");
        let two = [("a", left(1, None)), ("b", left(1, None)), own];
        assert!(matches!(chosen(&two, None), Err(Refusal::Several(_))));
        assert_eq!(chosen(&two, Some("b")), ok("b"));
        assert!(matches!(chosen(&two, Some("c")), Err(Refusal::Unknown { .. })));
    }

    #[test]
    fn the_ends_of_a_clean_shutdown_are_exact_until_there_is_a_successor() {
        let node = Found { name: String::new(), bytes: 1, written: Timestamp(1) };
        for (successor, is_exact) in [(None, true), (Some("b"), false)] {
            let mut stopped = left(1, successor);
            stopped.add(Place::Node(NodeId(1)), node.clone());
            assert_eq!(stopped.has_exact_ends(), is_exact);
        }
    }
}
