//! `ottla cluster secret`: creates the file with the shared secret that brokers use to authenticate each
//! other.
//!
//! It never prints a secret, and never overwrites one, because brokers may be using it.

use std::path::PathBuf;

use clap::Args;
use ottla_security::cluster_secret;
use serde_json::json;

use crate::failure::Failure;
use crate::file::{self, FileAccess};
use crate::output::{Column, Report};
use crate::user::random_bytes;

pub(super) const COLUMNS: &[Column] =
    &[Column::text("FILE", "file"), Column::text("STATE", "state")];

const HEADER: &str = "# Ottla cluster secrets, one per line. A broker authenticates with the first \
                      one, and accepts any of them from other brokers.\n";

const ROTATION_STEPS: &str = "the new secret is the last line. To finish the rotation, do a \
    rolling restart after each step:\n  \
    1. copy this file to every node\n  \
    2. move the new line to the top, on every node\n  \
    3. delete the old line, on every node";

#[derive(Args, Debug)]
pub(crate) struct SecretArgs {
    /// The secret file; every broker needs a copy
    file: PathBuf,
    /// Append a new secret to an existing file
    #[arg(long)]
    add: bool,
}

pub(super) fn run(args: &SecretArgs) -> Result<Report, Failure> {
    let path = &args.file;
    let file_error =
        |message: String| Failure::usage(message).with_target(path.display().to_string());
    let existing = file::read(path)?;
    if let (Some(existing), true) = (&existing, args.add) {
        cluster_secret::jaas_line(existing).map_err(|error| file_error(error.to_string()))?;
    }
    let (state, mut text) = match (existing, args.add) {
        (None, _) => ("new", HEADER.to_owned()),
        (Some(text), true) => ("added", text.trim_end().to_owned() + "\n"),
        (Some(_), false) => {
            return Err(file_error("the file already exists".to_owned())
                .fix("brokers may be using it; use --add to append a new secret"));
        }
    };
    text.push_str(&cluster_secret::format_line(random_bytes()?, &random_bytes()?));
    file::write(path, &text, FileAccess::Owner)?;
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.clone());
    let (name, setting) = (path.display().to_string(), absolute.display());
    let mut report =
        Report::table("cluster secret", COLUMNS, vec![json!({"file": name, "state": state})]);
    if state == "added" {
        return Ok(report.note(ROTATION_STEPS));
    }
    if args.add {
        report.notes.push(format!(
            "warning: {name} did not exist, so it has only the new secret; to rotate a secret, \
             name the file that the brokers use"
        ));
    }
    Ok(report.note(format!(
        "give every broker a copy, and this line in its settings:\n  ottla.cluster.secret.file={setting}"
    )))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn a_secret_is_made_once_and_more_are_added() {
        let directory = tempfile::tempdir().unwrap();
        let args = |add| SecretArgs { file: directory.path().join("secret"), add };
        let read = || std::fs::read_to_string(directory.path().join("secret")).unwrap();
        assert!(run(&args(false)).unwrap().notes[0].contains("ottla.cluster.secret.file=/"));
        let first = read();
        assert!(run(&args(false)).is_err(), "brokers may be using it");
        assert_eq!(read(), first);
        assert_eq!(run(&args(true)).unwrap().notes, [ROTATION_STEPS]);
        assert!(read().starts_with(&first) && read().lines().count() == 3);
        let mode = std::fs::metadata(directory.path().join("secret")).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        std::fs::write(directory.path().join("secret"), "geheim").unwrap();
        assert!(run(&args(true)).is_err(), "--add rejects an invalid secret file");
    }

    #[test]
    fn adding_to_a_missing_file_warns() {
        let directory = tempfile::tempdir().unwrap();
        let report = run(&SecretArgs { file: directory.path().join("typo"), add: true }).unwrap();
        assert!(report.notes[0].contains("did not exist"));
    }
}
