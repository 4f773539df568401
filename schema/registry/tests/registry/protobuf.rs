//! Finding a Protobuf schema whose submitted and stored forms differ.

use ottla_registry::Record;
use serde_json::{Value, json};

use crate::server::Server;

fn body(text: &str) -> Value {
    json!({"schemaType": "PROTOBUF", "schema": text})
}

#[test]
fn only_a_descriptor_is_found_without_its_custom_options() {
    let text = "syntax = 'proto3'; import 'google/protobuf/descriptor.proto';
        extend google.protobuf.FieldOptions { bool pii = 50000; }
        message M { string email = 1 [(pii) = true]; }";
    let mut server = Server::default();
    server.register("a", &body(text));
    let descriptor = server.get("/schemas/ids/1?format=serialized");
    let descriptor = body(descriptor["schema"].as_str().unwrap());
    assert_eq!(server.send("POST", "/subjects/a", &descriptor)["id"], 1);
    let other = body(&text.replace("true", "false"));
    assert_eq!(server.send("POST", "/subjects/a", &other)["error_code"], 40403);
}

#[test]
fn a_schema_that_is_stored_in_its_legacy_form_keeps_its_id() {
    let default = |text| format!("message M {{ optional string s = 1 [default = '{text}']; }}");
    // The descriptor of `message M { optional group G = 2 {} }`.
    let group = "IhkKAU0SDwoBZxgCIAEoCjIELk0uRxoDCgFH";
    for (stored, sent) in [
        (&*default("Ã©"), &*default(r"\303\251")),
        ("message M { optional .M.G g = 2; message G {} }", group),
    ] {
        let mut server = Server::default();
        server.register("a", &body(stored));
        for path in [
            "/subjects/a",
            "/subjects/a/versions?normalize=true",
            "/subjects/a/versions",
            "/subjects/b/versions",
        ] {
            assert_eq!(server.send("POST", path, &body(sent))["id"], 1, "{path} {sent}");
        }
    }
}

const OPTIONS: &str = "import 'google/protobuf/descriptor.proto';
    message O { extensions 1 to 9; } extend O { optional int32 e = 1; }
    extend google.protobuf.FileOptions { optional O o = 50000; }";

/// A schema, the query of its registration, and a part of its text today and in release 0.2.0.
fn respelled() -> [(String, &'static str, &'static str, &'static str); 7] {
    let field = |ty, default| format!("message M {{ optional {ty} f = 1 [default = {default}]; }}");
    let enumeration = |last| format!("enum E {{ reserved 5 to {last}; A = 0; B = 700000000; }}");
    [
        (field("string", r"'a\0001'"), "", r"a\0001", "a\x001"),
        (field("string", r"'\303\251\0'"), "?normalize=true", r"é\000", "é\0"),
        (field("double", "9e19"), "?normalize=true", "9E19", "90000000000000000000"),
        (format!("{OPTIONS} option (o).(.e) = 1;"), "?normalize=true", "[e]", "[.e]"),
        (enumeration(600_000_000), "", "to 600000000", "to max"),
        (enumeration(536_870_911), "?normalize=true", "to 536870911", "to max"),
        ("message M { reserved 600000000 to 700000000; }".to_owned(), "", "to 700000000", "to max"),
    ]
}

#[test]
fn a_spelling_that_protoc_refuses_is_not_stored_but_keeps_its_id() {
    for (sent, query, today, earlier) in respelled() {
        let mut server = Server::default();
        let register = format!("/subjects/a/versions{query}");
        let reply = server.send("POST", &register, &body(&sent));
        let text = reply["schema"].as_str().unwrap();
        assert!(text.contains(today) && !text.contains(earlier), "{text}");

        let stored = text.replace(today, earlier);
        let key = json!({"keytype": "SCHEMA", "subject": "a", "version": 1, "magic": 1});
        let mut value = body(&stored);
        (value["subject"], value["version"], value["id"]) = (json!("a"), json!(1), json!(7));
        let (key, value) = (key.to_string().into(), Some(value.to_string().into()));
        let mut server = Server::load([Record { key, value }]);
        for path in ["/subjects/a", &register, &format!("/subjects/b/versions{query}")] {
            for text in [&sent, &stored] {
                let reply = server.send("POST", path, &body(text));
                assert_eq!((&reply["id"], &reply["schema"]), (&json!(7), &json!(stored)), "{path}");
            }
        }
    }
}

#[test]
fn an_import_keeps_a_nul_and_with_it_the_guid() {
    let mut server = Server::default();
    server.send("PUT", "/mode", &json!({"mode": "IMPORT"}));
    let text = "\nmessage M {\n  optional string f = 1 [default = \"\0\"];\n}\n";
    let mut request = body(text);
    request["id"] = json!(7);
    assert_eq!(server.send("POST", "/subjects/a/versions", &request)["schema"], text);
}
