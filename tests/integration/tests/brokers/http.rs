//! Tests a single node's HTTP port: health checks, and the topic and group metrics that dashboards read.
//!
//! Cluster metrics are tested in `cluster_metrics.rs`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use ottla_harness::blocking::TestCluster;
use ottla_integration::group::{self, Member};
use ottla_integration::http::{get, metric_value};
use ottla_integration::{free_address, wait_until};
use ottla_storage::fs::{FileSystem, SimFileSystem, SimOptions};

fn start() -> TestCluster {
    let builder = TestCluster::builder().topic("t", 1);
    builder.config("ottla.http.listener", "127.0.0.1:0").start_blocking().unwrap()
}

#[test]
fn the_port_listens_on_the_address_families_of_the_machine() {
    let builder = TestCluster::builder().config("ottla.http.listener", "localhost:0");
    let cluster = builder.start_blocking().unwrap();
    let (_, port) = cluster.http_address().unwrap().rsplit_once(':').unwrap();
    for host in ["127.0.0.1", "[::1]"] {
        let has_family = std::net::TcpListener::bind(format!("{host}:0")).is_ok();
        assert_eq!(TcpStream::connect(format!("{host}:{port}")).is_ok(), has_family, "{host}");
    }
}

#[test]
fn health_endpoints_report_a_ready_broker() {
    let cluster = start();
    let http = cluster.http_address().unwrap();
    for (path, status, body) in [
        ("/livez", 200, "live\n"),
        ("/readyz", 200, "ready\n"),
        ("/readyz?verbose", 200, "[+] metadata\n"),
        ("/elsewhere", 404, "/livez, /readyz and /metrics\n"),
    ] {
        let response = get(http, path);
        assert!(response.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {response}");
        assert!(response.contains(body), "{path}: {response}");
    }
}

#[test]
fn a_broker_with_an_offline_directory_is_ready_and_names_it() {
    let sim = SimFileSystem::new(7, SimOptions::default());
    let builder = TestCluster::builder().file_system(Arc::new(sim.clone()), &["/d1", "/d2"]);
    let cluster = builder.config("ottla.http.listener", "127.0.0.1:0").start_blocking().unwrap();
    sim.remove_dir_all("/d2".as_ref()).unwrap();
    let verbose = || get(cluster.http_address().unwrap(), "/readyz?verbose");
    wait_until("the warning", || {
        verbose().contains("[!] log directory /d2 is offline\n").then_some(())
    });
    assert!(verbose().starts_with("HTTP/1.1 200 "));
}

#[test]
fn a_scrape_reports_rates_sizes_offsets_and_lag() {
    let cluster = start();
    cluster.produce("t", 0, &[(b"k", b"1"), (b"k", b"2"), (b"k", b"3")]).unwrap();
    assert_eq!(cluster.records("t").unwrap().len(), 3);
    Member::open(cluster.bootstrap()).find_coordinator();
    let [(mut member, joined), _] = group::two_members(cluster.bootstrap());
    assert_eq!(member.commit(&joined, 1), 0);

    let text = get(cluster.http_address().unwrap(), "/metrics");
    let value =
        |series: &str| metric_value(&text, series).unwrap_or_else(|| panic!("no {series}: {text}"));
    let topic =
        |name: &str| value(&format!("kafka_server_brokertopicmetrics_{name}_total{{topic=\"t\"}}"));
    assert_eq!((topic("messagesin"), topic("totalproducerequests")), (3.0, 1.0));
    assert!(topic("totalfetchrequests") >= 1.0);
    assert_eq!(topic("failedproducerequests") + topic("failedfetchrequests"), 0.0);
    let duration = |series: &str| value(&format!("ottla_request_duration_seconds_{series}"));
    assert_eq!(duration("count{request=\"Produce\"}"), 1.0);
    assert_eq!(duration("bucket{request=\"Produce\",le=\"+Inf\"}"), 1.0);
    assert!(duration("bucket{request=\"Produce\",le=\"1.0\"}") <= 1.0);
    assert!(!text.contains("seconds_count{request=\"DeleteAcls\"}"), "an unused API");
    let stored = topic("bytesin");
    assert!(stored > 0.0 && topic("bytesout") >= stored, "{text}");
    let committed = "{topic=\"__consumer_offsets\"}";
    assert!(value(&format!("kafka_server_brokertopicmetrics_bytesin_total{committed}")) > 0.0);
    let partition = "{topic=\"t\",partition=\"0\"}";
    assert_eq!(value(&format!("kafka_log_log_size{partition}")), stored);
    assert_eq!(value(&format!("kafka_topic_partition_current_offset{partition}")), 3.0);
    assert_eq!(value(&format!("kafka_topic_partition_oldest_offset{partition}")), 0.0);
    let committed = "{consumergroup=\"g\",topic=\"t\",partition=\"0\"}";
    assert_eq!(value(&format!("kafka_consumergroup_current_offset{committed}")), 1.0);
    assert_eq!(value(&format!("kafka_consumergroup_lag{committed}")), 2.0);
    assert_eq!(value("kafka_log_logcleanermanager_max_dirty_percent"), 0.0);
    assert!(value("kafka_log_logcleanermanager_time_since_last_run_ms") >= 0.0);
    assert!(text.contains("logcleanermanager_uncleanable_partitions_count{directory="), "{text}");
    assert!(value("kafka_server_socket_server_metrics_connection_count{listener=\"all\"}") >= 1.0);
}

#[test]
fn http_is_served_while_startup_waits_for_the_quorum() {
    let (http, own, missing) = (free_address(), free_address(), free_address());
    let builder = TestCluster::builder()
        .config("ottla.http.listener", &http)
        .config("listeners", &format!("PLAINTEXT://127.0.0.1:0,CONTROLLER://{own}"))
        .config("controller.listener.names", "CONTROLLER")
        .config("controller.quorum.voters", &format!("1@{own},2@{missing}"));
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
    let start = runtime.spawn(ottla_harness::Builder::start(builder));
    wait_until("the port to be bound", || std::net::TcpStream::connect(&http).ok());
    assert!(get(&http, "/livez").starts_with("HTTP/1.1 200 "));
    for path in ["/readyz", "/metrics"] {
        let response = get(&http, path);
        assert!(response.starts_with("HTTP/1.1 503 "), "{response}");
        assert!(
            response.contains("waiting for the nodes ") && response.contains(&missing.to_string()),
            "{response}"
        );
    }
    assert!(!start.is_finished());
    runtime.shutdown_background();
}

#[test]
fn a_scraper_gets_the_format_that_it_asks_for() {
    let cluster = start();
    let http = cluster.http_address().unwrap();
    let scrape =
        |headers: &str| ottla_integration::http::get_with_headers(http, "/metrics", headers);
    for (headers, kind, counter) in [
        ("", "text/plain; version=0.0.4", "# TYPE ottla_connections_refused_total counter\n"),
        (
            "Accept: application/openmetrics-text;version=1.0.0,text/plain;q=0.5\r\n",
            "application/openmetrics-text; version=1.0.0",
            "# TYPE ottla_connections_refused counter\n",
        ),
    ] {
        let response = String::from_utf8(scrape(headers)).unwrap();
        assert!(response.contains(kind) && response.contains(counter), "{response}");
        assert!(response.contains("\nottla_connections_refused_total 0\n"), "{response}");
    }
    let packed = scrape("Accept-Encoding: gzip, deflate\r\n");
    let head = packed.windows(4).position(|end| end == b"\r\n\r\n").unwrap();
    let (head, body) = packed.split_at(head + 4);
    assert!(String::from_utf8_lossy(head).contains("content-encoding: gzip"));
    assert!(body.starts_with(b"\x1f\x8b"), "the body starts with gzip's magic bytes");
}

#[test]
fn idle_probe_connections_do_not_block_new_ones() {
    let cluster = start();
    let http = cluster.http_address().unwrap();
    let mut response = [0; 15];
    let _idle: Vec<_> = (0..100)
        .map(|index| {
            let mut stream = TcpStream::connect(http).unwrap();
            stream.set_read_timeout(Some(Duration::from_secs(5))).unwrap();
            stream.write_all(b"GET /livez HTTP/1.1\r\nHost: x\r\n\r\n").unwrap();
            stream
                .read_exact(&mut response)
                .unwrap_or_else(|error| panic!("probe {index}: {error}"));
            assert_eq!(&response, b"HTTP/1.1 200 OK");
            stream
        })
        .collect();
}

/// A probe that had to wait for other clients would get a busy but healthy broker restarted.
#[test]
fn slow_clients_do_not_block_health_checks() {
    let builder = TestCluster::builder().config("ottla.http.listener", "127.0.0.1:0");
    let cluster = builder.config("ottla.console", "on").start_blocking().unwrap();
    let http = cluster.http_address().unwrap();
    let connect = || TcpStream::connect(http).unwrap();
    // More idle clients than the port's connection limit.
    let _silent: Vec<_> = (0..80).map(|_| connect()).collect();
    assert!(get(http, "/livez").starts_with("HTTP/1.1 200 "));
    // These clients start a console request and never finish it.
    let half = format!(
        "POST /console/api/topics HTTP/1.1\r\nHost: {http}\r\nOrigin: http://{http}\r\n\
         Content-Type: application/json\r\nContent-Length: 2\r\n\r\n{{"
    );
    let mut slow: Vec<_> = (0..60).map(|_| connect()).collect();
    for stream in &mut slow {
        stream.write_all(half.as_bytes()).unwrap();
        stream.set_nonblocking(true).unwrap();
    }
    let response = |stream: &mut TcpStream| {
        let mut status_line = [0; 12];
        stream.read_exact(&mut status_line).ok().map(|()| status_line)
    };
    let rejected = wait_until("a refusal", || slow.iter_mut().find_map(response));
    assert_eq!(&rejected, b"HTTP/1.1 503");
    assert!(get(http, "/readyz").starts_with("HTTP/1.1 200 "));
}
