//! Builds a server's configuration from the arguments, a file and the environment.
//!
//! It applies the defaults of `dev` and `--port`, and rejects `serve` without a data directory. The config
//! crate parses the values.
//! Invariant: a user's setting from any source overrides a default of `dev`.

use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_broker::LogFilter;
use ottla_config::ConfigLayers;
use ottla_config::http_service::{HttpService, ICEBERG_CATALOG, REST_API, SCHEMA_REGISTRY};
use ottla_config::loader::{self, EnvironmentKind, LoadedConfig, Origin, SourceFile, Sources};

use super::dev_tables::{self, TemporaryTables};
use super::{DevArgs, ServeArgs, isolation};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::settings;

/// Defaults for a single node on a developer's machine; Kafka's defaults are meant for clusters. Durability
/// is not relaxed: `dev --data` keeps acknowledged records, as `serve` does.
const DEV_DEFAULTS: &[(&str, &str)] = &[
    // Every client that reaches the listener gets a working address, also if the broker is in a container.
    ("advertised.listeners", "auto"),
    ("ottla.console", "on"),
    ("ottla.balance", "off"),
    // Another registry may already run against this broker.
    ("ottla.schema.registry.takeover", "first-write"),
    ("group.initial.rebalance.delay.ms", "0"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
];

/// The port where clients expect a schema registry.
const REGISTRY_PORT: u16 = 8081;
/// The usual port of an Iceberg REST catalog.
const CATALOG_PORT: u16 = 8181;
/// The port of Confluent's REST Proxy.
const REST_PORT: u16 = 8082;

/// A validated server configuration.
#[derive(Clone, Debug)]
pub(super) struct ServerConfig {
    pub(super) loaded: LoadedConfig,
    pub(super) notes: Vec<String>,
    pub(super) in_memory: bool,
    pub(super) log_filter: Option<Arc<dyn LogFilter>>,
    /// The client config file next to the server's, as `cert dev` creates it.
    pub(super) client_config: Option<PathBuf>,
    /// Reserves the controller's port until the broker binds it.
    #[expect(dead_code, reason = "only held to keep the socket open")]
    pub(super) port_reservation: Option<Arc<OwnedFd>>,
    pub(super) temporary_tables: Option<Arc<TemporaryTables>>,
}

impl ServerConfig {
    pub(super) fn layers(&self) -> ConfigLayers {
        self.loaded.layers()
    }

    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.loaded.values.get(key).map(String::as_str)
    }
}

pub(super) fn dev(
    args: &DevArgs,
    mut environment: Vec<(String, String)>,
) -> Result<ServerConfig, Vec<Failure>> {
    // Every test helper passes both options.
    let is_for_test = args.control && args.common.exit_with_parent;
    let isolation_note = is_for_test.then(|| isolation::isolate(&mut environment)).flatten();
    let settings = args.common.settings.clone();
    let environment_kind = EnvironmentKind::UserShell;
    let file = args.file.as_deref().map(read_file).transpose().map_err(|failure| vec![failure])?;
    let mut loaded =
        load(Sources { file, environment, environment_kind, settings, ..Sources::default() })?;
    loaded.notes.extend(isolation_note);
    let mut default = |key: &str, value: String| {
        loaded.values.entry(key.to_owned()).or_insert(value);
    };
    for (key, value) in DEV_DEFAULTS {
        default(key, (*value).to_owned());
    }
    default("listeners", format!("PLAINTEXT://localhost:{}", args.port));
    if args.port == 0 {
        default("ottla.http.listener", "127.0.0.1:0".to_owned());
    }
    if !loaded.values.contains_key("ottla.http.listener") {
        let fallback = loaded.values.entry("ottla.http.port.fallback".to_owned());
        fallback.or_insert_with(|| "true".to_owned());
    }
    let has_log_dirs =
        loaded.origins.contains_key("log.dirs") || loaded.origins.contains_key("log.dir");
    if let Some(directory) = &args.data {
        loaded.values.insert("log.dirs".to_owned(), directory_text(directory)?);
    }
    let in_memory = args.data.is_none() && !has_log_dirs;
    let temporary_tables = dev_tables::configure_store(&mut loaded).map(Arc::new);
    configure_services(args, &mut loaded);
    let client_config = args.file.as_deref().map(|file| file.with_file_name("client.properties"));
    let client_config = client_config.filter(|file| file.exists());
    Ok(ServerConfig { client_config, temporary_tables, ..server_config(loaded, in_memory) })
}

fn configure_services(args: &DevArgs, loaded: &mut LoadedConfig) {
    let usual = |port| if args.port == 0 { 0 } else { port };
    let (port, is_off) = (args.schema_registry_port, args.no_schema_registry);
    configure_listener(loaded, SCHEMA_REGISTRY, usual(REGISTRY_PORT), port, is_off);
    configure_listener(loaded, REST_API, usual(REST_PORT), args.rest_port, args.no_rest);
    let (port, is_off) = (args.iceberg_catalog_port, args.no_iceberg_catalog);
    if port.is_some() || is_off || dev_tables::can_serve_catalog(loaded) {
        configure_listener(loaded, ICEBERG_CATALOG, usual(CATALOG_PORT), port, is_off);
    }
}

/// Applies a service's flags, or its default if the user has set no listener.
fn configure_listener(
    loaded: &mut LoadedConfig,
    service: HttpService,
    default_port: u16,
    port: Option<u16>,
    is_off: bool,
) {
    let configured = loaded.values.get(&service.key("listener")).cloned();
    let listener = match (port, configured) {
        _ if is_off => String::new(),
        (Some(port), configured) => {
            let address = configured.as_deref().and_then(|address| address.rsplit_once(':'));
            format!("{}:{port}", address.map_or("localhost", |(host, _)| host))
        }
        (None, Some(configured)) => configured,
        (None, None) if default_port == 0 => "localhost:0".to_owned(),
        (None, None) => {
            let fallback = loaded.values.entry(service.key("port.fallback"));
            fallback.or_insert_with(|| "true".to_owned());
            format!("localhost:{default_port}")
        }
    };
    loaded.values.insert(service.key("listener"), listener);
}

pub(super) fn serve(
    args: &ServeArgs,
    environment: Vec<(String, String)>,
) -> Result<ServerConfig, Vec<Failure>> {
    let file = args.file.as_deref().map(read_file).transpose().map_err(|failure| vec![failure])?;
    let settings = args.common.settings.clone();
    let mut loaded = load(Sources { file, environment, settings, ..Sources::default() })?;
    if !loaded.values.contains_key("log.dirs") && !loaded.values.contains_key("log.dir") {
        return Err(vec![
            Failure::usage("no data directory is configured").fix(
                "set log.dirs, in the file or with --set log.dirs=DIR; `ottla dev` needs none",
            ),
        ]);
    }
    if let Some(port) = args.port {
        let listeners = loaded.values.get("listeners").map_or("PLAINTEXT://:9092", String::as_str);
        let updated = with_port(listeners, port).map_err(|failure| vec![failure])?;
        loaded.values.insert("listeners".to_owned(), updated);
        if port == 0 {
            let http = "127.0.0.1:0".to_owned();
            loaded.values.entry("ottla.http.listener".to_owned()).or_insert(http);
        }
    }
    Ok(server_config(loaded, false))
}

/// Loads the configuration without the adjustments of `dev` or `serve`, as `config show` does.
pub(crate) fn load_file(
    file: Option<&Path>,
    environment: Vec<(String, String)>,
    settings: &[String],
) -> Result<LoadedConfig, Vec<Failure>> {
    let file = file.map(read_file).transpose().map_err(|failure| vec![failure])?;
    load(Sources { file, environment, settings: settings.to_vec(), ..Sources::default() })
}

fn server_config(mut loaded: LoadedConfig, in_memory: bool) -> ServerConfig {
    let notes = std::mem::take(&mut loaded.notes);
    ServerConfig {
        loaded,
        notes,
        in_memory,
        log_filter: None,
        client_config: None,
        port_reservation: None,
        temporary_tables: None,
    }
}

fn load(mut sources: Sources) -> Result<LoadedConfig, Vec<Failure>> {
    // The broker may inherit environment variables that the user set for client commands.
    sources.environment.retain(|(variable, _)| !settings::is_client_only(variable));
    sources.lookup = settings::SYSTEM_LOOKUP;
    loader::load(&sources).map_err(|error| {
        error
            .problems
            .into_iter()
            .map(|problem| {
                Failure::new("BAD_CONFIG", problem.sentence, Exit::Usage)
                    .with_target(origin_text(&problem.origin))
            })
            .collect()
    })
}

pub(crate) fn origin_text(origin: &Origin) -> String {
    origin.to_string()
}

fn read_file(path: &Path) -> Result<SourceFile, Failure> {
    let bytes = std::fs::read(path).map_err(|error| {
        Failure::usage(format!("the configuration cannot be read: {error}"))
            .with_target(path.display().to_string())
    })?;
    Ok(SourceFile { path: path.to_owned(), bytes })
}

fn directory_text(directory: &Path) -> Result<String, Vec<Failure>> {
    let text = directory.to_str().filter(|text| !text.contains(',') && !text.is_empty());
    text.map(str::to_owned).ok_or_else(|| {
        let message = "the name of a data directory must be text without commas";
        vec![Failure::usage(message).with_target(directory.display().to_string())]
    })
}

/// Replaces the port of the only listener, or of all listeners if `port` is 0.
fn with_port(listeners: &str, port: u16) -> Result<String, Failure> {
    let each: Vec<&str> = listeners.split(',').map(str::trim).collect();
    if each.len() > 1 && port != 0 {
        return Err(Failure::usage(format!(
            "--port {port}: there are {} listeners; set their ports in `listeners`",
            each.len()
        )));
    }
    let updated = each.into_iter().map(|listener| match listener.rsplit_once(':') {
        Some((rest, _)) => format!("{rest}:{port}"),
        None => listener.to_owned(),
    });
    Ok(updated.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use ottla_config::{iceberg, schema_registry};

    use super::*;
    use crate::server::CommonArgs;

    fn common(settings: &[&str]) -> CommonArgs {
        CommonArgs {
            settings: settings.iter().map(|text| (*text).to_owned()).collect(),
            print: None,
            exit_with_parent: false,
            log: None,
        }
    }

    fn dev_with(data: Option<&str>, port: u16, settings: &[&str]) -> ServerConfig {
        let (file, data) = (None, data.map(Into::into));
        let args = DevArgs { file, data, port, common: common(settings), ..DevArgs::default() };
        dev(&args, Vec::new()).expect("valid")
    }

    #[test]
    fn dev_has_defaults_that_settings_override() {
        let plain = dev_with(None, 9092, &[]);
        assert!(plain.in_memory);
        assert_eq!(plain.value("listeners"), Some("PLAINTEXT://localhost:9092"));
        assert_eq!(plain.value("ottla.http.listener"), None);
        let free = dev_with(Some("/x"), 0, &["ottla.durability=page-cache"]);
        assert!(!free.in_memory);
        assert_eq!(free.value("ottla.durability"), Some("page-cache"));
        assert_eq!(plain.value("ottla.durability"), None, "the default is fsync");
        assert_eq!(free.value("ottla.http.listener"), Some("127.0.0.1:0"));
        assert_eq!(free.value("log.dirs"), Some("/x"));
        assert!(!dev_with(None, 0, &["log.dirs=/y"]).in_memory);
    }

    #[test]
    fn only_the_default_http_port_falls_back_to_a_free_one() {
        let falls_back = |settings| {
            dev_with(None, 1, settings).loaded.broker_config().expect("valid").http_port_fallback
        };
        assert!(falls_back(&[]));
        assert!(!falls_back(&["ottla.http.listener=127.0.0.1:2"]));
        assert!(!falls_back(&["ottla.http.port.fallback=false"]));
    }

    #[test]
    fn only_the_registrys_default_port_falls_back_to_a_free_one() {
        let check = |args: DevArgs, listener: &str, fallback: Option<&str>| {
            let config = dev(&args, Vec::new()).expect("valid");
            assert_eq!(config.value(schema_registry::LISTENER), Some(listener));
            assert_eq!(config.value("ottla.schema.registry.port.fallback"), fallback);
        };
        let usual = || DevArgs { port: 1, ..DevArgs::default() };
        check(usual(), &format!("localhost:{REGISTRY_PORT}"), Some("true"));
        check(DevArgs::default(), "localhost:0", None);
        check(DevArgs { no_schema_registry: true, ..usual() }, "", None);
        let common = common(&["ottla.schema.registry.listener=h:1"]);
        check(DevArgs { schema_registry_port: Some(2), common, ..usual() }, "h:2", None);
    }

    #[test]
    #[cfg(feature = "iceberg")]
    fn tables_need_no_setup_and_follow_the_users_settings() {
        let check = |data, settings: &[&str], store, has_catalog| {
            let config = dev_with(Some(data), 0, settings);
            assert_eq!(config.value(iceberg::STORE), store);
            let tables = config.loaded.broker_config().expect("valid").iceberg;
            assert_eq!(tables.listener.is_some(), has_catalog);
        };
        check("/x", &[], Some("file:///x/tables"), true);
        check("/x", &["ottla.iceberg.store=file:///y"], Some("file:///y"), true);
        check("/x", &["ottla.iceberg.store="], Some(""), false);
        check("/x", &["ottla.iceberg.rest.uri=http://localhost"], Some("file:///x/tables"), false);
        check(
            "/x",
            &["remote.log.storage.system.enable=true", "ottla.remote.store=file:///y"],
            None,
            true,
        );
        check("/x?", &[], None, false);
    }

    #[test]
    #[cfg(feature = "iceberg")]
    fn the_temporary_directory_is_not_created_at_startup_and_is_removed_at_exit() {
        let config = dev_with(None, 0, &[]);
        let path =
            PathBuf::from(&config.value(iceberg::STORE).expect("a store")["file://".len()..]);
        std::fs::create_dir(&path).expect("a new directory");
        drop(config);
        assert!(!path.exists());
    }

    #[test]
    fn client_settings_in_the_environment_are_accepted() {
        let args = DevArgs::default();
        let start = |variable: &str| dev(&args, vec![(variable.to_owned(), "1000".to_owned())]);
        assert!(start("OTTLA_SESSION_TIMEOUT_MS").is_ok());
        assert!(start("OTTLA_SESSION_TIMEOUT_MSS").is_err());
        let both = start("OTTLA_REQUEST_TIMEOUT_MS").expect("also a broker key");
        assert_eq!(both.value("request.timeout.ms"), Some("1000"));
    }

    #[test]
    fn application_environment_variables_are_ignored() {
        let args = DevArgs { data: Some("/x".into()), ..DevArgs::default() };
        let variables = [
            ("KAFKA_BROKER_URL", "localhost:9092"),
            ("KAFKA_SESSION_TIMEOUT_MS", "10000"),
            ("KAFKA_COMPRESSION_TYPE", "none"),
            ("KAFKA_SSL_KEY_LOCATION", "/etc/ssl/app.key"),
        ];
        let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let plain = dev(&args, Vec::new()).expect("valid");
        let configured = dev(&args, environment.to_vec()).expect("valid");
        assert_eq!(configured.loaded.values, plain.loaded.values);
        assert_eq!(configured.notes.len(), 1, "{:?}", configured.notes);
    }

    #[test]
    fn only_a_tests_broker_ignores_the_addresses_and_directories_of_another_kafka() {
        let variables = [
            ("KAFKA_ADVERTISED_LISTENERS", "PLAINTEXT://other:1"),
            ("KAFKA_CFG_LOG_DIRS", "/other"),
            ("KAFKA_NUM_PARTITIONS", "3"),
        ];
        let environment = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        for (control, advertised) in [(true, "auto"), (false, "PLAINTEXT://other:1")] {
            let common = CommonArgs { exit_with_parent: true, ..CommonArgs::default() };
            let args = DevArgs { control, common, ..DevArgs::default() };
            let config = dev(&args, environment.to_vec()).expect("valid");
            assert_eq!(config.value("advertised.listeners"), Some(advertised));
            assert_eq!(config.in_memory, control);
            assert_eq!(config.value("num.partitions"), Some("3"));
        }
    }

    #[test]
    fn serve_needs_a_data_directory() {
        let args =
            |settings: &[&str], port| ServeArgs { file: None, port, common: common(settings) };
        let failures = serve(&args(&[], None), Vec::new()).expect_err("no place");
        assert_eq!(failures[0].exit, Exit::Usage);
        let served = serve(&args(&["log.dirs=/x"], Some(0)), Vec::new()).expect("valid");
        assert_eq!(served.value("listeners"), Some("PLAINTEXT://:0"));
        let wrong = serve(&args(&["log.dirs=/x", "num.partition=3"], None), Vec::new());
        let failures = wrong.expect_err("misspelt");
        assert!(failures[0].message.contains("num.partitions"), "{failures:?}");
    }

    #[test]
    fn listener_ports_are_replaced() {
        assert_eq!(with_port("A://h:1", 5).ok().as_deref(), Some("A://h:5"));
        assert_eq!(
            with_port("A://h:1, B://[::1]:2", 0).ok().as_deref(),
            Some("A://h:0,B://[::1]:0")
        );
        assert!(with_port("A://h:1,B://h:2", 5).is_err());
    }
}
