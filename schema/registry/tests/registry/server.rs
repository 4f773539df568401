//! A registry server with its log in memory, and the seeds of the randomized tests.

use std::collections::BTreeSet;

use fastrand::Rng;
use ottla_registry::{
    Audit, Environment, HttpRequest, Permission, Record, Request, RequestKind, Response, State,
    handle,
};
use serde_json::{Value, json};

#[derive(Clone, Default)]
pub(crate) struct Server {
    pub(crate) state: State,
    pub(crate) log: Vec<Record>,
    /// `None` allows everything.
    pub(crate) authorizer: Option<fn(Permission<'_>) -> bool>,
    pub(crate) unclean_elections: u32,
    pub(crate) failover_offset: Option<i64>,
    pub(crate) earlier_losses: u32,
    /// Of the last request.
    pub(crate) audit: Option<Audit>,
    pub(crate) provisional: bool,
}

impl Server {
    pub(crate) fn load(records: impl IntoIterator<Item = Record>) -> Self {
        let mut server = Self::default();
        server.append(records);
        server
    }

    pub(crate) fn append(&mut self, records: impl IntoIterator<Item = Record>) {
        for record in records {
            self.state.apply(&record.key, record.value.as_deref()).unwrap();
            self.log.push(record);
        }
    }

    /// Restarts on a fully compacted log whose tombstones have expired.
    pub(crate) fn compact(&mut self) {
        let mut seen = BTreeSet::new();
        let newest = self
            .log
            .iter()
            .rev()
            .filter(|record| seen.insert(&record.key) && record.value.is_some());
        let loaded = Self::load(newest.cloned().collect::<Vec<_>>().into_iter().rev());
        *self = Self {
            unclean_elections: self.unclean_elections,
            failover_offset: self.failover_offset,
            earlier_losses: self.earlier_losses,
            ..loaded
        };
    }

    pub(crate) fn export(&self) -> Vec<Record> {
        self.state.export().collect()
    }

    /// The path may include the query.
    pub(crate) fn http(&mut self, http: HttpRequest<'_>) -> Response {
        let (path, query) = http.path.split_once('?').unwrap_or((http.path, ""));
        let request = match Request::parse(&HttpRequest { path, query, ..http }) {
            Ok(request) => request,
            Err(response) => return response,
        };
        let authorizer = &self.authorizer.unwrap_or(|_| true);
        let environment = Environment {
            now_ms: 1_000,
            cluster_id: "test",
            batch_bytes_max: 1 << 20,
            edition_refusal: None,
            unclean_elections: self.unclean_elections,
            failover_offset: self.failover_offset,
            earlier_losses: self.earlier_losses,
            authorizer,
        };
        let outcome = handle(&self.state, &request, &environment);
        if !outcome.records.is_empty() {
            assert_eq!(request.kind(), RequestKind::Write);
            assert!(outcome.response.status < 300 && outcome.audit.is_some());
        }
        self.append(outcome.records);
        (self.audit, self.provisional) = (outcome.audit, outcome.provisional);
        outcome.response
    }

    pub(crate) fn send(&mut self, method: &str, path: &str, body: &Value) -> Value {
        let body = body.to_string().into_bytes();
        let response = self.http(HttpRequest { method, path, body: &body, ..Default::default() });
        serde_json::from_slice(&response.body).unwrap_or_default()
    }

    pub(crate) fn get(&mut self, path: &str) -> Value {
        self.send("GET", path, &Value::Null)
    }

    pub(crate) fn delete(&mut self, path: &str) -> Value {
        self.send("DELETE", path, &Value::Null)
    }

    pub(crate) fn register(&mut self, subject: &str, body: &Value) -> Value {
        self.send("POST", &format!("/subjects/{subject}/versions"), body)
    }
}

/// Distinct Avro schemas that are all compatible.
pub(crate) fn schema(n: impl ToString) -> Value {
    json!({"schema": format!(r#"{{"type":"int","n":{}}}"#, n.to_string())})
}

pub(crate) fn with(mut body: Value, name: &str, value: impl Into<Value>) -> Value {
    body[name] = value.into();
    body
}

pub(crate) fn referring(n: i32, subject: &str) -> Value {
    with(schema(n), "references", json!([{"name": subject, "subject": subject, "version": 1}]))
}

/// Runs `OTTLA_SEED` alone, or `OTTLA_SEEDS` seeds, or a few.
pub(crate) fn for_each_seed(test: impl Fn(&mut Rng)) {
    let variable = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let all = 0..variable("OTTLA_SEEDS").unwrap_or(5);
    for seed in variable("OTTLA_SEED").map_or(all, |seed| seed..seed + 1) {
        // The test harness shows this only after a failure.
        eprintln!("OTTLA_SEED={seed}");
        test(&mut Rng::with_seed(seed));
    }
}
