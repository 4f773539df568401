//! Decides which profile or properties file a command uses, and resolves the command's settings with it.
//!
//! Options win over variables, which win over `ottla profile use`.
//! Invariants: a profile's credentials go to another address only if the command line has both `--profile`
//! and that address. The default address never replaces a chosen profile in silence.
//! `settings::sources` decides which variables apply.

use std::path::PathBuf;

use ottla_client_settings::keys::known_key;

use super::store::{Store, variable};
use crate::failure::Failure;
use crate::settings::sources::{FILE_VARIABLE, for_own_cluster, protect, without_profile};
use crate::settings::{BOOTSTRAP_KEY, PROFILE_VARIABLE, SettingSources, Settings, environment_key};

#[derive(PartialEq, Eq, Debug)]
enum Choice<'a> {
    Named(&'a str),
    /// The profile of `ottla profile use`, if there is one.
    Current,
    NoProfile,
}

/// The settings of a command. `flags` has its options, with the value of `--profile` as `profile`.
pub(crate) fn settings(
    flags: &SettingSources<'_>,
    environment: Vec<(String, String)>,
) -> Result<Settings, Failure> {
    let exported = exported_profile(&environment);
    for_own_cluster(environment, exported.as_deref(), |environment| resolve(flags, environment))
}

/// The file of the profile that a variable names.
pub(crate) fn exported_profile(environment: &[(String, String)]) -> Option<PathBuf> {
    Store::locate(environment)?.private_file(variable(environment, PROFILE_VARIABLE)?).ok()
}

fn resolve(
    flags: &SettingSources<'_>,
    mut environment: Vec<(String, String)>,
) -> Result<Settings, Failure> {
    let name = chosen_name(flags, &environment)?;
    let Some(name) = name.as_deref() else {
        let mut settings = without_profile(flags, environment.clone())?;
        settings.profile_notice = bypass_notice(flags, &environment);
        let cause = match (flags.file, variable(&environment, FILE_VARIABLE)) {
            (Some(_), _) => format!("--command-config names a file without {BOOTSTRAP_KEY}"),
            (None, Some(_)) => format!("{FILE_VARIABLE} names a file without {BOOTSTRAP_KEY}"),
            (None, None) => format!("{PROFILE_VARIABLE} is empty"),
        };
        settings.profile_fallback = fallback(&settings, &environment, &cause);
        if let Some(name) = variable(&environment, PROFILE_VARIABLE).filter(|one| !one.is_empty()) {
            settings.warnings.push(format!(
                "{PROFILE_VARIABLE}={name} is not used, because an option names an address or a file"
            ));
        }
        return Ok(settings);
    };
    let file = Store::require(&environment)?.private_file(name)?;
    // Variables that come with an address are meant for the cluster at that address.
    let ignored = address_variable(&environment).map(str::to_owned);
    if ignored.is_some() {
        environment.clear();
    }
    let sources = SettingSources { file: Some(&file), profile: Some(name), ..flags.clone() };
    let protected = protect(&sources, &mut environment, true)?;
    // With `--profile`, variables only add to the other settings too.
    if flags.profile.is_some() {
        let own = Settings::resolve(&sources, [])?;
        let is_lacking = |key: &str| key == "sasl.password" || own.get(key).is_none();
        environment.retain(|(name, _)| environment_key(name).is_none_or(is_lacking));
    }
    let mut settings = Settings::resolve(&sources, environment)?;
    settings.warnings.extend(protected);
    if flags.profile.is_none() {
        let address = settings.get(BOOTSTRAP_KEY).unwrap_or_default();
        settings.profile_notice = Some(format!("using profile {name} at {address}"));
    }
    settings.warnings.extend(ignored.map(|variable| {
        format!("{variable} and the other client variables are not used with --profile")
    }));
    Ok(settings)
}

/// Explains that `settings`, which use no profile, have no address although the user has chosen a profile.
pub(crate) fn fallback(
    settings: &Settings,
    environment: &[(String, String)],
    cause: &str,
) -> Option<String> {
    if settings.get(BOOTSTRAP_KEY).is_some() {
        return None;
    }
    Some(format!("profile {} is not used, because {cause}", default_name(environment)?))
}

/// The profile that a variable or `ottla profile use` has chosen, even if something bypasses it.
fn default_name(environment: &[(String, String)]) -> Option<String> {
    let exported = variable(environment, PROFILE_VARIABLE).filter(|name| !name.is_empty());
    exported.map(str::to_owned).or_else(|| Store::locate(environment)?.current().ok()?)
}

/// Says so if a variable, and no option, leads away from the profile of `ottla profile use`.
fn bypass_notice(flags: &SettingSources<'_>, environment: &[(String, String)]) -> Option<String> {
    if choose(flags, &[]) != Ok(Choice::Current)
        || variable(environment, PROFILE_VARIABLE).is_some()
    {
        return None;
    }
    let cause = cluster_variable(environment)?;
    let current = Store::locate(environment)?.current().ok()??;
    Some(format!("warning: the current profile {current} is not used, because {cause} is set"))
}

/// The environment of a command that takes a profile only from `--profile`.
pub(crate) fn without_default(mut environment: Vec<(String, String)>) -> Vec<(String, String)> {
    environment.retain(|(name, _)| name != PROFILE_VARIABLE);
    environment.push((PROFILE_VARIABLE.to_owned(), String::new()));
    environment
}

/// Whether a command without options may use a profile, or ask for an address because of one.
pub(crate) fn has_default(environment: &[(String, String)]) -> bool {
    chosen_name(&SettingSources::default(), environment) != Ok(None)
        || default_name(environment).is_some()
}

/// A variable that takes precedence over `ottla profile use`.
pub(super) fn overriding_variable(environment: &[(String, String)]) -> Option<&str> {
    variable(environment, PROFILE_VARIABLE)
        .map(|_| PROFILE_VARIABLE)
        .or_else(|| cluster_variable(environment))
}

fn chosen_name(
    flags: &SettingSources<'_>,
    environment: &[(String, String)],
) -> Result<Option<String>, Failure> {
    match choose(flags, environment)? {
        Choice::Named(name) => Ok(Some(name.to_owned())),
        Choice::Current => Store::locate(environment).map_or(Ok(None), |store| store.current()),
        Choice::NoProfile => Ok(None),
    }
}

fn choose<'a>(
    flags: &SettingSources<'a>,
    environment: &'a [(String, String)],
) -> Result<Choice<'a>, Failure> {
    if let Some(name) = flags.profile {
        if flags.file.is_some() {
            return Err(Failure::usage("--profile and --command-config both name a settings file")
                .fix("give only one, and change single settings with -X"));
        }
        return Ok(Choice::Named(name));
    }
    let is_address = |option: &String| {
        option.split_once('=').is_some_and(|(key, _)| known_key(key.trim()) == Some(BOOTSTRAP_KEY))
    };
    if flags.file.is_some() || flags.bootstrap.is_some() || flags.options.iter().any(is_address) {
        return Ok(Choice::NoProfile);
    }
    match (variable(environment, PROFILE_VARIABLE), cluster_variable(environment)) {
        (Some(""), _) | (None, Some(_)) => Ok(Choice::NoProfile),
        (Some(name), None) => Ok(Choice::Named(name)),
        (None, None) => Ok(Choice::Current),
        (Some(name), Some(other)) => Err(Failure::usage(format!(
            "{PROFILE_VARIABLE} and {other} may name different clusters"
        ))
        .fix(format!("unset one of them, or add --profile {name}"))),
    }
}

fn address_variable(environment: &[(String, String)]) -> Option<&str> {
    let mut names = environment.iter().map(|(name, _)| name.as_str());
    names.find(|name| environment_key(name) == Some(BOOTSTRAP_KEY))
}

/// A variable that names a cluster without a profile.
fn cluster_variable(environment: &[(String, String)]) -> Option<&str> {
    address_variable(environment)
        .or_else(|| variable(environment, FILE_VARIABLE).map(|_| FILE_VARIABLE))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::Cli;

    #[test]
    fn options_win_over_variables_which_win_over_the_current_profile() {
        use Choice::{Current, Named, NoProfile};
        for (variables, options, expected) in [
            ("", "", Some(Current)),
            ("OTTLA_SASL_PASSWORD=x", "-X client.id=me", Some(Current)),
            ("OTTLA_PROFILE=a", "", Some(Named("a"))),
            ("OTTLA_PROFILE=", "", Some(NoProfile)),
            ("OTTLA_PROFILE=a", "--profile b", Some(Named("b"))),
            ("OTTLA_COMMAND_CONFIG=f OTTLA_BROKERS=h", "--profile b", Some(Named("b"))),
            ("", "--profile b -b h", Some(Named("b"))),
            ("", "-b h", Some(NoProfile)),
            ("OTTLA_PROFILE=a", "-b h", Some(NoProfile)),
            ("OTTLA_PROFILE=a", "-X metadata.broker.list=h", Some(NoProfile)),
            ("OTTLA_PROFILE=a", "--command-config f", Some(NoProfile)),
            ("OTTLA_BOOTSTRAP_SERVERS=h", "", Some(NoProfile)),
            ("OTTLA_COMMAND_CONFIG=f", "", Some(NoProfile)),
            ("OTTLA_PROFILE=a OTTLA_BROKERS=h", "", None),
            ("OTTLA_PROFILE=a OTTLA_COMMAND_CONFIG=f", "", None),
            ("", "--profile b --command-config f", None),
        ] {
            let cli = Cli::parse_from(format!("ottla topic list {options}").split_whitespace());
            let pairs = variables.split(' ').filter_map(|one| one.split_once('='));
            let environment: Vec<_> = pairs.map(|(k, v)| (k.to_owned(), v.to_owned())).collect();
            let chosen = choose(&cli.global.setting_sources(), &environment);
            assert_eq!(chosen.ok(), expected, "{variables} {options}");
        }
    }
}
