//! Generates the reference page of the protocol extensions. The page also pins the released tags.

use ottla_protocol::extensions::{ALL, Extension, Marker, Permission, Route};

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/protocol-extensions.md");
const INTRODUCTION: &str = "\
# Protocol extensions

<!-- Generated from protocol/src/extensions.rs by `OTTLA_UPDATE_SNAPSHOTS=1 cargo xtask test rust -- snapshots::extensions`. -->

The CLI, the console and the brokers use these extensions of Kafka's protocol. Applications need none of them: Kafka's clients and brokers skip tagged fields that they do not know.

A *tag* is in a response only if the request has it too. A *response tag* needs none in the request. Integers are big-endian, and text is UTF-8.

| name | API | marker | permission | handled by | contents |
|---|---|---|---|---|---|
";

fn row(extension: &Extension) -> String {
    let marker = match extension.marker {
        Marker::Tag(tag) => format!("tag {tag}"),
        Marker::ResponseTag(tag) => format!("response tag {tag}"),
        Marker::Timestamp(base) => format!("timestamp {base} + offset"),
        Marker::PeerLink => "sent over a peer link".to_owned(),
    };
    let permission = match extension.permission {
        Permission::None => "none",
        Permission::DescribeCluster => "Describe on the cluster",
        Permission::AlterCluster => "Alter on the cluster",
        Permission::DescribeGroup => "Describe on the group",
        Permission::ReadTopic => "Read on the topic",
        Permission::DeleteTopic => "Delete on the topic",
        Permission::Registry => "as over HTTP",
        Permission::Broker => "brokers only",
    };
    let route = match extension.route {
        Route::Local => "the receiving broker",
        Route::Controller => "the active controller",
        Route::Service => "any broker, which passes it on if necessary",
    };
    let Extension { name, api, description, .. } = extension;
    format!("| `{name}` | {api:?} | {marker} | {permission} | {route} |{description} |\n")
}

#[test]
fn the_reference_page_matches_the_table() {
    let page = INTRODUCTION.to_owned() + &ALL.iter().map(row).collect::<String>();
    if std::env::var_os("OTTLA_UPDATE_SNAPSHOTS").is_some() {
        std::fs::write(PAGE, &page).unwrap();
    }
    assert_eq!(
        std::fs::read_to_string(PAGE).unwrap(),
        page,
        "OTTLA_UPDATE_SNAPSHOTS=1 rewrites it"
    );
}
