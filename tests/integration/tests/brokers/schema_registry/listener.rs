//! The schema registry's HTTP listener: its port, its limits and its metrics.

use std::io::Read as _;
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use ottla_harness::TestCluster;
use ottla_integration::http::{get, metric_value};
use ottla_integration::registry::{register, registration, request_text, rest, send};

use super::{LISTENER, url_of};

#[tokio::test]
async fn a_port_in_use_is_an_error_unless_a_fallback_is_allowed() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let builder =
        || TestCluster::builder().config(LISTENER, &taken.local_addr().unwrap().to_string());
    assert!(builder().start().await.unwrap_err().to_string().contains(LISTENER));
    let cluster =
        builder().config("ottla.schema.registry.port.fallback", "true").start().await.unwrap();
    assert_eq!(register(&url_of(&cluster, 1), "a"), Some(1));
}

#[tokio::test]
async fn a_new_client_replaces_the_oldest_idle_connection() {
    let builder = TestCluster::builder().config("ottla.schema.registry.max.connections", "2");
    let cluster = builder.start().await.unwrap();
    let url = url_of(&cluster, 1);
    let mut idle = [(); 3].map(|()| TcpStream::connect(url.trim_start_matches("http://")).unwrap());
    assert_eq!(register(&url, "a"), Some(1));
    idle[0].set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    assert_eq!(idle[0].read(&mut [0]).unwrap(), 0);
}

#[tokio::test]
async fn oversized_and_cross_site_requests_are_refused_and_counted() {
    let cluster =
        TestCluster::builder().config("ottla.http.listener", "127.0.0.1:0").start().await.unwrap();
    let url = url_of(&cluster, 1);
    let status = |request: &str| send(&url, request).unwrap().0;
    let post =
        |headers: &str, body: &str| request_text("POST", "/subjects/a/versions", headers, body);
    assert_eq!(status(&post("", "").replace("Length: 0", "Length: 999999999")), 413);
    assert_eq!(status(&post("Origin: https://page.example\r\n", &registration("a"))), 403);
    assert_eq!(
        status(&request_text("GET", "/subjects", "", "").replace("localhost", "page.example")),
        403
    );
    assert_eq!(register(&url, "b"), Some(1));
    assert_eq!(rest(&url, "GET", "/subjects/a/versions", "").0, 404);

    let metrics = get(cluster.http_address().unwrap(), "/metrics");
    let refused = r#"ottla_schema_registry_requests_total{operation="None",status="403"}"#;
    assert_eq!(metric_value(&metrics, refused), Some(2.0));
    assert_eq!(metric_value(&metrics, "ottla_schema_registry_subjects"), Some(1.0));
}
