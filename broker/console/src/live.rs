//! Pushes live updates to an open page as server-sent events.
//!
//! [`LiveUpdates`] streams the responses to one page's queries and decides when to rerun each query. It does
//! not build the responses.
//!
//! Invariants: the stream ends with the viewer's session. It does no work between two cluster samples, which
//! all viewers share.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream::{self, Stream};
use hyper::StatusCode;
use hyper::body::Frame;
use ottla_protocol::model::MonoTime;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::watch;

use crate::connection_limit::ConnectionPermit;
use crate::context::QueryContext;
use crate::error::ConsoleError;
use crate::queries::{self, is_live};
use crate::response_cache::QueryResult;

/// No page needs more.
const QUERIES_MAX: usize = 16;
/// The minimum time between two responses to one query, whatever the page requests.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// After this long without an event a keepalive is sent, so that proxies keep the connection open.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);

#[derive(Debug, Deserialize)]
pub(crate) struct LiveArgs {
    questions: Vec<Subscription>,
}

#[derive(Debug, Deserialize)]
struct Subscription {
    /// The page's id for this query.
    id: u32,
    name: String,
    #[serde(default)]
    args: Value,
    /// The minimum time between two responses, in milliseconds.
    #[serde(default)]
    every: u64,
    #[serde(skip)]
    due: MonoTime,
    #[serde(skip)]
    last: Option<QueryResult>,
}

/// Returns whether the viewer is still authenticated.
pub(crate) type SessionCheck = Box<dyn Fn() -> bool + Send + Sync>;

/// The stream of responses to a page's queries. It runs until the page disconnects.
pub(crate) struct LiveUpdates {
    context: QueryContext,
    is_authenticated: SessionCheck,
    queries: Vec<Subscription>,
    /// The indexes of the queries still to run in this round.
    round: VecDeque<usize>,
    changes: watch::Receiver<u64>,
    /// When the last event or keepalive was sent.
    last_sent: MonoTime,
    is_closed: bool,
    _permit: ConnectionPermit,
}

impl LiveUpdates {
    pub(crate) fn new(
        context: QueryContext,
        args: LiveArgs,
        is_authenticated: SessionCheck,
    ) -> Result<Self, ConsoleError> {
        let mut queries = args.questions;
        if queries.is_empty() || queries.len() > QUERIES_MAX {
            return Err(ConsoleError::invalid(format!(
                "subscribe to between 1 and {QUERIES_MAX} queries"
            )));
        }
        if let Some(query) = queries.iter().find(|query| !is_live(&query.name)) {
            return Err(ConsoleError::invalid(format!(
                "the query {} has no live updates",
                query.name
            )));
        }
        for question in &mut queries {
            // Use the empty arguments that a polling page sends.
            if question.args.is_null() {
                question.args = json!({});
            }
        }
        let permit = context.connections.try_acquire(context.browser.clone()).ok_or_else(|| {
            let message = "too many pages get live updates: this one has to poll";
            ConsoleError::new(StatusCode::SERVICE_UNAVAILABLE, "CROWD", message)
        })?;
        let (changes, last_sent) = (context.sampler.changes(), context.user.clock().now().mono);
        let round = (0..queries.len()).collect();
        Ok(Self {
            context,
            is_authenticated,
            queries,
            round,
            changes,
            last_sent,
            is_closed: false,
            _permit: permit,
        })
    }

    /// The response body, in the `text/event-stream` format.
    pub(crate) fn events(self) -> impl Stream<Item = Result<Frame<Bytes>, Infallible>> + Send {
        stream::unfold(self, |mut live| async move {
            let event = live.next_event().await?;
            Some((Ok(Frame::data(event)), live))
        })
    }

    async fn next_event(&mut self) -> Option<Bytes> {
        while !self.is_closed {
            if !(self.is_authenticated)() {
                self.is_closed = true;
                let error = ConsoleError::new(StatusCode::UNAUTHORIZED, "SIGN_IN", "sign in first");
                return Some(event(None, &Err(error)));
            }
            let Some(index) = self.round.pop_front() else {
                if let Some(keepalive) = self.wait().await {
                    return Some(keepalive);
                }
                continue;
            };
            let query = &mut self.queries[index];
            let args = query.args.to_string();
            let response = queries::query(&self.context, &query.name, &args).await;
            let now = self.context.user.clock().now().mono;
            query.due = now.plus(Duration::from_millis(query.every).max(INTERVAL_MIN));
            if query.last.as_ref() != Some(&response) {
                let event = event(Some(query.id), &response);
                query.last = Some(response);
                self.last_sent = now;
                return Some(event);
            }
        }
        None
    }

    /// Waits for the next round. Returns a keepalive if the stream has been idle for too long.
    async fn wait(&mut self) -> Option<Bytes> {
        let clock = self.context.user.clock();
        let keepalive_at = self.last_sent.plus(KEEPALIVE_INTERVAL);
        let due = self.queries.iter().map(|query| query.due).min().unwrap_or_default();
        tokio::select! {
            is_changed = self.context.sampler.wait_for_update(&mut self.changes, due) => {
                let now = clock.now().mono;
                let is_due = |at: &usize| is_changed || self.queries[*at].due <= now;
                self.round = (0..self.queries.len()).filter(is_due).collect();
                None
            }
            () = clock.sleep_until(keepalive_at) => {
                self.last_sent = clock.now().mono;
                Some(Bytes::from_static(b":\n\n"))
            }
        }
    }
}

/// Encodes one event. An event without an id applies to the whole stream.
fn event(id: Option<u32>, answer: &QueryResult) -> Bytes {
    let text = match answer {
        // Compact JSON has no line breaks.
        Ok(answer) => format!("data: {{\"id\":{},\"answer\":{answer}}}\n\n", json!(id)),
        Err(error) => {
            let mut body = error.json();
            body["id"] = json!(id);
            format!("data: {body}\n\n")
        }
    };
    text.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client::KafkaClient;
    use crate::context::SharedState;
    use crate::mock::{MockCluster, MockHost};
    use futures_util::StreamExt as _;
    use ottla_platform::clock::{Clock, ManualClock};
    use std::sync::Arc;

    #[tokio::test]
    async fn ten_viewers_cost_one_sample_every_two_seconds() {
        let (manual, cluster) =
            (Arc::new(ManualClock::default()), Arc::new(MockCluster::default()));
        let clock: Clock = manual.clone();
        let broker = MockHost { clock: clock.clone(), cluster, metrics: Default::default() };
        let shared = SharedState::new(Arc::new(broker));
        let open = |session| {
            let user = KafkaClient::new(shared.host.internal_caller(), &clock);
            let names = ["overview", "topics", "groups", "transactions"];
            let queries = (0..).zip(names).map(|(id, name)| json!({ "id": id, "name": name }));
            let args = json!({ "questions": queries.collect::<Vec<_>>() });
            let context = QueryContext::new(user, Some(session), &shared);
            let live =
                LiveUpdates::new(context, serde_json::from_value(args).unwrap(), Box::new(|| true));
            live.unwrap().events().boxed()
        };
        let mut pages: Vec<_> = (0..10).map(open).collect();
        let pass = async |pages: &mut Vec<stream::BoxStream<'_, _>>| {
            let mut events = 0;
            for _ in 0..200 {
                for _ in 0..4 {
                    for page in pages.iter_mut() {
                        while futures_util::poll!(page.next()).is_ready() {
                            events += 1;
                        }
                    }
                    // Samples are taken in separate tasks.
                    tokio::task::yield_now().await;
                }
                manual.advance(Duration::from_millis(100));
            }
            events
        };
        assert!(pass(&mut pages).await >= 10 * 10, "every page gets every sample");
        let looks = shared.host.metrics().samples();
        assert!((10..=11).contains(&looks), "{looks} in 20 s");
        pages.clear();
        pass(&mut pages).await;
        assert_eq!(shared.host.metrics().samples(), looks, "no page is subscribed");
    }

    #[test]
    fn people_behind_one_proxy_have_their_own_connections() {
        let clock: Clock = Arc::new(ManualClock::default());
        let cluster = Arc::new(MockCluster::default());
        let broker = MockHost { clock: clock.clone(), cluster, metrics: Default::default() };
        let shared = SharedState::new(Arc::new(broker));
        let open = |session| {
            let user = KafkaClient::new(shared.host.internal_caller(), &clock);
            let args = json!({ "questions": [{ "id": 1, "name": "overview" }] });
            let context = QueryContext::new(user, session, &shared);
            LiveUpdates::new(context, serde_json::from_value(args).unwrap(), Box::new(|| true))
        };
        let _ann = [open(Some(1)).unwrap(), open(Some(1)).unwrap()];
        assert_eq!(open(Some(1)).map(|_| ()).unwrap_err().code, "CROWD");
        let _bob = open(Some(2)).unwrap();
        let _anonymous = open(None).unwrap();
    }

    #[test]
    fn an_event_is_one_line_with_its_query_id() {
        let answer = event(Some(7), &Ok(json!({ "name": "a\nb" }).to_string().into()));
        assert_eq!(&answer[..], b"data: {\"id\":7,\"answer\":{\"name\":\"a\\nb\"}}\n\n");
        let error = event(None, &Err(ConsoleError::invalid("no")));
        let text = std::str::from_utf8(&error).unwrap();
        let json: Value = serde_json::from_str(text.strip_prefix("data: ").unwrap()).unwrap();
        assert_eq!((&json["id"], &json["error"]["code"]), (&Value::Null, &json!("INVALID")));
    }
}
