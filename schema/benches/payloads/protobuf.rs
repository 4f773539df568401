//! A Protobuf order of about 1 KiB, with strings, numbers, nested messages, a map and a packed list.

use ottla_schema::wire::FIRST_MESSAGE;
use ottla_schema::{Format, Json, Schema, Strictness};

const SCHEMA: &str = r#"
    syntax = "proto3";
    package shop;
    import "google/protobuf/timestamp.proto";
    message Order {
      string id = 1; google.protobuf.Timestamp placed_at = 2; State state = 3;
      Customer customer = 4;
      repeated Line lines = 5; map<string, string> labels = 6; repeated int64 viewed = 7;
      oneof payment { string iban = 8; bytes card_token = 9; }
    }
    message Customer {
      uint64 id = 1; string name = 2; string email = 3; optional string address = 4;
    }
    message Line {
      string sku = 1; string title = 2; uint32 count = 3; double price = 4; bool gift = 5;
    }
    enum State { NEW = 0; PAID = 1; }"#;

pub(crate) fn sample() -> (Schema, Vec<u8>) {
    let line = |index| {
        format!(
            r#"{{"sku":"SKU-2026-{index:04}","title":"Stainless steel bottle, 750 ml",
                "count":{index},"price":19.95,"gift":true}}"#
        )
    };
    let lines = (1..=12).map(line).collect::<Vec<_>>().join(",");
    let order = format!(
        r#"{{"id":"7f9c2ba4-e88f-4a5c-9d3e-1b6f0c8a2d41","placed_at":"2026-03-14T09:26:53.589Z",
            "state":"PAID","lines":[{lines}],"iban":"DE02120300000000202051",
            "customer":{{"id":90210442871,"name":"Jana Müller","email":"jana@example.com",
                         "address":"Lindenstraße 14, 50674 Köln"}},
            "labels":{{"channel":"mobile","campaign":"spring-sale","warehouse":"eu-central-2"}},
            "viewed":[18,2044,90311,7,5520391,640,12,8800412,377,91]}}"#
    );
    let schema =
        Schema::parse(Format::Protobuf, SCHEMA, &[], Strictness::New).expect("a valid schema");
    let order = Json::parse(&order).expect("valid JSON");
    let payload = schema.encode(FIRST_MESSAGE, &order).expect("a valid order");
    (schema, payload)
}
