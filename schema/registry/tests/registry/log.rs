//! Taking over a log that other registries wrote, or that lost records.

use ottla_registry::Record;
use serde_json::{Value, json};

use crate::server::{Server, referring, schema, with};

fn record(key: &Value, value: &Value) -> Record {
    Record {
        key: key.to_string().into(),
        value: (!value.is_null()).then(|| value.to_string().into()),
    }
}

/// Version 1 of a subject, under a key in Redpanda's encoding.
fn version(subject: &str, seq: i32, value: &Value) -> Record {
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1});
    record(&with(with(key, "seq", seq), "node", 0), value)
}

#[test]
fn a_deletion_covers_every_encoding_of_a_key() {
    let value = with(schema(1), "id", 7);
    let key = json!({"keytype": "CONFIG", "subject": null, "magic": 0});
    let config = record(&key, &json!({"compatibilityLevel": "NONE"}));
    let mut server = Server::load([version("s", 1, &value), version("s", 2, &value), config]);
    assert_eq!(server.delete("/config")["compatibilityLevel"], "NONE");
    server.delete("/subjects/s/versions/1");
    server.delete("/subjects/s/versions/1?permanent=true");
    server.compact();
    assert_eq!(server.log.len(), 1, "only the highest id remains");
    assert_eq!(server.register("s", &schema(2))["id"], 8);
}

#[test]
fn the_next_write_completes_a_deletion_that_lacks_tombstones() {
    let subject_record =
        |keytype| record(&json!({"keytype": keytype, "subject": "s"}), &json!({"version": 1}));
    let cleared = vec![subject_record("DELETE_SUBJECT"), subject_record("CLEAR_SUBJECT")];
    for deletion in [vec![version("s", 2, &Value::Null)], cleared] {
        let original = version("s", 1, &with(schema(1), "id", 7));
        let mut server = Server::load([original.clone()].into_iter().chain(deletion));
        assert_eq!(server.get("/subjects?deleted=true"), json!([]));
        server.register(":.eu:t", &schema(2));
        server.compact();
        assert!(!server.log.contains(&original));
        assert_eq!(server.register("s", &schema(3))["id"], 8);
    }
}

#[test]
fn unknown_records_are_skipped_but_their_ids_are_not_reused() {
    let mut server = Server::default();
    let xml = version("s", 1, &json!({"id": 7, "schemaType": "XML", "schema": "<a/>"}));
    for record in [xml, record(&json!({"keytype": "NEW"}), &json!({}))] {
        assert!(server.state.apply(&record.key, record.value.as_deref()).is_err());
    }
    assert_eq!(server.state.counts().skipped_records, 2);
    assert_eq!(server.register("t", &schema(1))["id"], 8);
}

#[test]
fn stored_text_is_served_and_found_as_it_is() {
    for (stored, sent) in [("{invalid", "{invalid"), (r#"{"type": "int"}"#, r#""int""#)] {
        let mut server = Server::load([version("s", 1, &json!({"id": 7, "schema": stored}))]);
        assert_eq!(server.get("/schemas/ids/7")["schema"], stored);
        assert_eq!(server.register("s", &json!({"schema": sent}))["id"], 7);
        assert_eq!(server.register("s", &json!({"schema": "\"null\""}))["error_code"], 40901);
    }
}

#[test]
fn a_cycle_of_references_is_followed_once() {
    let mut server = Server::load([
        version("a", 1, &with(referring(1, "b"), "id", 1)),
        version("b", 2, &with(referring(2, "a"), "id", 2)),
    ]);
    assert_eq!(server.get("/schemas/ids/1?format=resolved")["subject"], "a");
    server.authorizer = Some(|_| false);
    assert_eq!(server.get("/schemas/ids/1")["error_code"], 40301);
}

#[test]
fn ids_do_not_wrap_around() {
    let server = Server::load([version("s", 1, &with(schema(1), "id", i32::MAX - 1))]);
    let mut restored = Server::load(server.state.restore_records(10));
    assert_eq!(restored.register("s", &schema(2))["error_code"], 42205);
}

#[test]
fn each_unclean_election_leaves_one_gap_in_every_context() {
    let survivor = Server::load([version("s", 1, &with(schema(1), "id", 7))]);
    // The second election loses everything that was written after the first.
    for (unclean_elections, gap) in [(1, 10_000), (2, 20_000)] {
        let mut server = Server { unclean_elections, ..survivor.clone() };
        // Neither a known id nor an imported one uses up the gap.
        assert_eq!(server.register("known", &schema(1))["id"], 7);
        server.send("PUT", "/mode/lost", &json!({"mode": "IMPORT"}));
        assert_eq!(server.register("lost", &with(schema(2), "id", 8))["id"], 8);
        assert_eq!(server.register("t", &schema(3))["id"], gap + 9);
        assert_eq!(server.register("t", &schema(4))["id"], gap + 10);
        server.delete("/subjects/t");
        server.delete("/subjects/t?permanent=true");
        server.compact();
        assert_eq!(server.register("t", &schema(5))["id"], gap + 11);
        assert_eq!(server.register(":.lost:t", &schema(1))["id"], gap + 1);
        assert_eq!(Server::load(server.export()).register("t", &schema(6))["id"], gap + 12);
    }
}

#[test]
fn each_failover_of_a_copied_log_leaves_one_gap() {
    let mut server = Server::load([version("s", 1, &with(schema(1), "id", 7))]);
    server.failover_offset = Some(1);
    assert_eq!(server.register("t", &schema(2))["id"], 10_008);
    server.compact();
    assert_eq!(server.register("t", &schema(3))["id"], 10_009);
    // Other clusters copy this log: one is promoted, and the next fails over.
    server.failover_offset = None;
    assert_eq!(server.register("t", &schema(4))["id"], 10_010);
    server.failover_offset = Some(5);
    assert_eq!(server.register("t", &schema(5))["id"], 20_011);
}

#[test]
fn a_context_that_the_backup_lacks_skips_ids_too() {
    let backup = Server::load([version("s", 1, &with(schema(1), "id", 7))]);
    let restored = Server::load(backup.state.restore_records(10_000));
    for (unclean_elections, gap) in [(0, 10_000), (1, 20_000)] {
        let mut server = Server { earlier_losses: 1, unclean_elections, ..restored.clone() };
        assert_eq!(server.register("t", &schema(2))["id"], gap + 8);
        assert_eq!(server.register(":.lost:t", &schema(1))["id"], gap + 1);
        assert_eq!(server.register(":.lost:u", &schema(2))["id"], gap + 2);
    }
}
