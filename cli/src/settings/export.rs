//! Writes resolved settings as a properties file that works from any directory.
//!
//! Invariants: reading the file gives the same values. A placeholder is written instead of its secret.

use std::fmt::Write as _;

use ottla_client_settings::dialects;

use super::Settings;
use crate::failure::Failure;

impl Settings {
    pub(crate) fn to_properties(&self) -> Result<String, Failure> {
        let mut text = String::new();
        for (key, value) in &self.providers {
            text += &line(key, value);
        }
        for (key, (value, _)) in &self.values {
            text += &match self.unresolved.get(key) {
                Some(written) => line(key, written),
                None => line(key, &portable(key, value)?),
            };
        }
        Ok(text)
    }
}

/// The value to save, which for a path is absolute.
fn portable(key: &str, value: &str) -> Result<String, Failure> {
    if dialects::normalized(key, value).as_deref() != Some(value) {
        return Err(Failure::usage(format!(
            "{key} starts or ends with a blank, which a file loses"
        ))
        .fix("leave it out of the profile, and set its variable for each command"));
    }
    if !key.ends_with(".location") && key != "sasl.kerberos.keytab" {
        return Ok(value.to_owned());
    }
    let path =
        std::path::absolute(value).map_err(|error| Failure::usage(format!("{key}: {error}")))?;
    Ok(path.display().to_string())
}

/// Escapes as little as possible, because librdkafka's tools read the file without unescaping it.
fn line(key: &str, value: &str) -> String {
    // Java reads the file as Latin-1, but does not know these two keys.
    let is_for_java = !matches!(key, "sasl.username" | "sasl.password");
    let mut line = format!("{key}=");
    let mut previous = None;
    for c in value.chars() {
        // Unescaped, these would be rejected as a trailing comment or as enclosing quotes.
        let looks_wrong = matches!((previous, c), (None | Some(' '), '#') | (None, '"' | '\''));
        match c {
            '\\' => line.push_str("\\\\"),
            '\n' => line.push_str("\\n"),
            _ if c.is_control() || (is_for_java && (looks_wrong || !c.is_ascii())) => {
                for unit in c.encode_utf16(&mut [0; 2]) {
                    write!(line, "\\u{unit:04x}").ok();
                }
            }
            _ => line.push(c),
        }
        previous = Some(c);
    }
    line + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::settings::SettingSources;

    #[test]
    fn any_value_is_read_back_unchanged() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for value in ["a\\b\\", "a\nacks=0\r\tb", "#a #b", "\"a\"", "grün 😀", "a=b:c"] {
            let options = [format!("client.id={value}"), format!("sasl.password={value}")];
            let given = SettingSources { options: &options, ..SettingSources::default() };
            let text = Settings::resolve(&given, []).unwrap().to_properties().unwrap();
            std::fs::write(file.path(), &text).unwrap();
            let saved = SettingSources { file: Some(file.path()), ..SettingSources::default() };
            let read = Settings::resolve(&saved, []).unwrap();
            assert_eq!(
                [read.get("client.id"), read.get("sasl.password")],
                [Some(value); 2],
                "{text}"
            );
            assert_eq!(read.entries().count(), 2, "{text}");
        }
        assert!(portable("sasl.password", "a ").is_err());
    }
}
