//! `ottla user`: lists, sets, deletes and imports SCRAM credentials.
//!
//! The only password that is ever printed is a newly generated one.
//! Invariant: the password is hashed here, and the cluster never sees it.

mod import;
mod metadata_log;

use std::io::{BufRead as _, BufReader, IsTerminal as _};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use ottla_client::Client;
use ottla_client::users::{self, CredentialChange};
use ottla_config::encoding::decode_lines;
use ottla_security::sasl::Mechanism;
use ottla_security::sasl::scram::ScramHash;
use ring::rand::{SecureRandom as _, SystemRandom};
use serde_json::{Value, json};

use crate::context::{ConfirmArgs, Confirmation, Context, warn};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::file::{SECRET_BYTES_MAX, read_input};
use crate::output::{Column, Report};
use crate::{acl, quota};

/// The default iteration count of Kafka's tools.
const DEFAULT_ITERATIONS: i32 = 4_096;
/// The characters of generated passwords, without look-alikes.
const ALPHABET: &[u8] = b"abcdefghijkmnpqrstuvwxyzABCDEFGHJKLMNPQRSTUVWXYZ23456789";
const PASSWORD_LEN: usize = 24;

#[derive(Subcommand, Debug)]
pub(crate) enum UserCommand {
    /// List users with their mechanisms
    List,
    /// Set a user's password from the first line of stdin; on a terminal, generate one
    Set(SetArgs),
    /// Delete users with all their passwords
    Delete(DeleteArgs),
    /// Copy the users of a Kafka or Ottla cluster from its files; their passwords keep working
    Import(import::ImportArgs),
}

#[derive(Args, Debug)]
pub(crate) struct SetArgs {
    user: String,
    /// Read the password from this file
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
    #[arg(long, value_enum, default_value = "scram-sha-512")]
    mechanism: MechanismName,
    /// The SCRAM iteration count
    #[arg(long, default_value_t = DEFAULT_ITERATIONS, value_parser = iterations())]
    iterations: i32,
}

/// A parser for the range of iteration counts that Kafka allows.
fn iterations() -> clap::builder::RangedI64ValueParser<i32> {
    clap::value_parser!(i32).range(4_096..=16_384)
}

#[derive(Args, Debug)]
pub(crate) struct DeleteArgs {
    #[arg(required = true)]
    users: Vec<String>,
    /// Delete only the password of this mechanism
    #[arg(long, value_enum)]
    mechanism: Option<MechanismName>,
    #[command(flatten)]
    danger: ConfirmArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum MechanismName {
    #[value(name = "scram-sha-256")]
    Sha256,
    #[value(name = "scram-sha-512")]
    Sha512,
}

impl MechanismName {
    const fn hash(self) -> ScramHash {
        match self {
            Self::Sha256 => ScramHash::Sha256,
            Self::Sha512 => ScramHash::Sha512,
        }
    }
}

const COLUMNS: &[Column] = &[
    Column::text("USER", "user"),
    Column::text("MECHANISM", "mechanism"),
    Column::number("ITERATIONS", "iterations"),
];

const GENERATED_COLUMNS: &[Column] = &[
    Column::text("USER", "user"),
    Column::text("MECHANISM", "mechanism"),
    Column::text("PASSWORD", "password"),
];

impl UserCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::List => "user list",
            Self::Set(_) => "user set",
            Self::Delete(_) => "user delete",
            Self::Import(_) => import::NAME,
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        if matches!(self, Self::Import(_)) { import::COLUMNS } else { COLUMNS }
    }

    pub(crate) async fn run(&self, context: &Context) -> Result<Report, Failure> {
        let client = context.client().await?;
        match self {
            Self::List => Ok(Report::table(self.name(), COLUMNS, list_credentials(&client).await?)),
            Self::Set(args) => set(&client, args).await,
            Self::Delete(args) => delete(context, &client, args).await,
            Self::Import(args) => import::run(context, &client, args).await,
        }
    }
}

async fn list_credentials(client: &Client) -> Result<Vec<Value>, Failure> {
    let users = users::describe(client, None).await.map_err(Failure::targeted)?;
    let rows = users.iter().flat_map(|user| {
        user.credentials.iter().map(|(hash, iterations)| {
            json!({ "user": user.name, "mechanism": hash.map(name), "iterations": iterations })
        })
    });
    Ok(rows.collect())
}

async fn set(client: &Client, args: &SetArgs) -> Result<Report, Failure> {
    let (password, is_generated) = match read_password(args.password_file.as_deref())? {
        Some(password) => (password, false),
        None => (generate_password()?, true),
    };
    let hash = args.mechanism.hash();
    let change = CredentialChange::set(&args.user, hash, &password, args.iterations)
        .ok_or_else(random_failure)?;
    // Asked first, because the change may replace this client's own password.
    let warning = other_password_warning(client, &args.user, hash).await;
    if let Some(failure) = Failure::rejection(users::alter(client, &change).await)? {
        return Ok(Report::table("user set", COLUMNS, Vec::new()).with_errors(vec![failure]));
    }
    if let Some(warning) = warning {
        warn(&warning);
    }
    let (user, mechanism) = (&args.user, name(hash));
    let summary = format!("set the password of {user}");
    Ok(if is_generated {
        let row = json!({ "user": user, "mechanism": mechanism, "password": password });
        Report::table("user set", GENERATED_COLUMNS, vec![row])
            .note(summary)
            .note("the password is shown only once")
    } else {
        let row = json!({ "user": user, "mechanism": mechanism, "iterations": args.iterations });
        Report::table("user set", COLUMNS, vec![row]).note(summary)
    })
}

/// The other mechanism keeps its password, so that its clients can migrate one by one.
async fn other_password_warning(client: &Client, user: &str, changed: ScramHash) -> Option<String> {
    let other = name(ScramHash::ALL.into_iter().find(|hash| *hash != changed)?);
    let is_other = |row: &Value| row["user"] == user && row["mechanism"] == other;
    match list_credentials(client).await {
        Ok(rows) if rows.iter().any(is_other) => Some(format!(
            "the {other} password of {user} is unchanged and still works; to replace it, repeat this \
             command with --mechanism {}",
            other.to_lowercase()
        )),
        Ok(_) => None,
        Err(failure) => Some(format!(
            "cannot check whether {user} also has a {other} password: {}",
            failure.message
        )),
    }
}

async fn delete(context: &Context, client: &Client, args: &DeleteArgs) -> Result<Report, Failure> {
    let only = args.mechanism.map(|mechanism| name(mechanism.hash()));
    let absent = only.map_or_else(
        || "there is no such user".to_owned(),
        |only| format!("there is no such user with a {only} password"),
    );
    let is_named = |row: &Value| {
        only.is_none_or(|only| row["mechanism"] == only)
            && args.users.iter().any(|user| row["user"] == user.as_str())
    };
    let to_delete: Vec<Value> =
        list_credentials(client).await?.into_iter().filter(is_named).collect();
    let missing =
        args.users.iter().filter(|user| to_delete.iter().all(|row| row["user"] != user.as_str()));
    let missing: Vec<Failure> =
        missing.map(|user| Failure::item(user, "RESOURCE_NOT_FOUND", &absent)).collect();
    let plan = Report::table("user delete", COLUMNS, to_delete.clone()).with_errors(missing);
    if to_delete.is_empty() {
        return Ok(plan);
    }
    let what = only.map(|only| format!("the {only} password of ")).unwrap_or_default();
    let prompt = format!("Delete {what}{}", args.users.join(", "));
    if let Confirmation::Stop(report) = context.confirm(plan.clone(), args.danger, &prompt) {
        return Ok(*report);
    }
    let deletions = to_delete.iter().filter_map(|row| {
        let hash = ScramHash::ALL.into_iter().find(|hash| row["mechanism"] == name(*hash))?;
        Some((row, CredentialChange::delete(row["user"].as_str()?, hash)))
    });
    let mut failed = plan.errors.clone();
    let mut deleted = Vec::new();
    for (row, deletion) in deletions {
        match Failure::rejection(users::alter(client, &deletion).await)? {
            Some(failure) => failed.push(failure),
            None => deleted.push(row.clone()),
        }
    }
    let mut users: Vec<&str> = args.users.iter().map(String::as_str).collect();
    users.retain(|user| failed.iter().all(|failure| failure.target != *user));
    let mut report = Report::table("user delete", COLUMNS, deleted).with_errors(failed);
    if users.is_empty() || only.is_some() {
        return Ok(report);
    }
    report.notes.extend(users.iter().map(|user| format!("deleted user {user}")));
    report.notes.extend(acl::remaining_notes(client, &users).await);
    report.notes.extend(quota::remaining_notes(client, &users).await);
    Ok(report.note(
        "a user who also has a password in the brokers' configuration (user_NAME in \
         sasl.jaas.config) can now log in with that one: remove it there too",
    ))
}

fn name(hash: ScramHash) -> &'static str {
    Mechanism::Scram(hash).name()
}

/// Reads the first line of the file or of stdin; `None` if there is no file and stdin is a terminal.
fn read_password(file: Option<&Path>) -> Result<Option<String>, Failure> {
    let text = match file {
        Some(path) => read_input(path, SECRET_BYTES_MAX).map_err(|failure| failure.message),
        None if std::io::stdin().is_terminal() => return Ok(None),
        None => first_lines_of_stdin().map_err(|error| error.to_string()),
    };
    let text =
        text.map_err(|error| Failure::usage(format!("the password cannot be read: {error}")))?;
    let (password, rest) = text.split_once('\n').unwrap_or((&text, ""));
    if !rest.trim().is_empty() {
        warn("the password is the first line; the other lines are ignored");
    }
    if password.trim() != password {
        warn("the password starts or ends with white space, which is part of it");
    }
    if password.is_empty() {
        return Err(Failure::usage("the password is empty").fix(
            "write it to stdin, use --password-file, or run this on a terminal to generate one",
        ));
    }
    Ok(Some(password.to_owned()))
}

/// Reads until a line has ended, because the writer may keep stdin open.
fn first_lines_of_stdin() -> std::io::Result<String> {
    let mut stdin = BufReader::new(std::io::stdin());
    let mut bytes = Vec::new();
    stdin.read_until(b'\n', &mut bytes)?;
    bytes.extend(stdin.buffer());
    decode_lines(&bytes).map_err(std::io::Error::other)
}

fn generate_password() -> Result<String, Failure> {
    let mut password = String::with_capacity(PASSWORD_LEN);
    while password.len() < PASSWORD_LEN {
        let bytes: [u8; 32] = random_bytes()?;
        // Discard bytes above the largest multiple of the alphabet's size, to avoid modulo bias.
        let unbiased =
            bytes.iter().filter(|byte| usize::from(**byte) < 256 / ALPHABET.len() * ALPHABET.len());
        let letters =
            unbiased.map(|byte| char::from(ALPHABET[usize::from(*byte) % ALPHABET.len()]));
        password.extend(letters.take(PASSWORD_LEN - password.len()));
    }
    Ok(password)
}

/// Cryptographically secure random bytes.
pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N], Failure> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| random_failure())?;
    Ok(bytes)
}

pub(crate) fn random_failure() -> Failure {
    Failure::new("RANDOM", "the system's random number generator failed", Exit::ItemFailed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_passwords_are_long_and_distinct() {
        let (one, other) = (generate_password().unwrap(), generate_password().unwrap());
        assert_eq!(one.len(), PASSWORD_LEN);
        assert_ne!(one, other);
        assert!(one.bytes().all(|letter| ALPHABET.contains(&letter)));
    }
}
