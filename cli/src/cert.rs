//! `ottla cert dev`: creates TLS certificates and config files for a local broker and its clients.
//!
//! This file decides which files are created, renewed or kept; `issue` does the signing. No file is ever
//! deleted.
//! Invariants: a key file is readable only by its owner from the moment it is created; config files are never
//! overwritten, because the user may have edited them.

mod files;
mod issue;

use std::net::IpAddr;
use std::path::PathBuf;

use clap::{Args, Subcommand};
use ottla_broker::host::read_hostname;
use ottla_security::certificate::Certificate;
use serde::Serialize;

use self::files::{ConfigFiles, Identity};
use self::issue::CertificateAuthority;
use crate::context::DryRun;
use crate::failure::Failure;
use crate::file::{self, FileAccess};
use crate::output::{CellKind, Column, Report};
use crate::rows;

/// A certificate that expires within this time is renewed too. Otherwise it could expire the day after a run.
const RENEW_BEFORE_SECS: i64 = 7 * 86_400;
/// Host names and addresses that always reach a broker on this machine.
const LOCAL_HOSTS: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

#[derive(Subcommand, Debug)]
pub(crate) enum CertCommand {
    /// Create a CA, certificates and config files for a local broker and a client
    ///
    /// Running it again renews expiring certificates, and reissues the broker's if `--host` adds a name
    /// or an IP address. It keeps everything else.
    Dev(DevArgs),
}

#[derive(Args, Debug)]
pub(crate) struct DevArgs {
    /// Output directory
    #[arg(long, value_name = "DIR", default_value = "certs")]
    dir: PathBuf,
    /// An additional host name or IP address for the broker's certificate; may be repeated
    #[arg(long = "host", value_name = "HOST", value_parser = parse_host)]
    hosts: Vec<String>,
    /// The user name in the client's certificate, which ACLs refer to
    #[arg(long, value_name = "USER", default_value = "client", value_parser = parse_user)]
    client: String,
    #[command(flatten)]
    dry_run: DryRun,
}

const COLUMNS: &[Column] = &[
    Column::text("FILE", "file"),
    Column::text("STATE", "state"),
    Column::new("ENDS", "ends", CellKind::Time),
    Column::text("FOR", "for"),
];

/// What this run does with a file.
#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
enum FileState {
    New,
    Renewed,
    Kept,
}

/// A file with its intended contents.
#[derive(Debug)]
struct PlannedFile {
    path: PathBuf,
    text: String,
    access: FileAccess,
    state: FileState,
    /// The certificate in the file, if any, for reporting its subject and expiry.
    certificate: Option<Certificate>,
}

#[derive(Serialize, Debug)]
struct Item {
    file: String,
    state: FileState,
    /// The expiry time in epoch milliseconds.
    ends: Option<i64>,
    #[serde(rename = "for")]
    subjects: Vec<String>,
}

impl CertCommand {
    pub(crate) const fn name(&self) -> &'static str {
        match self {
            Self::Dev(_) => "cert dev",
        }
    }

    pub(crate) const fn columns(&self) -> &'static [Column] {
        COLUMNS
    }

    pub(crate) fn run(&self) -> Result<Report, Failure> {
        match self {
            Self::Dev(args) => dev(args, &machine_names(), jiff::Timestamp::now().as_second()),
        }
    }
}

/// Validates a user name, which becomes part of file names and the certificate's common name.
fn parse_user(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
    if text.is_empty() || text.starts_with('.') || !text.chars().all(is_allowed) {
        return Err("a user name may contain only letters, digits, `.`, `_` and `-`".to_owned());
    }
    if ["broker", "ca", "ca-key"].contains(&text) {
        return Err("this name is reserved for another file: choose another user name".to_owned());
    }
    Ok(text.to_owned())
}

/// Validates a host name or address, and normalizes it to the form used in certificates.
fn parse_host(text: &str) -> Result<String, String> {
    if let Ok(address) = text.parse::<IpAddr>() {
        return Ok(address.to_string());
    }
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err("write the name or the address of a host, without a port".to_owned());
    }
    Ok(text.to_ascii_lowercase())
}

fn dev(args: &DevArgs, machine: &[String], now: i64) -> Result<Report, Failure> {
    let planned = plan(args, machine, now)?;
    if !args.dry_run.dry_run {
        file::create_dir(&args.dir)?;
        for output in planned.iter().filter(|output| output.state != FileState::Kept) {
            file::write(&output.path, &output.text, output.access)?;
        }
    }
    let items: Vec<Item> = planned.iter().map(PlannedFile::item).collect();
    let path = |name: &str| args.dir.join(name).display().to_string();
    let (broker, client) =
        (path("broker.properties"), path(&format!("{}.properties", args.client)));
    let report = Report {
        dry_run: args.dry_run.dry_run,
        ..Report::table("cert dev", COLUMNS, rows::from_items(&items))
    };
    Ok(report
        .note(format!("\n  ottla dev --config {broker}"))
        .note(format!("  ottla topic create hello --command-config {client}")))
}

impl PlannedFile {
    fn item(&self) -> Item {
        let subjects =
            self.certificate.as_ref().map(|certificate| match certificate.hosts.as_slice() {
                [] => vec![certificate.subject.trim_start_matches("CN=").to_owned()],
                hosts => hosts.to_vec(),
            });
        Item {
            file: self.path.display().to_string(),
            state: self.state,
            ends: self.certificate.as_ref().map(|certificate| certificate.not_after * 1_000),
            subjects: subjects.unwrap_or_default(),
        }
    }
}

/// Plans all files, in dependency order.
fn plan(args: &DevArgs, machine: &[String], now: i64) -> Result<Vec<PlannedFile>, Failure> {
    let in_dir = |name: &str| args.dir.join(name);
    let path = in_dir("ca-key.pem");
    let existing = Identity::read(&path)?;
    // The CA key is never replaced, so the certificates that it signed stay valid.
    let authority =
        CertificateAuthority::new(existing.as_ref().map(|existing| existing.key.as_slice()))?;
    let ca = keep_or_renew(existing, (authority.name(), &[]), now, |_| authority.self_signed(now))?;
    let trusted = public_file(in_dir("ca.pem"), files::certificate_pem(&ca.0.der), &ca.0)?;
    let mut all = vec![private_file(path, ca), trusted];

    let hosts = LOCAL_HOSTS.map(str::to_owned).into_iter().chain(machine.iter().cloned());
    let mut broker_hosts: Vec<String> = Vec::new();
    for host in hosts.chain(args.hosts.iter().cloned()) {
        if !broker_hosts.contains(&host) {
            broker_hosts.push(host);
        }
    }
    let none: &[String] = &[];
    for (name, hosts) in [("broker", broker_hosts.as_slice()), (args.client.as_str(), none)] {
        let path = in_dir(&format!("{name}.pem"));
        let issue = |hosts: Vec<String>| authority.sign(name, hosts, now);
        let signed = keep_or_renew(Identity::read(&path)?, (authority.name(), hosts), now, issue)?;
        all.push(private_file(path, signed));
    }

    let directory = std::path::absolute(&args.dir).map_err(|error| {
        Failure::usage(error.to_string()).with_target(args.dir.display().to_string())
    })?;
    for (name, text) in (ConfigFiles { directory: &directory, client: &args.client }).render()? {
        let path = in_dir(&name);
        let state = if path.exists() { FileState::Kept } else { FileState::New };
        all.push(PlannedFile { path, text, access: FileAccess::All, state, certificate: None });
    }
    Ok(all)
}

/// Keeps the existing certificate if it is still valid for this issuer and these hosts. Otherwise calls
/// `issue`.
fn keep_or_renew(
    existing: Option<Identity>,
    (issuer, hosts): (&str, &[String]),
    now: i64,
    issue: impl FnOnce(Vec<String>) -> Result<Identity, Failure>,
) -> Result<(Identity, FileState), Failure> {
    let Some(existing) = existing else { return Ok((issue(hosts.to_vec())?, FileState::New)) };
    let current = &existing.certificate;
    let is_valid = current.not_before <= now
        && now + RENEW_BEFORE_SECS < current.not_after
        && current.issuer == issuer
        && hosts.iter().all(|host| current.hosts.contains(host));
    if is_valid {
        return Ok((existing, FileState::Kept));
    }
    // Keep the hosts that earlier runs added.
    let before = current.hosts.iter().filter(|host| !hosts.contains(host));
    let hosts = hosts.iter().chain(before).cloned().collect();
    Ok((issue(hosts)?, FileState::Renewed))
}

fn private_file(path: PathBuf, (identity, state): (Identity, FileState)) -> PlannedFile {
    let (text, access) = (identity.to_pem(), FileAccess::Owner);
    PlannedFile { path, text, access, state, certificate: Some(identity.certificate) }
}

/// Plans a world-readable file that must have exactly this text.
fn public_file(path: PathBuf, text: String, identity: &Identity) -> Result<PlannedFile, Failure> {
    let state = match file::read(&path)? {
        None => FileState::New,
        Some(found) if found == text => FileState::Kept,
        Some(_) => FileState::Renewed,
    };
    let certificate = Some(identity.certificate.clone());
    Ok(PlannedFile { path, text, access: FileAccess::All, state, certificate })
}

/// This machine's short and full host names, by which other machines reach it.
fn machine_names() -> Vec<String> {
    let name = read_hostname().unwrap_or_default().to_ascii_lowercase();
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    if name.is_empty() || name == LOCAL_HOSTS[0] || !name.chars().all(is_allowed) {
        return Vec::new();
    }
    let short = name.split('.').next().filter(|short| *short != name).map(str::to_owned);
    short.into_iter().chain([name]).collect()
}

#[cfg(test)]
mod tests;
