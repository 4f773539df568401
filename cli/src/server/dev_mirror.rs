//! `ottla dev --mirror`: gives the brokers a client file for the source, and creates the mirror `source`.
//!
//! Requests are handled in this process, so they need no login.
//! Invariants: credentials stay out of the data directory, and a mirror from an earlier run is not changed.

use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use ottla_broker::Broker;
use ottla_client::backoff::Deadline;
use ottla_client_settings::parse_bootstrap;
use ottla_mirroring_model::admin::{Plan, Request, Response, Settings};

use super::config::ServerConfig;
use crate::context::warn;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::file::{self, FileAccess, SECRET_BYTES_MAX};
use crate::{mirror, units, user};

const NAME: &str = "source";
const DIRECTORY_KEY: &str = "ottla.mirror.config.dir";
/// How long new brokers may take to elect a controller.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);

/// Owns the directory of the client file, and deletes it when dropped.
#[derive(Debug)]
pub(super) struct DevMirror {
    pub(super) address: String,
    directory: PathBuf,
}

impl DevMirror {
    /// Writes the client file, and names its directory in `config`.
    pub(super) fn prepare(
        address: &str,
        client_file: Option<&Path>,
        config: &mut ServerConfig,
    ) -> Result<Self, Failure> {
        if config.value(DIRECTORY_KEY).is_some() {
            return Err(Failure::usage(format!("--mirror sets {DIRECTORY_KEY} itself"))
                .fix("leave that key out, or use `ottla mirror create` instead of --mirror"));
        }
        let address = parse_bootstrap(address)?.join(",");
        let given = client_file.map(|path| file::read_input(path, SECRET_BYTES_MAX)).transpose()?;
        // The last line wins, and the empty one ends a continued line.
        let text = format!("{}\n\nbootstrap.servers={address}\n", given.unwrap_or_default());
        let suffix = u64::from_be_bytes(user::random_bytes()?);
        let directory = std::env::temp_dir().join(format!("ottla-mirror-{suffix:016x}"));
        DirBuilder::new().mode(0o700).create(&directory).map_err(|error| {
            Failure::item(directory.display().to_string(), "FILE", error.to_string())
                .fix("set TMPDIR to a writable directory")
        })?;
        config.loaded.values.insert(DIRECTORY_KEY.to_owned(), directory.display().to_string());
        let mirror = Self { address, directory };
        file::write(&mirror.client_file(), &text, FileAccess::Owner)?;
        Ok(mirror)
    }

    pub(super) async fn create_if_absent(
        &self,
        broker: &Broker,
        config: &ServerConfig,
    ) -> Result<(), Failure> {
        if broker.has_mirror(NAME) {
            return Ok(());
        }
        let mirror = NAME.to_owned();
        let has_authorizer =
            config.value("authorizer.class.name").is_some_and(|name| !name.is_empty());
        let mut settings = Settings { copies_acls: Some(has_authorizer), ..Settings::default() };
        let check = Request::Check { mirror: mirror.clone(), settings: settings.clone() };
        let plan = self.plan(broker, check).await?;
        if config.in_memory {
            let replicas = config.value("default.replication.factor").and_then(|n| n.parse().ok());
            let bytes = plan.topics.iter().try_fold(0_u64, |sum, one| sum.checked_add(one.bytes?));
            let needed = bytes.map(|bytes| bytes.saturating_mul(replicas.unwrap_or(1)));
            check_memory(needed, ottla_broker::machine_limits().memory_mib.map(|mib| mib << 20))?;
        }
        // A trial needs no permission on the source's cluster resource.
        if has_authorizer && plan.acls.is_none() {
            warn("the source's ACLs cannot be read, and are not copied");
            settings.copies_acls = Some(false);
        }
        if plan.quotas.is_none() {
            warn("the source's quotas cannot be read, and are not copied");
            settings.copies_quotas = Some(false);
        }
        let plan = self.plan(broker, Request::Create { mirror, settings, dry_run: false }).await?;
        for problem in plan.findings.problems {
            warn(&format!("{}\n  {}", problem.cause, problem.fix));
        }
        Ok(())
    }

    async fn plan(&self, broker: &Broker, request: Request) -> Result<Box<Plan>, Failure> {
        let send = async || Ok(broker.handle_mirror_request(request.clone()).await);
        match mirror::with_retries(Deadline::after(RETRY_TIMEOUT), send).await {
            Ok(Response::Plan(plan)) => Ok(plan),
            Ok(_) => Err(mirror::bad_response()),
            Err(mut failure) => {
                // The user never sees the generated file.
                let path = self.client_file().display().to_string();
                for text in failure.fix.iter_mut().chain([&mut failure.message]) {
                    *text = text.replace(&path, "--mirror-config FILE");
                }
                Err(failure.with_target(format!("--mirror {}", self.address)))
            }
        }
    }

    fn client_file(&self) -> PathBuf {
        self.directory.join(format!("{NAME}.properties"))
    }
}

impl Drop for DevMirror {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_dir_all(&self.directory) {
            warn(&format!("cannot delete {}: {error}", self.directory.display()));
        }
    }
}

/// In-memory storage has no limit, so a large source would exhaust the machine.
fn check_memory(needed: Option<u64>, memory: Option<u64>) -> Result<(), Failure> {
    const FIX: &str = "keep it on disk with --data DIR";
    match needed.zip(memory) {
        Some((needed, memory)) if needed > memory / 2 => {
            let [needed, memory] = [needed, memory]
                .map(|bytes| units::bytes(i64::try_from(bytes).unwrap_or(i64::MAX)));
            let message = format!("the copy needs {needed}, over half of the {memory} of memory");
            return Err(Failure::new("NOT_STARTED", message, Exit::Usage).fix(FIX));
        }
        Some(_) => {}
        None => {
            warn(&format!("it is unknown whether the copy fits in memory; if it is large, {FIX}"))
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_may_take_half_of_the_memory() {
        let fits = [Some(50), Some(51), None].map(|needed| check_memory(needed, Some(100)).is_ok());
        assert_eq!(fits, [true, false, true]);
    }
}
