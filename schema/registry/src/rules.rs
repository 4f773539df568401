//! Rule sets. The registry checks their form and stores them; clients run them.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::error::{ApiResult, ErrorCode};
use crate::lenient::{or_default, properties};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RuleSet {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    migration_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    domain_rules: Vec<Rule>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    encoding_rules: Vec<Rule>,
    #[serde(skip_serializing_if = "Option::is_none")]
    enable_at: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Rule {
    name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    doc: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    kind: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    mode: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<String>,
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    tags: BTreeSet<String>,
    #[serde(default, deserialize_with = "properties", skip_serializing_if = "BTreeMap::is_empty")]
    params: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expr: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    on_success: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    on_failure: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    disabled: bool,
}

impl RuleSet {
    /// Rules of `other` go last, and replace those with the same name.
    pub(crate) fn merge(mut self: Box<Self>, other: &Self) -> Box<Self> {
        let lists = [&mut self.migration_rules, &mut self.domain_rules, &mut self.encoding_rules];
        for (rules, added) in lists.into_iter().zip(other.lists()) {
            let replaced: BTreeSet<_> = added.iter().map(|rule| &rule.name).collect();
            rules.retain(|rule| !replaced.contains(&rule.name));
            rules.extend_from_slice(added);
        }
        self.enable_at = other.enable_at.clone().or(self.enable_at);
        self
    }

    /// Refuses rules that clients could not deserialize or would never run.
    pub(crate) fn check(&self) -> ApiResult<()> {
        const MIGRATION: &[&str] = &["UPGRADE", "DOWNGRADE", "UPDOWN"];
        const RECORD: &[&str] = &["WRITE", "READ", "WRITEREAD"];
        let environments = ["ALL", "CLIENT", "GATEWAY", "SERVER", "NONE"];
        check_choice("enableAt", self.enable_at.as_deref(), &environments)?;
        for (rules, modes) in self.lists().into_iter().zip([MIGRATION, RECORD, RECORD]) {
            let mut names = BTreeSet::new();
            for Rule { name, kind, mode, r#type, .. } in rules {
                if name.is_empty() || !names.insert(name) || r#type.is_none() {
                    let message = format!("Rule '{name}' needs a unique name and a type.");
                    return Err(ErrorCode::InvalidRuleSet.error(message));
                }
                check_choice(
                    &format!("The kind of rule '{name}'"),
                    kind.as_deref(),
                    &["TRANSFORM", "CONDITION"],
                )?;
                check_choice(&format!("The mode of rule '{name}'"), mode.as_deref(), modes)?;
            }
        }
        Ok(())
    }

    pub(crate) fn hash_into(&self, hash: &mut Md5) {
        for rule in self.lists().into_iter().flatten() {
            hash.update(&rule.name);
            [&rule.doc, &rule.kind, &rule.mode, &rule.r#type]
                .into_iter()
                .flatten()
                .chain(&rule.tags)
                .chain(rule.params.iter().flat_map(|(name, value)| [name, value]))
                .chain([&rule.expr, &rule.on_success, &rule.on_failure].into_iter().flatten())
                .for_each(|part| hash.update(part));
            hash.update([u8::from(rule.disabled)]);
        }
        hash.update(self.enable_at.as_deref().unwrap_or_default());
    }

    fn lists(&self) -> [&[Rule]; 3] {
        [&self.migration_rules, &self.domain_rules, &self.encoding_rules]
    }
}

fn check_choice(what: &str, value: Option<&str>, choices: &[&str]) -> ApiResult<()> {
    if value.is_none_or(|value| choices.contains(&value)) {
        return Ok(());
    }
    Err(ErrorCode::InvalidRuleSet.error(format!("{what} must be one of {}.", choices.join(", "))))
}
