//! Decides which of the common options a command's help shows. Every command accepts all of them.

use clap::{Arg, Command};

use crate::args::{is_offline, is_read_only};
use crate::is_stream;

/// Hides the common options that apply neither to the command nor to any of its subcommands, which must
/// already be restricted.
pub(super) fn restrict(command: Command, name: &str) -> Command {
    let shown_below: Vec<clap::Id> = command
        .get_subcommands()
        .flat_map(Command::get_arguments)
        .filter(|option| !option.is_hide_set())
        .map(|option| option.get_id().clone())
        .collect();
    let is_runnable = !command.is_subcommand_required_set();
    command.mut_args(|option| {
        if !option.is_global_set() {
            return option;
        }
        let id = option.get_id();
        if is_broker_count(name, &option) {
            return as_broker_count(option);
        }
        if name == "consume" && id.as_str() == "raw" {
            return option.help("Print the stored bytes of records that have a schema").hide(false);
        }
        let is_shown = shown_below.contains(id) || (is_runnable && applies(id.as_str(), name));
        option.hide(!is_shown)
    })
}

/// Whether an option, named by its field in `GlobalArgs`, is of use to a command.
fn applies(option: &str, command: &str) -> bool {
    if matches!(command, "dev" | "serve" | "completion" | "help") {
        return false;
    }
    match option {
        "bootstrap_server" | "options" | "command_config" | "profile" | "timeout" | "verbose" => {
            !is_offline(command)
        }
        "raw" | "color" => !is_stream(command),
        "watch" => is_read_only(command),
        _ => true,
    }
}

/// `ottla dev` reads `--brokers`, an alias of `--bootstrap-server`, as the number of brokers to run.
pub(super) fn is_broker_count(command: &str, option: &Arg) -> bool {
    command == "dev" && option.get_id().as_str() == "bootstrap_server"
}

/// Describes `--bootstrap-server` as the `--brokers` of `ottla dev`.
pub(super) fn as_broker_count(option: Arg) -> Arg {
    option
        .short(None::<char>)
        .long("brokers")
        .visible_alias(None::<&'static str>)
        .value_name("COUNT")
        .help("Run a cluster of this many brokers in this process")
        .help_heading(None::<&'static str>)
}
