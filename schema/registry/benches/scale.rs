//! Loads 100,000 versions beside a bare JSON parse of the same records, then times requests on that
//! registry beside the same requests on a small one. Run `cargo bench -p ottla-registry`.

use std::error::Error;
use std::hint::black_box;
use std::io::{Write, stdout};
use std::time::{Duration, Instant};

use ottla_registry::{Environment, HttpRequest, Request, State, handle};
use serde_json::{Value, json};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn schema(n: usize) -> String {
    let fields =
        Vec::from_iter((0..20).map(|index| format!(r#"{{"name":"f{index}","type":"long"}}"#)));
    format!(r#"{{"type":"record","name":"R","doc":"{n}","fields":[{}]}}"#, fields.join(","))
}

/// Subject `long` has a tenth of the versions, and the others have nine each.
fn record(id: usize) -> (String, String) {
    let (subject, version) = match id % 10 {
        0 => ("long".to_owned(), id / 10),
        version => (format!("s{}", id / 10), version),
    };
    let key =
        format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":1}}"#);
    let value = json!({"subject": subject, "version": version, "id": id, "schema": schema(id)});
    (key, value.to_string())
}

fn load(records: &[(String, String)]) -> Result<State> {
    let mut state = State::default();
    for (key, value) in records {
        state.apply(key.as_bytes(), Some(value.as_bytes()))?;
    }
    Ok(state)
}

/// The time of the first request, and the median.
fn time(state: &State, method: &str, path: &str) -> Result<(Duration, Duration)> {
    let body = &json!({"schema": schema(0)}).to_string().into_bytes();
    let request = Request::parse(&HttpRequest { method, path, body, ..Default::default() })
        .map_err(|_| "no such route")?;
    let environment = Environment {
        now_ms: 0,
        cluster_id: "",
        batch_bytes_max: 1 << 20,
        edition_refusal: None,
        unclean_elections: 0,
        failover_offset: None,
        earlier_losses: 0,
        authorizer: &|_| true,
    };
    let mut times = [(); 21].map(|()| {
        let start = Instant::now();
        assert_eq!(handle(&state.clone(), &request, &environment).response.status, 200);
        start.elapsed()
    });
    let first = times[0];
    times.sort();
    Ok((first, times[times.len() / 2]))
}

fn main() -> Result<()> {
    let records: Vec<_> = (1..=100_000).map(record).collect();
    let start = Instant::now();
    for text in records.iter().flat_map(|(key, value)| [key, value]) {
        black_box(serde_json::from_str::<Value>(text)?);
    }
    let bare = start.elapsed();
    let large = load(&records)?;
    let loading = start.elapsed() - bare;
    let ratio = loading.div_duration_f64(bare);
    writeln!(stdout(), "load: {loading:.2?}, {ratio:.1} times a bare JSON parse")?;
    let small = load(&records[..10])?;
    for (method, path) in [
        ("GET", "/schemas/ids/5"),
        ("POST", "/subjects/s0/versions"),
        ("POST", "/subjects/long/versions"),
    ] {
        let (first, median) = time(&large, method, path)?;
        let ratio = median.div_duration_f64(time(&small, method, path)?.1);
        write!(stdout(), "{method} {path}: {median:.2?} (first {first:.2?}), ")?;
        writeln!(stdout(), "{ratio:.1} times a registry of 10 versions")?;
    }
    Ok(())
}
