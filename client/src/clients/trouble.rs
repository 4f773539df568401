//! Decides which of an application's habits to point out, and words them for the CLI and the console.
//!
//! Invariant: a finding follows from its row alone, so it cannot name a topic that the viewer may not see.

use std::time::Duration;

use super::{Acks, Application, Trouble, Writes};

/// Batches are tiny below this mean size, if there are enough of them and they follow each other so quickly
/// that waiting would fill them.
const TINY_BYTES: u64 = 1024;
const TINY_BATCHES_MIN: u64 = 200;
const TINY_BATCHES_PER_SECOND_MIN: u64 = 20;
/// Both are per minute. A failover gives each connection a few errors, and a start a bootstrap connection.
const STORM_CONNECTIONS_MIN: u64 = 50;
const REPEATED_ERRORS_MIN: u64 = 10;
const NAMED_TOPICS_MAX: usize = 3;

/// Whether a connection that wrote this to one topic within `span` should batch more.
#[must_use]
pub fn is_tiny(batches: u64, bytes: u64, span: Duration) -> bool {
    batches >= TINY_BATCHES_MIN
        && bytes / batches < TINY_BYTES
        && batches / TINY_BATCHES_PER_SECOND_MIN >= span.as_secs()
}

pub(super) fn find(row: &Application) -> Vec<Trouble> {
    let mut found = Vec::new();
    let mut add = |kind, cause, fix| found.push(Trouble { kind, cause, fix });
    if let Some(topics) = topics(row, |writes| writes.acks == Acks::None) {
        let cause = format!("writes to {topics} with acks=0, so it does not notice lost records");
        add("acks=0", cause, "set acks=all");
    }
    if let Some(topics) = topics(row, |writes| writes.acks == Acks::Leader) {
        let risk = "so a leader's failure can lose acknowledged records";
        add("acks=1", format!("writes to {topics} with acks=1, {risk}"), "set acks=all");
    }
    if let Some(topics) = topics(row, |writes| writes.has_tiny_batches) {
        let cause = format!("writes many batches of less than 1 KiB to {topics}");
        add("tiny-batches", cause, "raise linger.ms, and do not flush after each record");
    }
    let repeated = row.last_error.as_ref().filter(|_| row.recent_errors >= REPEATED_ERRORS_MIN);
    // A client must reconnect if the broker refuses its login or closes its connection.
    let is_forced = repeated.is_some_and(|last| last.api.is_none());
    let short = row.short_connections;
    if short >= STORM_CONNECTIONS_MIN && short > row.connections && !is_forced {
        let cause = format!("opened and closed {short} connections in the last minute");
        let fix = "reuse one client instead of creating one per task, and look for a restart loop";
        add("reconnects", cause, fix);
    }
    if let Some(last) = repeated {
        let (count, error) = (row.recent_errors, &last.error);
        let api = last.api.as_ref().map_or_else(String::new, |api| format!(" for {api}"));
        let cause = format!("got at least {count} errors in the last minute, lastly {error}{api}");
        let fix = match error.as_str() {
            "AUTHENTICATION_FAILED" => "check the client's login; the broker's log has the reason",
            _ => "look for this error in the application's log",
        };
        add("errors", cause, fix);
    }
    found
}

/// The first few topics whose writes match; `None` if there is none.
fn topics(row: &Application, matches: impl Fn(&Writes) -> bool) -> Option<String> {
    let matching = row.writes.iter().filter(|(_, writes)| matches(writes));
    let names: Vec<&str> = matching.map(|(topic, _)| topic.as_str()).collect();
    match names.split_at_checked(NAMED_TOPICS_MAX) {
        Some((first, rest @ [_, ..])) => {
            Some(format!("{} and {} more", first.join(", "), rest.len()))
        }
        _ => (!names.is_empty()).then(|| names.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::super::LastError;
    use super::*;

    fn kinds(row: &Application) -> Vec<&'static str> {
        find(row).iter().map(|trouble| trouble.kind).collect()
    }

    #[test]
    fn only_a_busy_producer_has_tiny_batches() {
        let seconds = Duration::from_secs;
        assert!(is_tiny(200, 200 * 100, seconds(10)));
        assert!(!is_tiny(200, 200 * 100, seconds(11)), "waiting would not fill them");
        assert!(!is_tiny(200, 200 * 1024, seconds(1)));
        assert!(!is_tiny(199, 199, seconds(0)));
        assert!(!is_tiny(0, 0, seconds(0)));
    }

    #[test]
    fn the_start_of_many_instances_is_no_reconnect_storm() {
        let row = |connections, short_connections| Application {
            connections,
            short_connections,
            ..Application::default()
        };
        assert_eq!(kinds(&row(1, 50)), ["reconnects"]);
        assert!(kinds(&row(1, 49)).is_empty());
        assert!(kinds(&row(600, 200)).is_empty());
    }

    #[test]
    fn a_client_with_a_wrong_password_is_told_only_that() {
        let error = "AUTHENTICATION_FAILED".to_owned();
        let last_error = Some(LastError { error, api: None, ago_ms: 0 });
        let (short_connections, recent_errors) = (60, 60);
        let row =
            Application { last_error, short_connections, recent_errors, ..Application::default() };
        assert_eq!(kinds(&row), ["errors"]);
        assert!(find(&row)[0].fix.contains("login"));
    }

    #[test]
    fn errors_are_trouble_only_while_they_repeat() {
        let last_error = Some(LastError { error: "E".to_owned(), api: None, ago_ms: 0 });
        let row = Application { last_error, recent_errors: 9, ..Application::default() };
        assert!(kinds(&row).is_empty());
        assert_eq!(kinds(&Application { recent_errors: 10, ..row }), ["errors"]);
    }

    #[test]
    fn weak_acks_are_reported_with_their_topics() {
        let acks = [Acks::All, Acks::None, Acks::Leader, Acks::Leader, Acks::Leader, Acks::Leader];
        let writes = acks.map(|acks| Writes { acks, ..Writes::default() });
        let writes = ('a'..).map(String::from).zip(writes).collect();
        let found = find(&Application { writes, ..Application::default() });
        let [none, leader] = &found[..] else { panic!("{found:?}") };
        assert!(none.cause.starts_with("writes to b with acks=0"), "{none:?}");
        assert!(leader.cause.starts_with("writes to c, d, e and 1 more with acks=1"), "{leader:?}");
    }
}
