//! Reads TOML config files: dotted keys are Kafka key names, and tables are prefixes.
//!
//! Flattens a file into settings with line numbers. It does not know which keys exist.

use ::toml::Spanned;
use ::toml::de::{DeTable, DeValue};

use super::{LoadProblem, Setting, SourceFile, file_origin};
use crate::encoding::{self, TextError};

/// Tables nested deeper than any key are rejected before they are traversed.
const DEPTH_MAX: usize = 24;

pub(super) fn read(file: &SourceFile) -> Result<Vec<Setting>, LoadProblem> {
    let problem =
        |line, sentence: String| LoadProblem { origin: file_origin(&file.path, line), sentence };
    let text = encoding::decode(&file.bytes).map_err(|error| {
        let valid = if let TextError::NotUtf8 { valid } = error { valid } else { 0 };
        problem(line_of(&file.bytes, valid), error.to_string())
    })?;
    // Very old editors end lines with a carriage return only.
    let text = if text.contains('\n') { text } else { text.replace('\r', "\n").into() };
    let table = DeTable::parse(&text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let line = line_of(text.as_bytes(), offset);
        let written = text.lines().nth(line - 1).unwrap_or_default();
        if let Some(c) = written.chars().find(|c| encoding::is_invisible(*c)) {
            return problem(
                line,
                format!(
                    "the line contains the invisible character {}: retype the line",
                    c.escape_unicode()
                ),
            );
        }
        problem(line, syntax_error_message(error.message()))
    })?;
    let mut flattener = Flattener { file, text: &text, settings: Vec::new() };
    flattener.flatten_table("", table.get_ref(), 0)?;
    Ok(flattener.settings)
}

/// `a = 1` and `a.b = 2` are valid together in Kafka but not in TOML, so this adds a hint to quote the key.
fn syntax_error_message(message: &str) -> String {
    let hint = if message.contains("duplicate") || message.contains("extend") {
        "; a key that is also a prefix of another key must be quoted, as in \"max.connections\" \
         = 10"
    } else {
        ""
    };
    format!("{}{hint}", message.trim().replace('\n', " "))
}

struct Flattener<'a> {
    file: &'a SourceFile,
    text: &'a str,
    settings: Vec<Setting>,
}

impl Flattener<'_> {
    fn flatten_table(
        &mut self,
        prefix: &str,
        table: &DeTable<'_>,
        depth: usize,
    ) -> Result<(), LoadProblem> {
        for (key, value) in table {
            let name = if prefix.is_empty() {
                key.get_ref().to_string()
            } else {
                format!("{prefix}.{}", key.get_ref())
            };
            match value.get_ref() {
                DeValue::Table(_) if depth >= DEPTH_MAX => {
                    return Err(self.problem(value, &name, "is nested too deeply"));
                }
                DeValue::Table(inner) => self.flatten_table(&name, inner, depth + 1)?,
                _ => {
                    let text = self.text(&name, value)?;
                    let origin = file_origin(&self.file.path, self.line(value));
                    self.settings.push(Setting { name, text, origin, mistake: None });
                }
            }
        }
        Ok(())
    }

    fn text(&self, name: &str, value: &Spanned<DeValue<'_>>) -> Result<String, LoadProblem> {
        match value.get_ref() {
            DeValue::String(text) => Ok(text.to_string()),
            DeValue::Boolean(flag) => Ok(flag.to_string()),
            DeValue::Integer(number) => i64::from_str_radix(number.as_str(), number.radix())
                .map(|n| n.to_string())
                .map_err(|_| self.problem(value, name, "is too large a number")),
            DeValue::Float(number) => Ok(number.as_str().to_owned()),
            DeValue::Array(items) => {
                let mut texts = Vec::new();
                for item in items.iter() {
                    if matches!(item.get_ref(), DeValue::Array(_) | DeValue::Table(_)) {
                        return Err(self.problem(item, name, "may only hold strings and numbers"));
                    }
                    texts.push(self.text(name, item)?);
                }
                Ok(texts.join(","))
            }
            DeValue::Datetime(_) => {
                Err(self.problem(value, name, "is a date, which no key accepts; quote it"))
            }
            DeValue::Table(_) => Err(self.problem(value, name, "is a table")),
        }
    }

    fn line(&self, value: &Spanned<DeValue<'_>>) -> usize {
        line_of(self.text.as_bytes(), value.span().start)
    }

    fn problem(&self, value: &Spanned<DeValue<'_>>, name: &str, what: &str) -> LoadProblem {
        LoadProblem {
            origin: file_origin(&self.file.path, self.line(value)),
            sentence: format!("{name} {what}"),
        }
    }
}

/// The line of a byte, counted from one.
fn line_of(bytes: &[u8], offset: usize) -> usize {
    let before = bytes.get(..offset).unwrap_or(bytes);
    before.iter().filter(|byte| **byte == b'\n').count() + 1
}
