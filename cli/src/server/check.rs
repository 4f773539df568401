//! A dry run of `ottla serve`, for `ottla config check`.
//!
//! It collects the errors and warnings of the real startup code. Its only additional rule is that a misspelt
//! key fails the check, although a broker would only warn.

use std::fmt::{Debug, Write as _};
use std::path::Path;
use std::sync::mpsc;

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
    CheckResult {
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
