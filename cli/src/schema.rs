//! `ottla schema`: the commands for a schema registry, and their dispatch.

mod delete;
mod diff;
mod import;
mod inspect;
mod scope_settings;
mod submit;

use clap::Subcommand;

use crate::context::Context;
use crate::failure::Failure;
use crate::output::{Column, Report};

#[derive(Subcommand, Debug)]
pub(crate) enum SchemaCommand {
    /// List subjects with their latest version, or with all versions
    #[command(alias = "ls")]
    List(inspect::ListArgs),
    /// Print a schema, by subject or by id
    #[command(alias = "describe", alias = "desc")]
    Show(inspect::ShowArgs),
    /// Register a file as the next version of a subject
    Register(submit::RegisterArgs),
    /// Check that a file is valid and compatible; exit code 3 if not
    Check(submit::SubmitArgs),
    /// Compare two versions, or a version and a file; exit code 3 if they differ
    Diff(diff::DiffArgs),
    /// Delete a subject or one version
    #[command(alias = "rm")]
    Delete(delete::DeleteArgs),
    /// Show or set which changes to a schema are accepted
    Compatibility(scope_settings::LevelArgs),
    /// Show or set whether schemas can be registered or imported
    Mode(scope_settings::ModeArgs),
    /// Copy another registry, with its ids and version numbers
    Import(import::ImportArgs),
}

impl SchemaCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::List(_) => "schema list",
            Self::Show(_) => "schema show",
            Self::Register(_) => "schema register",
            Self::Check(_) => "schema check",
            Self::Diff(_) => "schema diff",
            Self::Delete(_) => "schema delete",
            Self::Compatibility(_) => "schema compatibility",
            Self::Mode(_) => "schema mode",
            Self::Import(_) => "schema import",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        match self {
            Self::List(_) => inspect::LIST_COLUMNS,
            Self::Show(_) => inspect::SHOW_COLUMNS,
            Self::Register(_) => submit::REGISTER_COLUMNS,
            Self::Check(_) => submit::CHECK_COLUMNS,
            Self::Diff(_) => diff::COLUMNS,
            Self::Delete(_) => delete::COLUMNS,
            Self::Compatibility(_) => scope_settings::LEVEL_COLUMNS,
            Self::Mode(_) => scope_settings::MODE_COLUMNS,
            Self::Import(_) => import::COLUMNS,
        }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        match self {
            Self::List(args) => inspect::list(context, args).await,
            Self::Show(args) => inspect::show(context, args).await,
            Self::Register(args) => submit::register(context, args).await,
            Self::Check(args) => submit::check(context, args).await,
            Self::Diff(args) => diff::run(context, args).await,
            Self::Delete(args) => delete::run(context, args).await,
            Self::Compatibility(args) => scope_settings::level(context, args).await,
            Self::Mode(args) => scope_settings::mode(context, args).await,
            Self::Import(args) => import::run(context, args).await,
        }
    }
}
