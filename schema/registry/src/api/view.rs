//! A version as responses show it, with its text in the requested `format`.

use std::borrow::Cow;

use ottla_schema::wire::SchemaId;
use serde::Serialize;

use super::call::{Call, Reply};
use crate::content::{Content, Version};
use crate::error::ApiResult;
use crate::http::Response;
use crate::resolve::SchemaSource;

/// Each route omits the members that Confluent's omits.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct View<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) subject: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) version: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) id: Option<i32>,
    pub(super) guid: String,
    #[serde(flatten)]
    pub(super) content: Cow<'a, Content>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) max_id: Option<i32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) ts: Option<i64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) deleted: Option<bool>,
}

impl<'a> View<'a> {
    pub(super) fn stored(version: &'a Version) -> Self {
        Self {
            subject: Some(&version.subject),
            version: Some(version.number),
            id: Some(version.id),
            guid: SchemaId::Guid(version.guid).to_string(),
            content: Cow::Borrowed(&version.content),
            max_id: None,
            ts: version.registered_ms,
            deleted: Some(version.deleted),
        }
    }

    pub(super) fn formatted(call: &Call<'_>, version: &'a Version) -> ApiResult<Self> {
        let mut view = Self::stored(version);
        if let Some(format) = call.request.format()
            && let Some(text) =
                SchemaSource::of(call.state, version)?.parse()?.formatted_text(format)
        {
            view.content.to_mut().text = text?;
        }
        Ok(view)
    }

    pub(super) fn without_status(self) -> Self {
        Self { ts: None, deleted: None, ..self }
    }
}

pub(super) fn version(call: &Call<'_>, version: &Version) -> ApiResult<Reply> {
    Ok(Reply::json(&View::formatted(call, version)?))
}

pub(super) fn text(call: &Call<'_>, version: &Version) -> ApiResult<Reply> {
    Ok(Response::ok(View::formatted(call, version)?.content.text.as_str()).into())
}
