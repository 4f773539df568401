//! Reads the system properties (`-DNAME=VALUE`) that the environment would give Kafka's JVM.
//!
//! Ottla uses the JAAS file and `krb5.conf`. Invariant: every other property that guards something is warned
//! about by name.

use std::path::Path;

use super::{LoadedConfig, Origin, Sources};
use crate::catalog::{JAAS_FILE_PROPERTY, KERBEROS_FILE_PROPERTY};
use crate::ignored;
use crate::providers::Lookup;

/// In the order in which the JVM gets them from Kafka's scripts, so that a later value wins.
const VARIABLES: [&str; 8] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "KAFKA_OPTS",
    "_JAVA_OPTIONS",
];

/// It has no `Debug`, because a value may be a password.
pub(super) struct Property {
    pub(super) name: String,
    pub(super) value: String,
    pub(super) variable: String,
}

pub(super) struct JavaOptions(Vec<Property>);

impl JavaOptions {
    /// Images pass further `KAFKA_` variables to the JVM, so any that names a JAAS file counts too.
    pub(super) fn of_broker(sources: &Sources) -> Self {
        let all = sources.environment.iter().map(|(name, text)| (name.as_str(), text.clone()));
        let rank = |name: &str| VARIABLES.iter().position(|known| *known == name);
        let mut used = Vec::from_iter(all.filter(|(name, text)| {
            rank(name).is_some() || name.starts_with("KAFKA_") && text.contains(JAAS_FILE_PROPERTY)
        }));
        used.sort_by_key(|(name, _)| (rank(name), *name));
        Self::parse(used)
    }

    pub(super) fn of_process(lookup: Lookup) -> Self {
        Self::parse(VARIABLES.into_iter().filter_map(|name| Some((name, (lookup.variable)(name)?))))
    }

    fn parse<'a>(variables: impl IntoIterator<Item = (&'a str, String)>) -> Self {
        let mut all = Vec::new();
        for (variable, text) in variables {
            for word in text.split_whitespace() {
                // Compose files and systemd units often leave quotes around an option.
                let option = match word.strip_prefix(['"', '\'']) {
                    Some(quoted) => quoted.trim_end_matches(['"', '\'']),
                    None => word,
                };
                let Some(option) = option.strip_prefix("-D") else { continue };
                let (name, value) = option.split_once('=').unwrap_or((option, ""));
                all.push(Property {
                    name: name.into(),
                    value: value.into(),
                    variable: variable.into(),
                });
            }
        }
        Self(all)
    }

    pub(super) fn get(&self, name: &str) -> Option<&Property> {
        self.0.iter().rfind(|property| property.name == name)
    }

    /// The path of the Kerberos configuration, if MIT's library can use it. Its own variable wins.
    fn kerberos_file(&self, lookup: Lookup) -> Option<String> {
        let path = self.get(KERBEROS_FILE_PROPERTY)?.path();
        let is_usable = (lookup.variable)("KRB5_CONFIG").is_none_or(|own| own == path)
            && (lookup.read)(Path::new(&path)).is_ok();
        is_usable.then_some(path)
    }

    /// Adds the properties that guard something and have no effect to the unknown settings.
    pub(super) fn report_ignored(&self, loaded: &mut LoadedConfig, lookup: Lookup) {
        for property in self.0.iter().filter(|one| ignored::java_property(&one.name).is_some()) {
            if property.name != KERBEROS_FILE_PROPERTY || self.kerberos_file(lookup).is_none() {
                loaded.unknown.insert(property.name.clone(), property.origin());
            }
        }
    }
}

impl Property {
    pub(super) fn origin(&self) -> Origin {
        Origin::Environment { variable: self.variable.clone() }
    }

    /// The value as a path. Java also takes a `file:` URL, and `==` for a file that replaces all others.
    pub(super) fn path(&self) -> String {
        let path = self.value.trim_matches(['"', '\'', '=']);
        let url = ["file://localhost", "file://", "file:"]
            .iter()
            .find_map(|start| path.strip_prefix(start));
        url.map_or_else(|| path.to_owned(), |path| path.replace("%20", " "))
    }
}

/// The value that `KRB5_CONFIG` needs so that MIT's library reads the file that Java would.
#[must_use]
pub fn kerberos_file(lookup: Lookup) -> Option<String> {
    JavaOptions::of_process(lookup).kerberos_file(lookup)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::loader::load;

    const LOOKUP: Lookup = Lookup {
        variable: |_| None,
        read: |path| {
            if path == Path::new("/krb5.conf") { Ok(Vec::new()) } else { Err(String::new()) }
        },
        real_path: |path| Ok(path.to_owned()),
    };

    fn sources(variables: &[(&str, &str)]) -> Sources {
        let environment = variables.iter().map(|(name, text)| ((*name).into(), (*text).into()));
        Sources { environment: environment.collect(), lookup: LOOKUP, ..Sources::default() }
    }

    #[test]
    fn the_last_value_that_reaches_the_jvm_wins() {
        let variables =
            [("KAFKA_OPTS", "-Da=1 \"-Da=2\" -Db"), ("JAVA_TOOL_OPTIONS", "-Da=3 -Dc=x=y")];
        let options = JavaOptions::of_broker(&sources(&variables));
        let value = |name| options.get(name).map(|property| property.value.as_str());
        assert_eq!(["a", "b", "c", "d"].map(value), [Some("2"), Some(""), Some("x=y"), None]);
    }

    #[test]
    fn a_path_may_be_a_file_url() {
        for path in ["/a/b", "=/a/b", "file:/a/b", "file:///a/b", "file://localhost/a/b", "'/a/b'"]
        {
            let options = JavaOptions::parse([("KAFKA_OPTS", format!("-Dp={path} -Dx=y"))]);
            assert_eq!(options.get("p").unwrap().path(), "/a/b");
        }
    }

    #[test]
    fn a_guard_without_effect_is_a_warning() {
        let warnings =
            |text| load(&sources(&[("JAVA_TOOL_OPTIONS", text)])).unwrap().warnings().concat();
        assert_eq!(warnings("-Djava.security.krb5.conf=/krb5.conf -Djava.awt.headless=true"), "");
        for name in ["java.security.krb5.conf", "java.security.krb5.realm", "jdk.tls.namedGroups"] {
            let option = format!("-D{name}=secret").leak();
            let text = warnings(option);
            assert!(text.contains(name) && !text.contains("secret"), "{text}");
        }
    }

    #[test]
    fn the_librarys_own_variable_wins_over_the_kerberos_file() {
        let options =
            JavaOptions::parse([("KAFKA_OPTS", "-Djava.security.krb5.conf=/krb5.conf".into())]);
        assert_eq!(options.kerberos_file(LOOKUP).as_deref(), Some("/krb5.conf"));
        let other = Lookup { variable: |_| Some("/other.conf".to_owned()), ..LOOKUP };
        assert_eq!(options.kerberos_file(other), None);
    }
}
