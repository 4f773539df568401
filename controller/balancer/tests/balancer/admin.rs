//! Pins the bytes and permissions of admin requests. The encoder of release 0.3.0 wrote these bytes.

use ottla_balancer::admin::{AnyRequest, ClusterRequest};

const QUERY: bool = true;
const CHANGE: bool = false;

const BALANCER: &[(bool, &str)] = &[
    (QUERY, r#"{"type":"report"}"#),
    (QUERY, r#"{"type":"may_stop","broker":2}"#),
    (
        QUERY,
        r#"{"type":"preview","topics":["t"],"exclude_brokers":[],"include_pinned":false,"resumed_brokers":[],"max_moves":null}"#,
    ),
    (
        CHANGE,
        r#"{"type":"apply","topics":["t"],"exclude_brokers":[],"include_pinned":false,"resumed_brokers":[],"max_moves":null}"#,
    ),
    (CHANGE, r#"{"type":"drain","broker":2}"#),
    (CHANGE, r#"{"type":"resume","broker":2}"#),
    (QUERY, r#"{"type":"preview_removal","brokers":[2]}"#),
    (CHANGE, r#"{"type":"remove","brokers":[2],"if_exists":true}"#),
    (CHANGE, r#"{"type":"unpin","topic":null,"partitions":[0]}"#),
];

const CLUSTER: &[(bool, &str)] = &[
    (QUERY, r#"{"type":"preview_unclean_election","partitions":[["t",0]]}"#),
    (CHANGE, r#"{"type":"scrub","broker":2}"#),
    (
        CHANGE,
        r#"{"type":"accept_loss","broker":2,"topic":"t","partition":0,"from":5,"to":7,"may_lose":true}"#,
    ),
    (
        CHANGE,
        r#"{"type":"compact","id":18446744073709551615,"broker":2,"topic":"t","ends":[[0,7]]}"#,
    ),
    (
        QUERY,
        r#"{"type":"compaction_progress","id":18446744073709551615,"broker":2,"topic":"t","ends":[[0,7]]}"#,
    ),
    (CHANGE, r#"{"type":"finalize_upgrade","dry_run":true}"#),
];

#[test]
fn requests_keep_their_bytes_and_permissions() {
    for (requests, is_balancer) in [(BALANCER, true), (CLUSTER, false)] {
        for &(is_read_only, json) in requests {
            let request: AnyRequest = serde_json::from_str(json).unwrap();
            assert_eq!(matches!(request, AnyRequest::Balancer(_)), is_balancer, "{json}");
            assert_eq!(request.is_read_only(), is_read_only, "{json}");
            assert_eq!(serde_json::to_string(&request).unwrap(), json);
        }
    }
}

#[test]
fn a_later_request_is_unknown_but_a_malformed_one_is_an_error() {
    let parse = serde_json::from_str::<AnyRequest>;
    let later = parse(r#"{"type":"later","x":1}"#).unwrap();
    assert_eq!(later, AnyRequest::Cluster(ClusterRequest::Unknown));
    for json in [r#"{"type":"drain"}"#, r#"{"type":"scrub"}"#] {
        assert_eq!(parse(json).unwrap_err().to_string(), "missing field `broker`");
    }
}
