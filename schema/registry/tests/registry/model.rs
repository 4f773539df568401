//! Random operations against a simple model, with compactions and restores in between.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use serde_json::{Value, json};

use crate::server::{Server, for_each_seed, schema, with};

const SUBJECTS: [&str; 4] = ["a", "b", ":.eu:a", ":.eu:b"];

#[derive(Clone, Copy)]
struct Entry {
    schema: i32,
    id: i32,
    deleted: bool,
}

#[derive(Default)]
struct Model {
    versions: BTreeMap<(&'static str, i32), Entry>,
    highest_ids: [i32; 2],
}

fn context(subject: &str) -> usize {
    usize::from(subject.starts_with(':'))
}

impl Model {
    fn of(&self, subject: &'static str) -> impl DoubleEndedIterator<Item = (i32, Entry)> {
        self.versions.range((subject, 0)..(subject, i32::MAX)).map(|(key, entry)| (key.1, *entry))
    }

    fn register(&mut self, subject: &'static str, schema: i32) -> i32 {
        if let Some((_, live)) =
            self.of(subject).find(|entry| entry.1.schema == schema && !entry.1.deleted)
        {
            return live.id;
        }
        let number = self.of(subject).next_back().map_or(1, |last| last.0 + 1);
        let known = self
            .versions
            .iter()
            .find(|(key, version)| context(key.0) == context(subject) && version.schema == schema);
        let highest = &mut self.highest_ids[context(subject)];
        let id = known.map_or(*highest + 1, |known| known.1.id);
        *highest = id.max(*highest);
        self.versions.retain(|key, entry| key.0 != subject || entry.id != id);
        self.versions.insert((subject, number), Entry { schema, id, deleted: false });
        id
    }

    fn import(&mut self, server: &mut Server, subject: &'static str, number: i32) {
        let id = self.highest_ids[context(subject)] + 3;
        server.send("PUT", &format!("/mode/{subject}?force=true"), &json!({"mode": "IMPORT"}));
        server.register(subject, &with(with(schema(-id), "id", id), "version", number));
        server.delete(&format!("/mode/{subject}"));
        self.versions.entry((subject, number)).or_insert_with(|| {
            self.highest_ids[context(subject)] = id;
            Entry { schema: -id, id, deleted: false }
        });
    }

    fn step(&mut self, server: &mut Server, rng: &mut Rng) {
        let subject = rng.choice(SUBJECTS).unwrap();
        let number = rng.i32(1..5);
        let only = rng.bool().then_some(number);
        let suffix = only.map(|number| format!("/versions/{number}")).unwrap_or_default();
        let chosen =
            |key: &(&str, i32)| key.0 == subject && only.is_none_or(|number| number == key.1);
        match rng.u8(..16) {
            0..3 => assert_eq!(
                server.register(subject, &schema(number))["id"],
                self.register(subject, number)
            ),
            3 => self.import(server, subject, number),
            4..8 => {
                server.delete(&format!("/subjects/{subject}{suffix}"));
                self.versions.iter_mut().for_each(|(key, entry)| entry.deleted |= chosen(key));
            }
            8..12 => {
                server.delete(&format!("/subjects/{subject}{suffix}?permanent=true"));
                if self.versions.iter().all(|(key, entry)| !chosen(key) || entry.deleted) {
                    self.versions.retain(|key, _| !chosen(key));
                }
            }
            12 => {
                server.send(
                    "PUT",
                    &format!("/config/{subject}"),
                    &json!({"compatibility": "FULL"}),
                );
                server.delete("/contexts/.eu");
            }
            13 if number == 1 => {
                *server = Server::load(Server::load(server.export()).state.restore_records(10));
                self.highest_ids[0] += 10;
                self.highest_ids[1] += if self.highest_ids[1] > 0 { 10 } else { 0 };
            }
            _ => {
                let before = server.clone();
                server.compact();
                assert_eq!(server.export(), before.export());
                assert_eq!(server.state.counts(), before.state.counts());
            }
        }
    }

    fn check(&self, server: &mut Server) {
        let listed = server.get("/schemas?deleted=true&subjectPrefix=:*:");
        let row = |version: &Value| {
            json!([version["subject"], version["version"], version["id"], version["deleted"]])
        };
        let expected = self
            .versions
            .iter()
            .map(|(key, version)| json!([key.0, key.1, version.id, version.deleted]));
        assert_eq!(
            Vec::from_iter(listed.as_array().unwrap().iter().map(row)),
            Vec::from_iter(expected)
        );
        let ids =
            BTreeSet::from_iter(self.versions.iter().map(|entry| (context(entry.0.0), entry.1.id)));
        let live = Vec::from_iter(
            self.versions.iter().filter(|entry| !entry.1.deleted).map(|entry| entry.0.0),
        );
        let counts = server.state.counts();
        assert_eq!((counts.schemas, counts.versions), (ids.len(), live.len()));
        assert_eq!(counts.subjects, BTreeSet::from_iter(live).len());
    }
}

#[test]
fn ids_are_never_reused_and_deleted_versions_never_return() {
    for_each_seed(|rng| {
        let (mut model, mut server) = (Model::default(), Server::default());
        for _ in 0..300 {
            model.step(&mut server, rng);
            model.check(&mut server);
        }
    });
}
