//! A dry run of `ottla serve`, for `ottla config check`.
//!
//! It collects the errors and warnings of the real startup code. Its only additional rule is that a misspelt
//! key fails the check, although a broker would only warn.

use std::fmt::{Debug, Write as _};
use std::path::Path;
use std::sync::mpsc;

use ottla_protocol::check::Check;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{Layer, registry};

use super::{CommonArgs, ServeArgs, broker_options, config, environment, start_failure};
use crate::exit::Exit;
use crate::failure::Failure;

/// The messages that startup would report for a configuration.
#[derive(Debug, Default)]
pub(crate) struct CheckResult {
    pub(crate) keys: usize,
    pub(crate) notes: Vec<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) errors: Vec<Failure>,
    pub(crate) not_checked: Vec<&'static str>,
}

/// The keys that name something which only a running broker uses.
const NOT_CONTACTED: [(&str, &str); 7] = [
    ("controller.quorum.voters", "the other nodes"),
    ("controller.quorum.bootstrap.servers", "the other nodes"),
    ("ottla.remote.store", "access to the object store"),
    ("ottla.iceberg.store", "access to the object store"),
    ("ottla.iceberg.rest.uri", "access to the Iceberg catalog"),
    ("sasl.oauthbearer.jwks.endpoint.url", "the OAuth provider's keys"),
    ("ottla.mirror.config.dir", "the mirrors' client files"),
];

impl CheckResult {
    pub(crate) fn result(&self) -> Check<Vec<&str>> {
        let failed = self.errors.iter().map(|failure| Check::Failed(&*failure.message));
        failed.chain(self.not_checked.iter().map(|what| Check::NotChecked(*what))).collect()
    }
}

/// Checks what `ottla serve -c FILE --set …` would do in this environment.
pub(crate) fn run(file: &Path, settings: &[String]) -> CheckResult {
    let common = CommonArgs { settings: settings.to_vec(), ..CommonArgs::default() };
    let args = ServeArgs { file: Some(file.to_owned()), port: None, common };
    let configured = match config::serve(&args, environment()) {
        Ok(configured) => configured,
        Err(errors) => return CheckResult { errors, ..CheckResult::default() },
    };
    let (sender, logged) = mpsc::channel();
    let subscriber = registry().with(WarningCollector(sender));
    let result = tracing::subscriber::with_default(subscriber, || {
        ottla_broker::check(broker_options(&configured))
    });
    let bad = |message: String| Failure::new("BAD_CONFIG", message, Exit::ConditionNotMet);
    let misspelt = configured.loaded.misspelt().map(|(_, problem)| {
        bad(problem.sentence)
            .with_target(problem.origin.to_string())
            .fix("a broker would start, but ignore this line")
    });
    let start_error = result
        .err()
        .map(|error| bad(start_failure(&error).message).with_target(file.display().to_string()));
    // A listener's own key has a prefix.
    let is_set = |key: &str| {
        configured
            .loaded
            .values
            .iter()
            .any(|(name, value)| name.ends_with(key) && !value.is_empty())
    };
    let mut not_checked =
        Vec::from_iter(NOT_CONTACTED.iter().filter(|(key, _)| is_set(key)).map(|(_, what)| *what));
    not_checked.dedup();
    CheckResult {
        not_checked,
        keys: configured.loaded.values.len(),
        warnings: configured.loaded.warnings().into_iter().chain(logged.try_iter()).collect(),
        errors: misspelt.chain(start_error).collect(),
        notes: configured.notes,
    }
}

/// Collects the warnings that startup logs, as lines of text.
struct WarningCollector(mpsc::Sender<String>);

impl<S: Subscriber> Layer<S> for WarningCollector {
    fn on_event(&self, event: &Event<'_>, _context: Context<'_, S>) {
        if *event.metadata().level() > Level::WARN {
            return;
        }
        let mut line = String::new();
        event.record(&mut |field: &Field, value: &dyn Debug| {
            let _infallible = match field.name() {
                "message" => write!(line, "{value:?}"),
                name => write!(line, " ({name}: {value:?})"),
            };
        });
        self.0.send(line).ok();
    }
}

#[cfg(test)]
mod tests {
    use ottla_config::catalog;
    use ottla_config::key::Scope;

    #[test]
    fn every_key_that_is_not_checked_exists() {
        for (key, _) in super::NOT_CONTACTED {
            assert!(catalog::lookup(Scope::Broker, key).is_some(), "{key}");
        }
    }
}
