//! Sets up the server's logging to stderr, as text on a terminal and as JSON otherwise.
//!
//! It installs the process's only subscriber and manages its levels. Log files are left to the service
//! manager.
//! Invariant: no log line goes to stdout.

mod aliases;

use std::io::IsTerminal;
use std::sync::Arc;

use ottla_broker::LogFilter;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, registry, reload};

use crate::failure::Failure;

/// Starts logging at `levels` (`info`, or `warn,ottla_broker=debug`).
pub(super) fn start(levels: Option<&str>, default: &str) -> Result<Arc<dyn LogFilter>, Failure> {
    let mut text = levels.unwrap_or(default).to_owned();
    if !text.contains("openraft") {
        // The broker logs the Raft events that matter to an operator itself.
        text.push_str(",openraft=error");
        // openraft logs an error when a group stops during a call, as at a shutdown without a majority. The
        // caller receives that error anyway, and a group that fails logs its own.
        text.push_str(",openraft::raft::raft_inner=off");
    }
    let filter: Targets = text.parse().map_err(|_| {
        Failure::usage(format!("--log {text}: write a level, or TARGET=LEVEL,TARGET=LEVEL"))
            .fix("levels are off, error, warn, info, debug and trace")
    })?;
    let filter = aliases::resolve(&filter);
    let layer = layer(std::io::stderr().is_terminal(), std::io::stderr);
    let (reloadable, current) = reload::Layer::new(filter.clone());
    // If an embedding program has already installed a subscriber, keep it.
    registry().with(layer.with_filter(reloadable)).try_init().ok();
    Ok(Arc::new(ReloadableFilter { at_startup: filter, current }))
}

/// The filter of the process, which brokers change for `BROKER_LOGGER` requests.
#[derive(Debug)]
struct ReloadableFilter {
    at_startup: Targets,
    current: reload::Handle<Targets, Registry>,
}

impl LogFilter for ReloadableFilter {
    fn level(&self, target: &str) -> LevelFilter {
        let level = |filter: &Targets| {
            let matching = filter.iter().filter(|(prefix, _)| target.starts_with(prefix));
            let longest = matching.max_by_key(|(prefix, _)| prefix.len());
            longest.map(|(_, level)| level).or_else(|| filter.default_level())
        };
        self.current.with_current(level).ok().flatten().unwrap_or(LevelFilter::OFF)
    }

    fn set_level(&self, target: &str, level: Option<LevelFilter>) {
        let original = self.at_startup.iter().find(|(known, _)| *known == target);
        let level = level.or_else(|| original.map(|(_, level)| level));
        let change = |filter: &mut Targets| {
            let others = filter.iter().filter(|(known, _)| *known != target);
            let own = level.filter(|_| !target.is_empty()).map(|level| (target, level));
            let default = level.filter(|_| target.is_empty()).or_else(|| filter.default_level());
            *filter = others
                .chain(own)
                .collect::<Targets>()
                .with_default(default.unwrap_or(LevelFilter::OFF));
        };
        // This fails only if another subscriber was installed first, and then the filter is not in use.
        self.current.modify(change).ok();
    }
}

/// The formatting layer. Terminal output has no colours: they need a feature of tracing-subscriber, which
/// complains (and panics in a debug build) if they are requested without it.
fn layer<W>(terminal: bool, writer: W) -> Box<dyn Layer<Registry> + Send + Sync>
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let layer = fmt::layer().with_writer(writer);
    if terminal { layer.boxed() } else { layer.json().flatten_event(true).boxed() }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::{Read, Seek};

    use super::*;

    fn logged(terminal: bool) -> String {
        let mut file = tempfile::tempfile().expect("a file");
        let writer = Arc::new(file.try_clone().expect("the same file"));
        let subscriber = registry().with(layer::<Arc<File>>(terminal, writer));
        tracing::subscriber::with_default(subscriber, || tracing::warn!(port = 9092, "taken"));
        file.rewind().expect("rewound");
        let mut text = String::new();
        file.read_to_string(&mut text).expect("text");
        text
    }

    #[test]
    fn an_override_is_removed_back_to_the_level_at_startup() {
        let at_startup: Targets = "info,ottla_storage=error".parse().expect("valid");
        let (_filter, current) = reload::Layer::new(at_startup.clone());
        let levels = ReloadableFilter { at_startup, current };
        let read =
            || ["", "audit", "ottla_storage::log"].map(|target| levels.level(target).to_string());
        for target in ["audit", "ottla_storage"] {
            levels.set_level(target, Some(LevelFilter::DEBUG));
        }
        levels.set_level("", Some(LevelFilter::WARN));
        assert_eq!(read(), ["warn", "debug", "debug"]);
        for target in ["audit", "ottla_storage"] {
            levels.set_level(target, None);
        }
        assert_eq!(read(), ["warn", "warn", "error"]);
    }

    #[test]
    fn a_terminal_gets_text_and_everything_else_json() {
        let text = logged(true);
        assert!(text.ends_with("taken port=9092\n") && text.contains(" WARN "), "{text:?}");
        let line: serde_json::Value = serde_json::from_str(&logged(false)).expect("json");
        assert_eq!((&line["message"], &line["port"]), (&"taken".into(), &9092.into()));
    }
}
