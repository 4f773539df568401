//! Finds and aborts incomplete S3 multipart uploads, which `object_store` cannot list.
//!
//! An abort never touches the uploads of other objects.

use std::time::Duration;

use hyper::{Method, Request};
use object_store::aws::AmazonS3;
use object_store::client::{HttpError, HttpErrorKind, HttpRequestBody, HttpService as _};
use object_store::multipart::MultipartStore as _;
use object_store::path::Path;
use object_store::signer::{SignedUrlOptions, Signer as _};
use object_store::{Error, Result};

use crate::http::HttpTransport;

const SIGNED_URL_TTL: Duration = Duration::from_secs(60);

pub(crate) async fn abort(bucket: &AmazonS3, transport: &HttpTransport, path: &Path) -> Result<()> {
    let response = list_uploads(bucket, transport, path.as_ref()).await?;
    for id in parse_upload_ids(&response, path.as_ref()) {
        match bucket.abort_multipart(path, &id).await {
            // Another client aborted the upload first.
            Ok(()) | Err(Error::NotFound { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// The keys of the first page of uploads under a prefix.
pub(crate) async fn list(
    bucket: &AmazonS3,
    transport: &HttpTransport,
    prefix: &str,
) -> Result<Vec<String>> {
    let response = list_uploads(bucket, transport, prefix).await?;
    Ok(response.split("<Upload>").skip(1).filter_map(|upload| between(upload, "Key")).collect())
}

async fn list_uploads(
    bucket: &AmazonS3,
    transport: &HttpTransport,
    prefix: &str,
) -> Result<String> {
    let options = SignedUrlOptions::default().with_query([("uploads", ""), ("prefix", prefix)]);
    let url =
        bucket.signed_url_opts(Method::GET, &Path::default(), SIGNED_URL_TTL, &options).await?;
    let request = Request::get(url.as_str()).body(HttpRequestBody::empty());
    let request = request.map_err(|error| HttpError::new(HttpErrorKind::Unknown, error));
    let response = match request {
        Ok(request) => transport.call(request).await,
        Err(error) => Err(error),
    };
    let body = match response {
        Ok(response) => response.into_body().bytes().await,
        Err(error) => Err(error),
    };
    let body = body.map_err(|error| Error::Generic { store: "S3", source: Box::new(error) })?;
    Ok(String::from_utf8_lossy(&body).into_owned())
}

/// The upload ids in a response that belong to exactly this object. Its name has no character that XML
/// escapes.
fn parse_upload_ids(response: &str, name: &str) -> Vec<String> {
    let uploads = response.split("<Upload>").skip(1);
    let matching = uploads.filter(|upload| between(upload, "Key").is_some_and(|key| key == name));
    matching.filter_map(|upload| between(upload, "UploadId")).collect()
}

fn between(text: &str, tag: &str) -> Option<String> {
    let (_, rest) = text.split_once(&format!("<{tag}>"))?;
    Some(rest.split_once(&format!("</{tag}>"))?.0.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uploads_of_one_object_are_found() {
        let response = "<ListMultipartUploadsResult><Prefix>a</Prefix><Upload><Key>a</Key>\
                      <UploadId>1</UploadId></Upload><Upload><Key>ab</Key><UploadId>2</UploadId></Upload>\
                      <Upload><UploadId>3</UploadId><Key>a</Key></Upload></ListMultipartUploadsResult>";
        assert_eq!(parse_upload_ids(response, "a"), ["1", "3"]);
        assert_eq!(parse_upload_ids("", "a"), Vec::<String>::new());
    }
}
