//! The context that every command receives: client settings, output format and confirmation prompts.
//!
//! It also connects to the cluster and prints warnings to stderr. Reports are rendered in `output`.
//! Invariant: a destructive command runs only with `--yes` or after confirmation on a terminal.

use std::io::{IsTerminal, Write};
use std::sync::{Arc, Once, OnceLock};
use std::time::{Duration, Instant};

use clap::Args;
use ottla_client::Client;

use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::{self, Format, Report, TableStyle};
use crate::position::Clock;
use crate::settings::Settings;

/// The poll interval of `--wait`.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The options of commands that change something.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct DryRun {
    /// Show what would be done, and do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
}

/// The options of destructive commands.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct ConfirmArgs {
    /// Show what would be done, and do nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short = 'y')]
    pub(crate) yes: bool,
}

#[derive(Debug)]
pub(crate) struct Context {
    pub(crate) settings: Settings,
    pub(crate) format: Format,
    pub(crate) style: TableStyle,
    /// The cluster and its profile, for prompts. It is set when the command connects.
    target: OnceLock<String>,
    has_named_profile: Once,
    kept_client: OnceLock<Arc<Client>>,
}

/// Whether a command waits for the operation that it started to complete.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Wait {
    No,
    /// Wait until the deadline from `--timeout`, or without limit if there is none.
    Until(Option<Instant>),
}

impl Wait {
    /// Polls until `done` returns true. Returns false on timeout.
    pub(crate) async fn until(
        self,
        done: impl AsyncFn() -> Result<bool, Failure>,
    ) -> Result<bool, Failure> {
        let Self::Until(deadline) = self else { return Ok(true) };
        while !done().await? {
            if deadline.is_some_and(|deadline| Instant::now() >= deadline) {
                return Ok(false);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(true)
    }
}

/// The result of asking the user to confirm a plan.
#[derive(Debug)]
pub(crate) enum Confirmation {
    Proceed,
    /// Do not execute the plan; return this report instead.
    Stop(Box<Report>),
}

impl Context {
    pub(crate) const fn new(settings: Settings, format: Format, style: TableStyle) -> Self {
        Self {
            settings,
            format,
            style,
            target: OnceLock::new(),
            has_named_profile: Once::new(),
            kept_client: OnceLock::new(),
        }
    }

    /// Says what prompts are about, for a command that does not connect through [`Self::client`].
    pub(crate) fn set_target(&self, target: String) {
        self.target.get_or_init(|| target);
    }

    /// Tells the user of a profile that was chosen or bypassed without an option, before anything is changed.
    pub(crate) fn name_implicit_profile(&self) {
        if let Some(notice) = &self.settings.profile_notice {
            self.has_named_profile.call_once(|| {
                writeln!(std::io::stderr(), "{}", output::escape_line(notice)).ok();
            });
        }
    }

    pub(crate) async fn client(&self) -> Result<Arc<Client>, Failure> {
        self.name_implicit_profile();
        let mut options = self.settings.client_options()?;
        // In JSON and YAML, the document is the only output.
        if !matches!(self.format, Format::Json | Format::Yaml) {
            options.on_slow_connect = Some(warn);
        }
        let client = Client::connect(options).await?;
        let profile = self.settings.profile.as_ref().map(|name| format!("profile {name}, "));
        let id = client.cluster_id().unwrap_or_else(|| "without id".to_owned());
        let address = client.options().bootstrap.join(",");
        self.set_target(format!("{}cluster {id} at {address}", profile.unwrap_or_default()));
        Ok(client)
    }

    /// A client that stays connected between the rounds of `--watch`.
    pub(crate) async fn kept_client(&self) -> Result<Arc<Client>, Failure> {
        if let Some(client) = self.kept_client.get() {
            return Ok(Arc::clone(client));
        }
        let client = self.client().await?;
        Ok(Arc::clone(self.kept_client.get_or_init(|| client)))
    }

    pub(crate) fn wait(&self, enabled: bool) -> Wait {
        let deadline = || self.settings.timeout.map(|timeout| Instant::now() + timeout);
        if enabled { Wait::Until(deadline()) } else { Wait::No }
    }

    pub(crate) fn clock() -> Clock {
        Clock::system()
    }

    /// Asks for confirmation before `plan` is executed. `prompt` names the action, such as "Delete 2 topics".
    pub(crate) fn confirm(&self, plan: Report, args: ConfirmArgs, prompt: &str) -> Confirmation {
        self.confirm_with_undo(plan, args, prompt, None)
    }

    /// Like [`Self::confirm`]. `undo` completes "This can be undone", if the action is reversible.
    pub(crate) fn confirm_with_undo(
        &self,
        plan: Report,
        args: ConfirmArgs,
        prompt: &str,
        undo: Option<&str>,
    ) -> Confirmation {
        if args.dry_run {
            return Confirmation::Stop(Box::new(Report { dry_run: true, ..plan }));
        }
        if args.yes {
            return Confirmation::Proceed;
        }
        let prompt = match self.target.get() {
            Some(target) => format!("{prompt} ({target})"),
            None => prompt.to_owned(),
        };
        let effect = match undo {
            Some(how) => format!("can be undone {how}"),
            None => "cannot be undone".to_owned(),
        };
        let interactive = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        if !interactive {
            let failure = Failure::new(
                "CONSENT_NEEDED",
                format!("{prompt}: this {effect}, and there is no terminal to confirm it"),
                Exit::Usage,
            );
            let failure = failure.fix("confirm with --yes, or preview with --dry-run");
            return Confirmation::Stop(Box::new(plan.with_errors(vec![failure])));
        }
        let mut err = std::io::stderr().lock();
        let table = plan.render(Format::Table, self.style);
        let notes: String =
            plan.notes.iter().map(|note| output::escape_multiline(note) + "\n").collect();
        let prompt = output::escape_line(&prompt);
        write!(err, "{table}{notes}{prompt}? This {effect}. [y/N] ").ok();
        err.flush().ok();
        // Unlock stderr, because the Ctrl-C handler writes to it.
        drop(err);
        let mut input = String::new();
        std::io::stdin().read_line(&mut input).ok();
        if matches!(input.trim(), "y" | "Y" | "yes") {
            return Confirmation::Proceed;
        }
        let failure = Failure::new("DECLINED", "nothing was changed", Exit::Usage);
        Confirmation::Stop(Box::new(Report::failed(plan.command, failure)))
    }
}

/// Prints a warning to stderr.
pub(crate) fn warn(text: &str) {
    // A failed write to stderr cannot be reported.
    writeln!(std::io::stderr(), "warning: {}", output::escape_multiline(text)).ok();
}
