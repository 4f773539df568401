//! Tests of parsing JSON records written by Ottla, by hand and by other tools.

use ottla_client::records::RecordView;

use super::*;
use crate::record::json::line;

fn header(name: &str, value: Option<&[u8]>) -> Header {
    (name.to_owned(), value.map(<[u8]>::to_vec))
}

fn parse_error(line: &str) -> String {
    parse(line.as_bytes()).expect_err("refused")
}

#[test]
fn reading_is_the_inverse_of_writing() {
    let all: Vec<u8> = (0..=255).collect();
    let values: [Option<&[u8]>; 6] = [
        None,
        Some(b""),
        Some(&all),
        Some(br#"{"base64":"YQ=="}"#),
        Some(br#"{"hex":"ff"}"#),
        Some("\u{feff}\u{fffd}\r\n\0".as_bytes()),
    ];
    for value in values {
        let record = RecordView {
            topic: "t",
            partition: 3,
            offset: 42,
            epoch: 0,
            timestamp: 7,
            key: value,
            value,
            headers: vec![(b"a", value), (b"a", None)],
        };
        let expected = JsonRecord {
            is_key_document: false,
            is_value_document: false,
            topic: Some("t".to_owned()),
            partition: Some(3),
            timestamp: Some(7),
            key: value.map(<[u8]>::to_vec),
            value: value.map(<[u8]>::to_vec),
            headers: vec![header("a", value), header("a", None)],
            is_exported: true,
            warning: None,
        };
        assert_eq!(parse(line(&record).as_bytes()), Ok(expected));
    }
}

#[test]
fn hand_written_lines_are_read() {
    let read = parse(br#"{"key":1,"value":{"a":[1]},"headers":{"h":"x"}}"#).expect("read");
    assert_eq!(read.key.as_deref(), Some(&b"1"[..]));
    assert_eq!(read.value.as_deref(), Some(&br#"{"a":[1]}"#[..]));
    assert_eq!(read.headers, [header("h", Some(b"x"))]);
    let document = r#"{"id":123456789012345678901, "price":1.10}"#;
    let line =
        format!(r#"{{"key":1.50,"value":{document},"headers":[{{"key":"h","value":1.0}}]}}"#);
    let read = parse(line.as_bytes()).expect("read");
    assert_eq!(read.value.as_deref(), Some(document.as_bytes()), "as it stands");
    assert_eq!(read.key.as_deref(), Some(&b"1.50"[..]));
    assert_eq!(read.headers, [header("h", Some(b"1.0"))]);
    let without_value = JsonRecord { warning: Some(NO_VALUE), ..JsonRecord::default() };
    assert_eq!(parse(b"{\"key\":null}\r"), Ok(without_value));
    assert_eq!(parse(br#"{"value":null}"#), Ok(JsonRecord::default()));
}

#[test]
fn errors_name_the_invalid_part() {
    for (wrong, part) in [
        ("{\0}\0", "UTF-16"),
        ("[", "one record per line"),
        ("[]", "object"),
        ("{", "not JSON"),
        (r#"{"vaule":1}"#, "vaule"),
        (r#"{"value":{"base64":"!"}}"#, "base64"),
        (r#"{"partition":"x"}"#, "partition"),
        (r#"{"value":"\ud800"}"#, "not valid Unicode"),
        (r#"{"headers":[{"key":"h","stringValue":"x"}]}"#, "stringValue"),
        (r#"{"schema":1,"command":"consume","items":[],"errors":[]}"#, "error report"),
    ] {
        assert!(parse_error(wrong).contains(part), "{}", parse_error(wrong));
    }
    assert!(parse(b"{\"value\":\"gr\xfcn\"}").expect_err("Latin-1").contains("not UTF-8"));
}

#[test]
fn kcat_output_keeps_its_raw_bytes() {
    let line = b"{\"topic\":\"t\",\"partition\":1,\"offset\":0,\"tstype\":\"create\",\"ts\":7,\
                 \"broker\":1,\"headers\":[\"\xc3\xbc\",\"\\u0000\xfe\",\"a\",null],\
                 \"key\":\"k\xff\",\"payload\":\"\xc3\xa4\\n\"}";
    let read = parse(line).expect("kcat's");
    assert_eq!((read.partition, read.timestamp), (Some(1), Some(7)));
    assert_eq!(read.key.as_deref(), Some(&b"k\xff"[..]));
    assert_eq!(read.value.as_deref(), Some("ä\n".as_bytes()));
    assert_eq!(read.headers, [header("ü", Some(b"\0\xfe")), header("a", None)]);
    let avro = r#"{"topic":"t","offset":0,"key":null,"payload":{"a":1},"value_schema_id":4}"#;
    assert!(parse_error(avro).contains("without -s"));
}

#[test]
fn rpk_output_is_rejected_if_bytes_are_lost() {
    let line = |fields: &str| {
        format!(r#"{{"topic":"t",{fields},"timestamp":7,"partition":0,"offset":1}}"#)
    };
    let read = parse(line(r#""value":"\\ufffd \u003c""#).as_bytes()).expect("text");
    assert_eq!((read.value.as_deref(), read.warning), (Some(&b"\\ufffd <"[..]), None));
    assert!(parse_error(&line(r#""value":"a\ufffd""#)).contains("rpk has replaced"));
    assert!(parse_error(&line(r#""value_size":3"#)).contains("--meta-only"));
    let read = parse(line(r#""key":"k""#).as_bytes()).expect("no value");
    assert_eq!((read.value, read.warning), (None, Some(RPK_NO_VALUE)));
}

#[test]
fn hex_is_binary_in_files_of_the_released_console() {
    let saved = |headers: &str| {
        let start = r#"{"partition":0,"offset":1,"timestamp":7,"key":{"hex":"00ff"},"value":"v""#;
        parse(format!(r#"{start},"headers":[{headers}]}}"#).as_bytes()).expect("the console's")
    };
    assert_eq!(saved("").key.as_deref(), Some(&b"\0\xff"[..]));
    let read = saved(r#"["a",{"hex":"01"}],["b",null]"#);
    assert_eq!(
        (read.headers, read.warning),
        (vec![header("a", Some(b"\x01")), header("b", None)], None)
    );
    assert_eq!(
        saved(&format!(r#"["trace","{}"]"#, "x".repeat(512))).warning,
        Some(CONSOLE_TRUNCATED)
    );
    let colour = parse(br#"{"value":{"hex":"ff0000"}}"#).expect("a document");
    assert_eq!(colour.value.as_deref(), Some(&br#"{"hex":"ff0000"}"#[..]));
    assert_eq!(colour.warning, Some(HEX_DOCUMENT));
}
