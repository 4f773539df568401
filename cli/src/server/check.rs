//! `ottla serve` as a dry run, for `ottla config check`.
//!
//! Owns: collecting the errors and warnings of the start's own code. Never: a rule of its own, except that a
//! misspelt key fails the check although a broker would only warn of it.

use std::fmt::{Debug, Write as _};
use std::path::Path;
use std::sync::mpsc;

use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{Layer, registry};

use super::{CommonArgs, ServeArgs, environment, options, refused, sources};
use crate::exit::Exit;
use crate::failure::Failure;

/// What a start with a configuration would report.
#[derive(Debug, Default)]
pub(crate) struct Checked {
    pub(crate) keys: usize,
    pub(crate) notes: Vec<String>,
    pub(crate) warnings: Vec<String>,
    pub(crate) errors: Vec<Failure>,
}

/// Checks what `ottla serve -c FILE --set …` would do in this environment.
pub(crate) fn run(file: &Path, settings: &[String]) -> Checked {
    let common = CommonArgs { settings: settings.to_vec(), ..CommonArgs::default() };
    let args = ServeArgs { file: Some(file.to_owned()), port: None, common };
    let configured = match sources::serve(&args, environment()) {
        Ok(configured) => configured,
        Err(errors) => return Checked { errors, ..Checked::default() },
    };
    let (sender, logged) = mpsc::channel();
    let subscriber = registry().with(Warnings(sender));
    let verdict =
        tracing::subscriber::with_default(subscriber, || ottla_broker::check(options(&configured)));
    let bad = |message: String| Failure::new("BAD_CONFIG", message, Exit::ConditionNotMet);
    let misspelt = configured.loaded.misspelt().map(|(_, problem)| {
        bad(problem.sentence)
            .about(problem.origin.to_string())
            .fix("a broker would start, but ignore this line")
    });
    let refusal =
        verdict.err().map(|error| bad(refused(&error).message).about(file.display().to_string()));
    Checked {
        keys: configured.loaded.values.len(),
        warnings: configured.loaded.warnings().into_iter().chain(logged.try_iter()).collect(),
        errors: misspelt.chain(refusal).collect(),
        notes: configured.notes,
    }
}

/// Turns the warnings that the start logs into lines of text.
struct Warnings(mpsc::Sender<String>);

impl<S: Subscriber> Layer<S> for Warnings {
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
