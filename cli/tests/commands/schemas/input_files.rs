//! Tests that commands read files as people save them, and report what they skip or adjust.

use super::Dev;

const SERVER: &str = "--bootstrap-server $OTTLA_BOOTSTRAP_SERVERS";

/// Runs each command with its input both as stdin and as the file `in`. Lists all unexpected results.
#[track_caller]
fn check(dev: &Dev, cases: &[(&str, &str, &str)]) {
    let failed = cases.iter().filter_map(|(input, command, expected)| {
        dev.write("in", input);
        let text = dev.run(&format!("(ottla {command}) <in 2>&1; echo exit $?"), 0);
        let is_expected = expected.split('…').all(|part| text.contains(part));
        (!is_expected).then(|| format!("{input:?} | {command}: no {expected:?} in {text:?}\n"))
    });
    let failed: String = failed.collect();
    assert!(failed.is_empty(), "{failed}");
}

#[test]
fn records_have_any_line_endings_and_adjustments_are_reported() {
    let kafka = format!("kafka-console-producer {SERVER} --topic t");
    let (json, config) =
        ("produce t --input json", format!("{kafka} --reader-config in </dev/null"));
    check(
        &Dev::start(&[]),
        &[
            ("a\rb\rc\r", "produce t", "3 records"),
            ("d\re\r", &kafka, "exit 0"),
            ("{\"value\":\"f\"}\r{\"value\":\"g\"}\r", json, "2 records"),
            ("h\ni\rj\n", "produce t", "line 2 of stdin: a carriage return"),
            ("k\r\r\nl\rm\r\r\n", "produce t", "2 records"),
            ("m\rn\n", "produce t --input raw", "1 record"),
            ("", "consume t -e -f %v,", "a,b,c,d,e,f,g,h,i\rj,k\r,l\rm\r,m\rn,"),
            ("a\n\u{feff}b\n", "produce t", "line 2 of stdin: a byte order mark"),
            ("\u{feff}a\n", &kafka, "byte order mark"),
            ("a\0\n\0", &kafka, "UTF-16"),
            (r#"{"timestamp":-5}"#, json, "negative timestamp"),
            (r#"{"value":1,"value":2}"#, json, "given twice"),
            (r#"{"decoded":{"value":1}}"#, json, "a tombstone"),
            ("{}", "produce t --input json --null x", "no effect"),
            ("parse.key=yes\nkey.separator=':'", &config, "counts as false…line 2…quotes"),
        ],
    );
}

#[test]
fn an_offsets_file_loses_no_line_without_a_warning() {
    let dev = Dev::start(&[]);
    dev.run("seq 5 | ottla produce t", 0);
    let reset = format!(
        "kafka-consumer-groups {SERVER} --group g --reset-offsets --from-file in --dry-run --export"
    );
    check(
        &dev,
        &[
            ("\u{feff}g,t,0,2\r\n", &reset, "t,0,2\n"),
            ("t,0,1\rt,0,3\r,,\r", &reset, "t,0,3\n…line 2: this replaces"),
            ("t,0,9\n", &reset, "offset 9 is outside the log; using 5"),
            ("t,0,1,000\n", &reset, "line 1 is for the group 't'…no line for the group 'g'"),
            ("\nt;0;1\n", &reset, "line 2: write topic,partition,offset"),
        ],
    );
}

#[test]
fn credentials_and_settings_report_their_extra_lines() {
    let dev = Dev::start(&[]);
    let registry = format!("schema list --registry {} --registry-auth in", dev.url);
    let config = "topic list --command-config in";
    check(
        &dev,
        &[
            ("Bearer token\r", &registry, "exit 0"),
            ("ann:a\nbob:b\n", &registry, "several lines…exit 2"),
            ("secret \rnote\r", "user set ann", "first line…white space…exit 0"),
            ("# note\nsecret\n", "user set bob --password-file in", "first line…exit 0"),
            ("client.id=a\nclient.id=b\n", config, "line 2 replaces an earlier line"),
            (
                "log.dirs=a\nlog.dirs=b\n",
                "config check in",
                "in:2: replaces the value on line 1…exit 0",
            ),
            ("client.id=a\rsasl.password=a\\b\r", config, "a backslash starts an escape"),
        ],
    );
}

#[test]
fn protobuf_records_keep_their_message_and_unknown_fields() {
    let proto = "// Events\rsyntax = 'proto3';\rmessage Created { int32 id = 1; bool new = 2; }\r\
                 message Deleted { int32 id = 1; }\r";
    let register = "schema register t-value in --type protobuf";
    let record = "\0\0\0\0\x01\0\x08\x07\x78\x01";
    check(
        &Dev::start(&[]),
        &[
            (proto, register, "registered"),
            (&proto.replace('\r', "\n"), register, "exists"),
            (record, "produce t --input raw", "1 record"),
            ("", "consume t -e >out && ottla produce t <out", "1 record"),
            ("", "consume t -e --raw -f %v", &record.repeat(2)),
            (r#"{"id":7}"#, "produce t", "Created or Deleted…--value-message…exit 1"),
            (r#"{"id":7}"#, "produce t --value-message Created", "1 record"),
            (r#"{"new":true,"new":false}"#, "produce t", "given twice…exit 1"),
            ("{}\n\n", "produce t", "line 2 of stdin: blank lines are skipped…1 record"),
            (r#"{"type":"int","type":"long"}"#, "schema register a in --type avro", "given twice"),
        ],
    );
}

#[test]
fn a_guessed_schema_type_is_reported() {
    let dev = Dev::start(&[]);
    dev.write("key.json", r#"{"type":"string"}"#);
    dev.prints("ottla schema register t-key key.json", 0, "is read as a JSON Schema");
}

#[test]
fn a_printed_tombstone_does_not_become_a_string() {
    check(
        &Dev::start(&[]),
        &[
            (r#""string""#, "schema register t-value in --type avro", "registered"),
            (r#""string""#, "schema register t-key in --type avro", "exit 0"),
            ("N\n\"\"\n", "produce t --null N", "2 records"),
            ("", "consume t -e >out && ottla produce t <out", "null or an empty string…exit 1"),
            ("", "produce t --null '' <out", "2 records"),
            ("", "consume t -e -f '[%v]'", r#"[][""][][""]exit 0"#),
            (":a\n", "produce t -k :", "an empty key…--null-key ''…exit 1"),
            (":a\n", "produce t -k : --null-key ''", "1 record"),
        ],
    );
}

#[test]
fn a_printed_nested_message_does_not_become_its_parent() {
    let proto = "syntax = 'proto3'; message User { string name = 1; string key = 2; \
                 map<string, string> labels = 3; message Tag { string name = 1; } }";
    check(
        &Dev::start(&[]),
        &[
            (proto, "schema register t-value in --type protobuf", "registered"),
            (r#"{"name":"a"}"#, "produce t --value-message User.Tag", "1 record"),
            ("", "consume t -e >out && ottla produce t <out", "User or User.Tag…exit 1"),
            // A map's entry is not a message of its own.
            (r#"{"key":"a"}"#, "produce t", "1 record"),
        ],
    );
}
