//! Tests of placeholders, against a fake environment and file system.

use super::*;

pub(crate) const FAKE: Lookup = Lookup {
    variable: |name| match name {
        "APP_PASSWORD" | "OTHER" | "KAFKA_ADMIN_PASSWORD" => Some("s3cret".to_owned()),
        "APP_NESTED" => Some("${e:OTHER}".to_owned()),
        "APP_NUMBER" => Some("7".to_owned()),
        _ => None,
    },
    read: |path| match path.to_str() {
        Some("/run/secrets/all.properties") => Ok(b"a=old\na = s3cret\nb:c=d".to_vec()),
        Some("/run/secrets/one" | "/run/secrets-2/one" | "/etc/shadow") => Ok(b"s3cret".to_vec()),
        _ => Err("no such file".to_owned()),
    },
    real_path: |path| match path.to_str() {
        Some("/run/secrets/link" | "/run/secrets/../../etc/shadow") => Ok("/etc/shadow".into()),
        _ => Ok(path.to_owned()),
    },
};

fn settings() -> BTreeMap<String, String> {
    let class = |name: &str| format!("{PACKAGE}.{name}ConfigProvider");
    let pairs = [
        ("", "e, f,d,vault".to_owned()),
        (".e.class", class("EnvVar")),
        (".e.param.allowlist.pattern", "APP_.*".to_owned()),
        (".f.class", class("File")),
        (".d.class", class("Directory")),
        (".d.param.allowed.paths", "/opt,/run/secrets".to_owned()),
        (".vault.class", "com.example.Vault".to_owned()),
        (".unlisted.class", class("EnvVar")),
    ];
    pairs.into_iter().map(|(name, value)| (format!("{KEY}{name}"), value)).collect()
}

#[test]
fn placeholders_are_replaced_once() {
    for (written, expected) in [
        ("${e:APP_PASSWORD}", "s3cret"),
        ("a=\"${e:APP_PASSWORD}\" b=\"${d:/run/secrets:one}\";", "a=\"s3cret\" b=\"s3cret\";"),
        ("${f:/run/secrets/all.properties:a}", "s3cret"),
        ("${e:APP_NESTED}", "${e:OTHER}"),
        ("$1 ${name} ${ ${e:APP_NUMBER}", "$1 ${name} ${ 7"),
    ] {
        assert_eq!(Providers(&settings()).resolve(written, FAKE).as_deref(), Ok(expected));
    }
}

#[test]
fn an_unresolved_placeholder_is_named_with_its_cause() {
    for (written, cause) in [
        ("${e:APP_MISSING}", "APP_MISSING is not set"),
        ("${e:OTHER}", "does not match config.providers.e.param.allowlist.pattern"),
        ("${e:/path:APP_PASSWORD}", "write ${e:NAME}"),
        ("${f:/run/secrets/all.properties:z}", "has no key z"),
        ("${f:/missing:a}", "cannot read /missing"),
        ("${f:a}", "write ${f:PATH:KEY}"),
        ("${d:/etc:shadow}", "is outside"),
        ("${d:/run/secrets-2:one}", "is outside"),
        ("${d:/run/secrets:link}", "is outside"),
        ("${d:/run/secrets/../../etc:shadow}", "is outside"),
        ("${d:/run/secrets:../../etc/shadow}", "write ${d:DIRECTORY:FILE}"),
        ("${vault:a:b}", "cannot run the Java class com.example.Vault"),
        ("${unlisted:OTHER}", "add unlisted to config.providers"),
        (
            "${env:OTHER}",
            "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVar",
        ),
    ] {
        let text = format!("password=\"plain-text\" x=\"{written}\"");
        let error = Providers(&settings()).resolve(&text, FAKE).unwrap_err();
        assert!(error.contains(written) && error.contains(cause), "{error}");
        assert!(!error.contains("s3cret") && !error.contains("plain-text"), "{error}");
    }
}

#[test]
fn only_the_keys_of_built_in_providers_are_read() {
    let settings = settings();
    let reads = |suffix: &str| Providers(&settings).reads(&format!("{KEY}.{suffix}"));
    assert!(reads("e.class") && reads("d.param.allowed.paths"));
    for ignored in ["vault.class", "unlisted.class", "e.allowlist.pattern", "e.param.allowed.paths"]
    {
        assert!(!reads(ignored), "{ignored}");
    }
}
