//! Keeps a cluster's address and its login together when settings come from several sources.
//!
//! Variables outlive the task for which they were exported, so they count as meant for the address that they
//! come with. Options are always taken as they are.
//! Invariants: a variable neither replaces nor weakens the security settings of a profile, or of a file that
//! an option names and that has an address. Credentials from the environment reach only its own address.

use std::net::{IpAddr, ToSocketAddrs as _, UdpSocket};
use std::path::Path;

use ottla_client_settings::keys::is_secret;
use ottla_client_settings::{msk_iam, parse_bootstrap, strimzi};
use ottla_security::jaas::LoginModule;

use super::{BOOTSTRAP_KEY, Origin, SettingSources, Settings, environment_key};
use crate::failure::Failure;

pub(crate) const FILE_VARIABLE: &str = "OTTLA_COMMAND_CONFIG";

const PROTOCOL: &str = "security.protocol";
const HOST_CHECK: &str = "ssl.endpoint.identification.algorithm";
const MECHANISM: &str = "sasl.mechanism";
const USER: &str = "sasl.username";
const PASSWORD: &str = "sasl.password";
const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// Keys that are alternatives for one purpose: the trusted CAs, the client's certificate, and its key.
const TRUST: &[&str] =
    &["ssl.truststore.location", "ssl.ca.location", "ssl.truststore.certificates"];
const CERTIFICATE: &[&str] =
    &["ssl.keystore.location", "ssl.certificate.location", "ssl.keystore.certificate.chain"];
const PRIVATE_KEY: &[&str] = &["ssl.keystore.location", "ssl.key.location", "ssl.keystore.key"];

type Environment = Vec<(String, String)>;

fn is_security(key: &str) -> bool {
    key == PROTOCOL || ["sasl.", "ssl.", "https."].iter().any(|prefix| key.starts_with(prefix))
}

/// Resolves the settings without the credentials in variables, if those complete the login of an exported
/// file or of `profile` and the command goes to another cluster.
pub(crate) fn for_own_cluster(
    mut environment: Environment,
    profile: Option<&Path>,
    resolve: impl Fn(Environment) -> Result<Settings, Failure>,
) -> Result<Settings, Failure> {
    let settings = resolve(environment.clone())?;
    let has_address =
        environment.iter().any(|(name, _)| environment_key(name) == Some(BOOTSTRAP_KEY));
    if has_address || !settings.has_credentials_from(Origin::Environment) {
        return Ok(settings);
    }
    let exported = environment.iter().find(|(name, _)| name == FILE_VARIABLE);
    let file = exported.map(|(_, path)| Path::new(path)).or(profile);
    let owner = Settings::resolve(&SettingSources { file, ..SettingSources::default() }, []).ok();
    // Beside a complete login, another password must be meant for another cluster.
    let is_completed = |owner: &Settings| {
        owner.login_secret().is_none_or(|secret| Some(secret) == settings.login_secret())
    };
    let owner = owner.filter(is_completed);
    let target = settings.get(BOOTSTRAP_KEY).unwrap_or_default();
    let own = owner.as_ref().and_then(|owner| owner.get(BOOTSTRAP_KEY));
    let Some(own) = own.filter(|own| !is_same_cluster(own, target)) else { return Ok(settings) };
    let names = remove(&mut environment, |key| settings.has_credential(key));
    let mut settings = resolve(environment)?;
    settings.warnings.push(format!("not used, because they complete the login for {own}: {names}"));
    Ok(settings)
}

/// The settings of a command that uses no profile.
pub(crate) fn without_profile(
    flags: &SettingSources<'_>,
    mut environment: Environment,
) -> Result<Settings, Failure> {
    let exported = environment.iter().find(|(name, _)| name == FILE_VARIABLE);
    let exported = exported.filter(|_| flags.file.is_none()).map(|(_, path)| path.clone());
    let file = flags.file.or_else(|| exported.as_deref().map(Path::new));
    let sources = SettingSources { file, ..flags.clone() };
    let in_file = Settings::resolve(&SettingSources { bootstrap: None, ..sources.clone() }, [])?;
    let options = Settings::resolve(&SettingSources { file: None, ..flags.clone() }, [])?;
    let variables = Settings::resolve(&SettingSources::default(), environment.clone())?;
    let file_address = file_address(&sources, &in_file)?;
    let (from_option, from_variable) = (options.get(BOOTSTRAP_KEY), variables.get(BOOTSTRAP_KEY));
    let mut warnings = Vec::new();
    if let (Some(_), None, Some(own)) = (flags.file, from_option, file_address.as_deref())
        && from_variable.is_some_and(|other| !is_same_cluster(own, other))
        // A client certificate gives the other cluster nothing that it could use.
        && (in_file.sends_secret() || variables.sends_secret())
    {
        let message = "--command-config and OTTLA_BOOTSTRAP_SERVERS may name different clusters";
        return Err(Failure::usage(message).fix("unset the variable, or give the address with -b"));
    }
    if let (Some(target), Some(own)) = (from_option, from_variable)
        && variables.has_credentials()
        && !is_same_cluster(own, target)
    {
        let names = remove(&mut environment, is_security);
        warnings.push(format!("not used, because they come with the address {own}: {names}"));
    }
    let is_foreign = |own: &&str| {
        let target = from_option.or(from_variable);
        exported.is_some()
            && in_file.has_credentials_from(Origin::File)
            && target.is_some_and(|target| !is_same_cluster(own, target))
    };
    let foreign = file_address.as_deref().or(from_variable).filter(is_foreign);
    if file_address.is_some() && foreign.is_none() {
        warnings.extend(protect(&sources, &mut environment, exported.is_none())?);
    }
    let mut settings = Settings::resolve(&sources, environment)?;
    if let Some(own) = foreign {
        settings.remove_security_of_file();
        warnings.push(format!(
            "the login in {FILE_VARIABLE} is not used, because it is for {own}; if this is the \
             same cluster, give the file with --command-config"
        ));
    }
    settings.warnings.extend(warnings);
    Ok(settings)
}

/// The address in the file, even if `-X` overrides it.
fn file_address(
    sources: &SettingSources<'_>,
    in_file: &Settings,
) -> Result<Option<String>, Failure> {
    if in_file.origin(BOOTSTRAP_KEY) != Some(Origin::Option) {
        return Ok(in_file.get(BOOTSTRAP_KEY).map(str::to_owned));
    }
    let alone = SettingSources { file: sources.file, ..SettingSources::default() };
    Ok(Settings::resolve(&alone, [])?.get(BOOTSTRAP_KEY).map(str::to_owned))
}

/// Removes the variables that would weaken the TLS of the file in `sources`. If the file `owns_login`, also
/// those that would replace any of its security settings. Returns a warning that names them.
pub(crate) fn protect(
    sources: &SettingSources<'_>,
    environment: &mut Environment,
    owns_login: bool,
) -> Result<Option<String>, Failure> {
    let own = Settings::resolve(sources, [])?;
    let variables = Settings::resolve(&SettingSources::default(), environment.clone())?;
    let weakens = |key: &str| match key {
        PROTOCOL => own.uses_tls() && !variables.uses_tls(),
        HOST_CHECK => own.uses_tls() && matches!(variables.get(key), Some("" | "none")),
        _ => false,
    };
    let both_have = |keys: &[&str]| own.has_any(keys) && variables.has_any(keys);
    let takes_password = own.is_for_another_user();
    let is_other_login = own.conflicts_with_login(&variables, takes_password);
    let replaces = |key: &str| match key {
        _ if key.starts_with("sasl.") && is_other_login => true,
        PASSWORD if takes_password => false,
        _ if own.get(key).is_some() => is_security(key),
        _ if key.starts_with("ssl.truststore.") || TRUST.contains(&key) => both_have(TRUST),
        _ if key.starts_with("ssl.key") || CERTIFICATE.contains(&key) => {
            both_have(CERTIFICATE) || both_have(PRIVATE_KEY)
        }
        _ => false,
    };
    // A variable that an option overrides, or that repeats the file, changes nothing.
    let matters =
        |key: &str| own.origin(key) != Some(Origin::Option) && own.get(key) != variables.get(key);
    let names =
        remove(environment, |key| matters(key) && (weakens(key) || owns_login && replaces(key)));
    let file = own.file_title();
    Ok((!names.is_empty()).then(|| {
        format!(
            "not used, because {file} has its own security settings (-X overrides them): {names}"
        )
    }))
}

/// Removes the variables for some keys, and returns their names.
fn remove(environment: &mut Environment, is_removed: impl Fn(&str) -> bool) -> String {
    let removed =
        environment.extract_if(.., |(name, _)| environment_key(name).is_some_and(&is_removed));
    let mut names = Vec::from_iter(removed.map(|(name, _)| name));
    names.sort();
    names.join(", ")
}

impl Settings {
    fn origin(&self, key: &str) -> Option<Origin> {
        self.values.get(key).map(|(_, origin)| *origin)
    }

    fn has_any(&self, keys: &[&str]) -> bool {
        keys.iter().any(|key| self.get(key).is_some())
    }

    fn uses_tls(&self) -> bool {
        self.get(PROTOCOL).is_some_and(|name| name.to_ascii_uppercase().ends_with("SSL"))
    }

    fn has_credential(&self, key: &str) -> bool {
        self.get(key).is_some_and(|value| is_credential(key, value))
    }

    fn has_credentials(&self) -> bool {
        self.values.keys().any(|key| self.has_credential(key))
    }

    fn has_credentials_from(&self, source: Origin) -> bool {
        self.values.iter().any(|(key, (_, origin))| *origin == source && self.has_credential(key))
    }

    /// If another source has a login, the file still says how to reach the cluster, so its TLS stays on.
    fn remove_security_of_file(&mut self) {
        let keeps_transport = self.has_credentials_from(Origin::Option)
            || self.has_credentials_from(Origin::Environment);
        self.values.retain(|key, (value, origin)| {
            let is_removed =
                if keeps_transport { is_credential(key, value) } else { is_security(key) };
            *origin != Origin::File || !is_removed
        });
    }

    /// The value of a key, or else of the JAAS option with its meaning.
    fn login_value(&self, key: &str, option: &str) -> Option<String> {
        let in_jaas = || {
            strimzi::with_kafka_names(LoginModule::parse(self.get(JAAS)?).ok()?.options)
                .remove(option)
        };
        self.get(key).map(str::to_owned).or_else(in_jaas)
    }

    /// The password, token, client secret or keytab.
    fn login_secret(&self) -> Option<String> {
        let places = [
            (PASSWORD, "password"),
            (PASSWORD, strimzi::TOKEN),
            (PASSWORD, strimzi::TOKEN_FILE),
            ("sasl.oauthbearer.client.secret", "clientSecret"),
            ("sasl.kerberos.keytab", "keyTab"),
        ];
        places.into_iter().find_map(|(key, option)| self.login_value(key, option))
    }

    fn sends_secret(&self) -> bool {
        self.login_secret().is_some() || msk_iam::is_selected(self)
    }

    /// Whether `-X` asks for a login that the file's password cannot be for.
    fn is_for_another_user(&self) -> bool {
        let is_option = |key: &str| self.origin(key) == Some(Origin::Option);
        is_option(USER) || is_option(MECHANISM) && self.get(MECHANISM) == Some("OAUTHBEARER")
    }

    /// Whether `other` has another login, and not just the parts that this one lacks.
    fn conflicts_with_login(&self, other: &Self, takes_password: bool) -> bool {
        let parts = [
            (MECHANISM, ""),
            (USER, "username"),
            (TOKEN_URL, strimzi::ENDPOINT),
            ("sasl.oauthbearer.client.id", "clientId"),
            ("sasl.kerberos.principal", "principal"),
        ];
        let differ = |own: Option<String>, other: Option<String>| {
            own.zip(other).is_some_and(|(own, other)| own != other)
        };
        let names_differ = parts.into_iter().any(|(key, option)| {
            differ(self.login_value(key, option), other.login_value(key, option))
        });
        // A password would be sent in place of the token that this login fetches.
        let replaces_token = self.login_value(TOKEN_URL, strimzi::ENDPOINT).is_some()
            && other.login_value(PASSWORD, "password").is_some();
        names_differ
            || !takes_password
                && (replaces_token || differ(self.login_secret(), other.login_secret()))
    }
}

fn is_credential(key: &str, value: &str) -> bool {
    is_secret(key) && key != "ssl.truststore.password"
        || msk_iam::is_selected_by(key, value)
        || key == "sasl.kerberos.keytab"
        || CERTIFICATE.contains(&key)
        || PRIVATE_KEY.contains(&key)
}

/// Whether two lists of bootstrap servers share a broker. Other names are not resolved to compare them,
/// because one load balancer can serve several clusters.
fn is_same_cluster(one: &str, other: &str) -> bool {
    // An invalid list is reported when the command connects.
    let [one, other] = [one, other].map(|list| parse_bootstrap(list).unwrap_or_default());
    let pairs = || one.iter().flat_map(|one| other.iter().map(move |other| (one, other)));
    pairs().any(|(one, other)| one.eq_ignore_ascii_case(other))
        || pairs().any(|(one, other)| is_local_alias(one, other) || is_local_alias(other, one))
}

/// Whether `local` is `localhost:PORT`, and `named` is that port of this machine, as on a broker's own host.
fn is_local_alias(local: &str, named: &str) -> bool {
    let Some((host, port)) = local.rsplit_once(':') else { return false };
    let is_loopback = host == "localhost"
        || host.trim_matches(['[', ']']).parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    is_loopback
        && named.rsplit_once(':').is_some_and(|(_, other)| other == port)
        && named.to_socket_addrs().is_ok_and(|mut all| {
            // Only an address of this machine can be bound.
            all.any(|address| UdpSocket::bind((address.ip(), 0)).is_ok())
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGIN: &str = "bootstrap.servers=a:1 security.protocol=SASL_SSL sasl.username=ann";

    /// Resolves a file with these `lines`, in which `+` is a blank, and the `variables` after `OTTLA_`. The
    /// file is exported unless the options have `FILE`.
    fn resolve(lines: &str, variables: &str, options: &str) -> Result<Settings, Failure> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, lines.replace(' ', "\n").replace('+', " ")).unwrap();
        let pairs = variables.split(' ').filter_map(|pair| pair.split_once('='));
        let mut environment =
            Vec::from_iter(pairs.map(|(name, text)| (format!("OTTLA_{name}"), text.to_owned())));
        environment.push((FILE_VARIABLE.to_owned(), file.path().display().to_string()));
        let pairs = options.split(' ').filter(|word| word.contains('='));
        let pairs = Vec::from_iter(pairs.map(str::to_owned));
        let path = options.contains("FILE").then(|| file.path());
        let flags = SettingSources { options: &pairs, file: path, ..SettingSources::default() };
        for_own_cluster(environment, None, |environment| without_profile(&flags, environment))
    }

    fn keys_from(settings: &Settings, source: Origin) -> String {
        let entries = settings.entries().filter(|(_, _, origin)| *origin == source);
        Vec::from_iter(entries.map(|(key, ..)| key)).join(" ")
    }

    #[test]
    fn variables_add_only_what_a_named_file_lacks() {
        let jaas = "sasl.jaas.config=M+required+username=\"ann\"+password=\"a\";";
        let oauth = "sasl.oauthbearer.token.endpoint.url=u sasl.oauthbearer.client.id=i";
        let strimzi = "sasl.jaas.config=M+required+oauth.token.endpoint.uri=u+oauth.client.id=i;";
        for (more, variables, options, taken) in [
            (strimzi, "SASL_PASSWORD=b", "", ""),
            ("", "SASL_PASSWORD=b", "", "sasl.password"),
            ("", "SASL_USERNAME=ann SASL_PASSWORD=b", "", "sasl.password sasl.username"),
            ("", "SASL_USERNAME=bob SASL_PASSWORD=b CLIENT_ID=c", "", "client.id"),
            ("sasl.password=a", "SASL_PASSWORD=b SASL_MECHANISM=PLAIN", "", ""),
            ("sasl.password=a", "SASL_PASSWORD=b", "sasl.username=bob", "sasl.password"),
            (jaas, "SASL_PASSWORD=b", "", ""),
            (oauth, "SASL_PASSWORD=b", "", ""),
            (oauth, "SASL_OAUTHBEARER_CLIENT_SECRET=b", "", "sasl.oauthbearer.client.secret"),
            ("", "SECURITY_PROTOCOL=SASL_PLAINTEXT SSL_ENDPOINT_IDENTIFICATION_ALGORITHM=", "", ""),
            ("", "SSL_TRUSTSTORE_LOCATION=b", "", "ssl.truststore.location"),
            ("ssl.ca.location=a", "SSL_TRUSTSTORE_LOCATION=b SSL_TRUSTSTORE_TYPE=PEM", "", ""),
            ("ssl.keystore.location=a", "SSL_CERTIFICATE_LOCATION=b SSL_KEY_LOCATION=b", "", ""),
            ("ssl.keystore.location=a", "SSL_KEYSTORE_PASSWORD=b", "", "ssl.keystore.password"),
        ] {
            let (lines, options) = (format!("{LOGIN} {more}"), format!("FILE {options}"));
            let settings = resolve(&lines, variables, &options).unwrap();
            assert_eq!(keys_from(&settings, Origin::Environment), taken, "{more} | {variables}");
            let is_complete = taken.split_whitespace().count() == variables.split(' ').count();
            assert_eq!(settings.warnings.is_empty(), is_complete, "{:?}", settings.warnings);
        }
    }

    #[test]
    fn an_exported_file_takes_another_login_but_keeps_its_tls() {
        let variables = "SASL_USERNAME=bob SECURITY_PROTOCOL=SASL_PLAINTEXT";
        let settings = resolve(LOGIN, variables, "").unwrap();
        assert_eq!(keys_from(&settings, Origin::Environment), "sasl.username");
    }

    #[test]
    fn an_iam_login_reaches_only_its_own_address() {
        let file = "bootstrap.servers=a:1 sasl.mechanism=AWS_MSK_IAM";
        for (lines, variables, options, is_sent) in [
            (file, "", "", true),
            (file, "", "bootstrap.servers=b:2", false),
            ("", "SASL_MECHANISM=AWS_MSK_IAM BROKERS=a:1", "", true),
            ("", "SASL_MECHANISM=AWS_MSK_IAM BROKERS=a:1", "bootstrap.servers=b:2", false),
        ] {
            let settings = resolve(lines, variables, options).unwrap();
            assert_eq!(msk_iam::is_selected(&settings), is_sent, "{lines} {variables} {options}");
        }
        assert!(resolve(file, "BROKERS=b:2", "FILE").is_err());
    }

    #[test]
    fn credentials_from_the_environment_reach_only_their_own_address() {
        let file = format!("{LOGIN} sasl.password=a");
        let local = "bootstrap.servers=127.0.0.1:1 sasl.password=a";
        for (lines, variables, options, is_sent) in [
            (&*file, "", "", true),
            (&file, "", "bootstrap.servers=b:2,A:1", true),
            (&file, "", "bootstrap.servers=b:2", false),
            (&file, "BROKERS=b:2", "", false),
            (&file, "SASL_PASSWORD=a", "bootstrap.servers=b:2", false),
            (&file, "", "FILE bootstrap.servers=b:2", true),
            (local, "", "bootstrap.servers=localhost:1", true),
            (local, "", "bootstrap.servers=localhost:2", false),
            ("sasl.password=a", "", "bootstrap.servers=b:2", true),
            ("sasl.password=a", "BROKERS=a:1", "", true),
            ("sasl.password=a", "BROKERS=a:1", "bootstrap.servers=b:2", false),
            ("", "SASL_PASSWORD=a", "bootstrap.servers=b:2", true),
            (LOGIN, "SASL_PASSWORD=a", "", true),
            (LOGIN, "SASL_PASSWORD=a", "bootstrap.servers=b:2", false),
            (LOGIN, "SASL_PASSWORD=a", "FILE bootstrap.servers=a:1", true),
            ("", "SASL_PASSWORD=a BROKERS=a:1", "bootstrap.servers=b:2", false),
        ] {
            let settings = resolve(lines, variables, options).unwrap();
            let outcome = (settings.get(PASSWORD).is_some(), settings.warnings.is_empty());
            assert_eq!(outcome, (is_sent, is_sent), "{lines} | {variables} | {options}");
        }
        assert!(resolve(&file, "BROKERS=b:2", "FILE").is_err());
        let with_own = resolve(&file, "SASL_PASSWORD=b", "bootstrap.servers=b:2").unwrap();
        assert_eq!(with_own.get(PROTOCOL), Some("SASL_SSL"));
    }
}
