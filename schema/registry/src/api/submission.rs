//! The schema in a request's body: authorizes its references, parses it, and finds it in a subject.

use std::sync::Arc;

use ottla_schema::{Format, Schema, Strictness};
use serde::Deserialize;

use super::call::Call;
use super::view::View;
use crate::compatibility::Candidate;
use crate::config::{Config, Mode};
use crate::content::{Content, Reference, Version};
use crate::equivalence::{self, Tolerance};
use crate::error::{ApiResult, ErrorCode};
use crate::lenient::{or_default, scalar};
use crate::metadata::{Metadata, VERSION_PROPERTY};
use crate::permission::Operation;
use crate::request::Selector;
use crate::resolve::{self, SchemaSource};
use crate::rules::RuleSet;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Submission {
    #[serde(deserialize_with = "scalar")]
    schema: Option<String>,
    schema_type: Option<String>,
    #[serde(deserialize_with = "or_default")]
    references: Vec<Reference>,
    metadata: Option<Box<Metadata>>,
    pub(super) rule_set: Option<Box<RuleSet>>,
    #[serde(deserialize_with = "scalar")]
    pub(super) id: Option<i32>,
    #[serde(deserialize_with = "scalar")]
    pub(super) version: Option<i32>,
}

impl Submission {
    pub(super) fn text(&self) -> Option<&str> {
        self.schema.as_deref().filter(|text| !text.trim().is_empty())
    }

    /// The submitted content, with the text as it was sent. Only a new schema needs live references.
    pub(super) fn content(&self, call: &Call<'_>, strictness: Strictness) -> ApiResult<Content> {
        let invalid = |message: &str| ErrorCode::InvalidSchema.error(message);
        let text = self.text().ok_or_else(|| invalid("Empty schema: set the member 'schema'."))?;
        let format = self.schema_type.as_deref().map_or(Some(Format::Avro), Format::from_name);
        let format =
            format.ok_or_else(|| invalid("Invalid schema type: use AVRO, JSON or PROTOBUF."))?;
        resolve::check_reference_count(self.references.len())?;
        let references =
            self.references.iter().map(|reference| pin_reference(call, reference, strictness));
        Ok(Content {
            format,
            references: references.collect::<ApiResult<_>>()?,
            metadata: self.metadata.clone(),
            rule_set: self.rule_set.clone(),
            text: text.to_owned(),
        })
    }

    /// Parses the schema, and prints it as it would be stored.
    pub(super) fn parse(
        &self,
        call: &Call<'_>,
        config: &Config,
        strictness: Strictness,
    ) -> ApiResult<Candidate> {
        let new = candidate(call, self.content(call, strictness)?, strictness)?;
        stored_legacy_form(call, config, &new).map_or_else(|| printed(call, config, new), Ok)
    }

    /// A request without a schema gives the latest one other metadata or rules.
    pub(super) fn amend(&self, call: &Call<'_>, latest: &Version) -> ApiResult<Candidate> {
        let mut content = Content::clone(&latest.content);
        content.metadata = self.metadata.clone().or(content.metadata);
        content.rule_set = self.rule_set.clone().or(content.rule_set);
        candidate(call, content, Strictness::Stored)
    }
}

pub(super) fn normalizes(call: &Call<'_>, config: &Config) -> bool {
    call.request.flag("normalize") || config.normalize == Some(true)
}

fn candidate(call: &Call<'_>, content: Content, strictness: Strictness) -> ApiResult<Candidate> {
    let source = SchemaSource::resolve(call.state, call.context(), &Arc::new(content.clone()))?;
    let schema = Schema::parse(content.format, &content.text, &source.imports(), strictness)?;
    Ok(Candidate { content, schema, bytes: source.bytes() })
}

fn printed(call: &Call<'_>, config: &Config, mut new: Candidate) -> ApiResult<Candidate> {
    if normalizes(call, config) {
        new.content.text = new.schema.normalized_text()?;
        new.content.references.sort();
        new.content.references.dedup();
    } else {
        new.content.text = new.schema.text();
    }
    Ok(new)
}

/// A few Protobuf schemas have been stored with another text. Where that text exists, it keeps its id.
fn stored_legacy_form(call: &Call<'_>, config: &Config, sent: &Candidate) -> Option<Candidate> {
    let content = (sent.content.format == Format::Protobuf).then(|| sent.content.clone())?;
    let source =
        SchemaSource::resolve(call.state, call.context(), &Arc::new(content.clone())).ok()?;
    let tolerance =
        if normalizes(call, config) { Tolerance::Normalization } else { Tolerance::Printing };
    let subject_has = |Candidate { content, schema, .. }: &Candidate| {
        let versions = || call.state.versions(call.subject).rev();
        versions().any(|version| version.content.text == content.text)
            || equivalence::find(call.state, versions(), content, schema, tolerance).is_some()
    };
    // Escaping it would change the GUID by which the other registry's records may name the schema.
    let imports_nul =
        content.text.contains('\0') && call.state.effective_mode(call.subject) == Mode::Import;
    let is_stored = |legacy: &Candidate| {
        let completed = complete(&legacy.content, call.state.latest(call.subject), config);
        let is_elsewhere = call.state.id_of(call.context(), &completed).is_some()
            || imports_nul && legacy.content.text == content.text;
        subject_has(legacy) || is_elsewhere && !subject_has(sent)
    };
    let forms = sent.schema.legacy_forms(&content.text, &source.imports()).into_iter();
    let candidates =
        forms.map(|schema| Candidate { content: content.clone(), schema, bytes: sent.bytes });
    candidates.filter_map(|legacy| printed(call, config, legacy).ok()).find(is_stored)
}

/// Resolves version -1. A reference lets its holder read the target, so the caller must be able to already.
fn pin_reference(
    call: &Call<'_>,
    reference: &Reference,
    strictness: Strictness,
) -> ApiResult<Reference> {
    let (subject, number) = reference.target(call.context());
    let selector = if number == -1 { Selector::Latest } else { Selector::Number(number) };
    let target = call
        .select(&subject, selector)
        .filter(|version| !version.deleted || strictness == Strictness::Stored);
    if let Some(target) = call.access.first_readable(call.state, target) {
        return Ok(Reference { version: Some(target.number), ..reference.clone() });
    }
    call.access.require(Operation::Describe, &subject)?;
    Err(resolve::missing_reference(&subject, number).into())
}

/// Takes absent metadata and rules from `latest`, and applies the config's defaults and overrides.
pub(super) fn complete(content: &Content, latest: Option<&Version>, config: &Config) -> Content {
    let metadata = content.metadata.clone().or_else(|| {
        let mut inherited = latest?.content.metadata.clone()?;
        inherited.properties.remove(VERSION_PROPERTY);
        Some(inherited)
    });
    let rules = content.rule_set.clone().or_else(|| latest?.content.rule_set.clone());
    Content {
        metadata: merge(
            [&config.default_metadata, &metadata, &config.override_metadata],
            Metadata::merge,
        ),
        rule_set: merge(
            [&config.default_rule_set, &rules, &config.override_rule_set],
            RuleSet::merge,
        ),
        ..content.clone()
    }
}

fn merge<T: Clone>(
    layers: [&Option<Box<T>>; 3],
    merge: fn(Box<T>, &T) -> Box<T>,
) -> Option<Box<T>> {
    let mut layers = layers.into_iter().flatten();
    let first = layers.next()?.clone();
    Some(layers.fold(first, |merged, layer| merge(merged, layer)))
}

/// Finds a schema among the subject's `eligible` versions: as it was sent, as it would be stored, and then
/// in another spelling. The newest match wins.
pub(super) fn find<'a>(
    call: &Call<'a>,
    config: &Config,
    new: &Candidate,
    tolerance: Tolerance,
    eligible: &dyn Fn(&Version) -> bool,
) -> ApiResult<Option<View<'a>>> {
    let sent = &new.content;
    let completed = complete(sent, call.state.latest(call.subject), config);
    let versions = || call.state.versions(call.subject).rev().filter(|version| eligible(version));
    let same_schema: Vec<_> = versions()
        .filter(|version| {
            let Content { format, text, references, .. } = &*version.content;
            (format, text, references) == (&sent.format, &sent.text, &sent.references)
        })
        .collect();
    let exact = |wanted| same_schema.iter().find(|version| has_annotations(version, wanted));
    if let Some(version) = exact(sent).or_else(|| exact(&completed)) {
        return Ok(Some(View::formatted(call, version)?.without_status()));
    }
    // A generated class knows neither the metadata nor the rules of its version.
    let any =
        tolerance == Tolerance::GeneratedCode && sent.metadata.is_none() && sent.rule_set.is_none();
    let annotated = versions().filter(|version| {
        any || has_annotations(version, sent) || has_annotations(version, &completed)
    });
    let found = same_schema
        .first()
        .copied()
        .filter(|_| any)
        .or_else(|| equivalence::find(call.state, annotated, sent, &new.schema, tolerance));
    found.map(|version| View::formatted(call, version)).transpose()
}

/// Whether a version has the metadata and rules of `wanted`.
fn has_annotations(version: &Version, wanted: &Content) -> bool {
    let Content { metadata, rule_set, .. } = &*version.content;
    *rule_set == wanted.rule_set
        && (*metadata == wanted.metadata
            || metadata
                .as_ref()
                .is_some_and(|stored| stored.equals_with_version(wanted.metadata.as_deref())))
}

/// Finds the submitted text without parsing it, so that a schema that is invalid today is found too.
pub(super) fn find_verbatim<'a>(
    call: &Call<'a>,
    body: &Submission,
    eligible: &dyn Fn(&Version) -> bool,
) -> ApiResult<Option<View<'a>>> {
    let content = body.content(call, Strictness::Stored)?;
    let found = call
        .state
        .versions(call.subject)
        .rfind(|version| eligible(version) && *version.content == content);
    found.map(|version| View::formatted(call, version).map(View::without_status)).transpose()
}
