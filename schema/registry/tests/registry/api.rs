//! Behaviour that the recordings do not cover.

use ottla_registry::{DEFAULT_CONTEXT, HttpRequest, limits};
use ottla_schema::wire::SchemaId;
use serde_json::{Value, json};

use crate::server::{Server, referring, schema, with};

#[test]
fn a_refusal_names_the_field_and_the_fix() {
    let avro = |fields| {
        let text = json!({"type": "record", "name": "R", "fields": fields}).to_string();
        json!({"schema": text})
    };
    let object = |properties| {
        let text = json!({"type": "object", "properties": properties}).to_string();
        json!({"schemaType": "JSON", "schema": text})
    };
    for (old, new, fix) in [
        (avro(json!([])), avro(json!([{"name": "email", "type": "int"}])), "default"),
        (object(json!({})), object(json!({"email": {"type": "string"}})), "LENIENT"),
    ] {
        let mut server = Server::default();
        server.register("s", &old);
        let refusal = server.register("s", &new).to_string();
        let (problem, advice) = refusal.split_once("Fix:").unwrap();
        assert!(problem.contains("email") && advice.contains(fix), "{refusal}");
    }
}

#[test]
fn generated_code_finds_its_schema() {
    let proto = |field| {
        let text = format!("syntax = \"proto3\"; package p; message M {{ {field}; }}");
        json!({"schemaType": "PROTOBUF", "schema": text})
    };
    let mut server = Server::default();
    server.register("s", &proto("M next_m = 1"));
    server.register("generated", &proto(".p.M next_m = 1 [json_name = \"nextM\"]"));
    let descriptor = server.get("/schemas/ids/2?format=serialized");
    assert_eq!(server.send("POST", "/subjects/s", &descriptor)["id"], 1);
    assert_eq!(server.send("POST", "/subjects/s", &proto("M other = 1"))["error_code"], 40403);
}

#[test]
fn rules_are_merged_inherited_and_part_of_the_identity() {
    let rules = |name| json!({"domainRules": [{"name": name, "type": "CEL", "tags": null}]});
    let mut server = Server::default();
    server.register("plain", &schema(1));
    server.send("PUT", "/config/s", &json!({"overrideRuleSet": rules("b")}));
    let first = server.register("s", &with(schema(1), "ruleSet", rules("a")));
    assert_eq!(first["id"], 2);
    assert_eq!([0, 1].map(|n| &first["ruleSet"]["domainRules"][n]["name"]), ["a", "b"]);
    server.compact();
    assert_eq!(server.register("s", &schema(1)), first);
    assert_eq!(server.register("s", &schema(2))["ruleSet"], first["ruleSet"]);
}

#[test]
fn a_retry_with_a_version_number_adds_no_version() {
    let mut server = Server::default();
    for body in [with(schema(1), "version", 1), with(schema(2), "version", -1), schema(3)] {
        let first = server.register("s", &body);
        assert_eq!(first["metadata"]["properties"]["confluent:version"], first["id"].to_string());
        assert_eq!(server.register("s", &body), first);
    }
}

#[test]
fn schemas_with_the_same_guid_get_different_ids() {
    let mut server = Server::default();
    let body = |properties: Value| with(schema(1), "metadata", json!({"properties": properties}));
    let first = server.register("s", &body(json!({"ab": "c"})));
    let second = server.register("s", &body(json!({"a": "bc"})));
    assert_eq!(first["guid"], second["guid"]);
    assert_ne!(first["id"], second["id"]);
}

#[test]
fn registering_a_deleted_schema_again_keeps_its_referenced_version() {
    let mut server = Server::default();
    server.register("a", &schema(1));
    server.register("b", &referring(2, "a"));
    server.delete("/subjects/b");
    server.delete("/subjects/a");
    server.register("a", &schema(1));
    assert_eq!(server.get("/subjects/a/versions?deleted=true"), json!([1, 2]));
}

#[test]
fn a_lookup_by_id_gives_subjects_and_transitive_references() {
    let mut server = Server::default();
    server.register(":.eu:a", &schema(1));
    server.register(":.eu:b", &referring(2, "a"));
    let snapshot = server.state.clone();
    server.register(":.eu:c", &referring(3, "b"));
    server.register(":.eu:d", &referring(3, "b"));
    let id = SchemaId::Number(3);
    assert!(snapshot.schema(".eu", id).is_none());
    assert!(server.state.schema(DEFAULT_CONTEXT, id).is_none());
    for id in [id, SchemaId::Guid(server.state.schema(".eu", id).unwrap().guid())] {
        assert!(server.state.schema_in_subject("b", id).is_none());
        let found = server.state.schema_in_subject("d", id).unwrap();
        assert!(found.subjects().eq([":.eu:c", ":.eu:d"]));
        assert!(found.source().unwrap().imports().iter().map(|import| import.name).eq(["a", "b"]));
    }
}

#[test]
fn an_id_outside_the_requested_subject_is_provisional() {
    let mut server = Server::default();
    server.register("s", &schema(1));
    for (query, provisional) in [("", false), ("subject=s", false), ("subject=t", true)] {
        assert_eq!(server.get(&format!("/schemas/ids/1?{query}"))["subject"], "s");
        assert_eq!(server.provisional, provisional, "{query}");
    }
}

#[test]
fn requests_beyond_the_limits_change_nothing() {
    let mut server = Server::default();
    let body = &vec![b' '; limits::BODY_BYTES + 1];
    let large = HttpRequest { method: "POST", path: "/subjects/s", body, ..Default::default() };
    assert_eq!(server.http(large).status, 413);
    for name in ["__ottla_highest_id", &"s".repeat(limits::SUBJECT_BYTES + 1)] {
        assert_eq!(server.register(name, &schema(1))["error_code"], 42208);
        assert_eq!(server.send("PUT", &format!("/config/{name}"), &json!({}))["error_code"], 42208);
    }
    assert!(server.log.is_empty());
}
