//! The read-only S3 API, path style: `s3://NAMESPACE/DATASET/PATH`. The protocol and its signatures are the `s3s`
//! library's.

use std::sync::Arc;

use async_trait::async_trait;
use fluvial_base::manifest::File;
use fluvial_base::manifest::path::RelativePath;
use fluvial_model::routing::reads::http::{Answer, etag, modified};
use futures::{StreamExt as _, TryStreamExt as _};
use http::{HeaderMap, HeaderName};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use s3s::auth::{S3Auth, SecretKey};
use s3s::service::{S3Service, S3ServiceBuilder};
use s3s::validation::NameValidation;
use s3s::{S3, S3Error, S3ErrorCode, S3Request, S3Response, S3Result, dto};
use secrecy::ExposeSecret as _;
use tokio::sync::Semaphore;

use super::body::Chunks;
use super::error::ReadError;
use super::files::View;
use super::key_rights::Grants;
use super::listing::{self, Query};

/// Default and maximum entries in a page, as in S3.
const MAX_KEYS: i32 = 1000;
/// The characters that are percent-encoded in a listing with `encoding-type=url`.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');

#[derive(Clone)]
struct Api {
    grants: Arc<Grants>,
    budget: Arc<Semaphore>,
}

/// Builds the S3 service. `budget` limits the bytes that all downloads together may read ahead.
pub(super) fn service(grants: Arc<Grants>, budget: Arc<Semaphore>) -> S3Service {
    let api = Api { grants, budget };
    let mut builder = S3ServiceBuilder::new(api.clone());
    builder.set_auth(api.clone());
    builder.set_validation(api);
    builder.build()
}

impl From<ReadError> for S3Error {
    fn from(error: ReadError) -> Self {
        let code = match &error {
            ReadError::Denied(_) => S3ErrorCode::AccessDenied,
            ReadError::NotFound(_) => S3ErrorCode::NoSuchKey,
            ReadError::Invalid(_) => S3ErrorCode::InvalidArgument,
            ReadError::Failed(problem) if problem.retrying => S3ErrorCode::ServiceUnavailable,
            ReadError::Failed(problem) => S3ErrorCode::Custom(problem.reason.as_str().into()),
        };
        let mut converted = Self::with_message(code, error.to_string());
        converted.set_status_code(error.status());
        converted
    }
}

/// Accepts the names of namespaces as bucket names, although they may be shorter than S3 allows.
impl NameValidation for Api {
    fn validate_bucket_name(&self, name: &str) -> bool {
        !name.is_empty()
    }
}

#[async_trait]
impl S3Auth for Api {
    async fn get_secret_key(&self, access_key: &str) -> S3Result<SecretKey> {
        Ok(self.grants.secret_key(access_key).await?.expose_secret().into())
    }
}

/// Returns the request's access key, whose signature the S3 library has verified. An anonymous request is denied.
fn access_key<T>(request: &S3Request<T>) -> S3Result<&str> {
    Ok(&request.credentials.as_ref().ok_or(S3ErrorCode::AccessDenied)?.access_key)
}

/// Evaluates a request's conditional and range headers. Returns which bytes of the file to send, and the response's
/// headers.
///
/// An outcome without a body, such as 304 Not Modified, is returned as an error.
fn answer(view: &View, file: &File, part: Option<i32>, request: &HeaderMap) -> S3Result<(Answer, HeaderMap)> {
    if let Some(part) = part.filter(|part| *part != 1) {
        let code = S3ErrorCode::Custom("InvalidPartNumber".into());
        let mut error = S3Error::with_message(code, format!("there is no part {part}: every object has one part"));
        error.set_status_code(http::StatusCode::RANGE_NOT_SATISFIABLE);
        return Err(error);
    }
    let tag = etag(file, view.version.rewrites);
    let answer = Answer::decide(file, &tag, |name| request.get(name)?.to_str().ok());
    let to_header =
        |(name, value): (&'static str, String)| Some((HeaderName::from_static(name), value.try_into().ok()?));
    let headers: HeaderMap = answer.headers(file, &tag).into_iter().filter_map(to_header).collect();
    let mut error = S3Error::new(match answer {
        Answer::Whole | Answer::Part(_) => return Ok((answer, headers)),
        Answer::NotModified => S3ErrorCode::NotModified,
        Answer::PreconditionFailed => S3ErrorCode::PreconditionFailed,
        Answer::Unsatisfiable => S3ErrorCode::InvalidRange,
    });
    error.set_headers(headers);
    Err(error)
}

/// Applies the request's `response-content-type`. The S3 library applies the other `response-*` parameters, but it lets
/// a header that is set here win, so this one must be applied here too.
fn override_content_type(headers: &mut HeaderMap, requested: Option<&str>) {
    if let Some(value) = requested.and_then(|text| text.parse().ok()) {
        headers.insert(http::header::CONTENT_TYPE, value);
    }
}

fn escape(text: &str) -> String {
    utf8_percent_encode(text, ESCAPED).to_string()
}

/// Percent-encodes `text` if the request has an `encoding-type`, whose only value in S3 is `url`.
fn encode(encoding: Option<&dto::EncodingType>, text: String) -> String {
    if encoding.is_some() { escape(&text) } else { text }
}

impl Api {
    /// Resolves an S3 bucket and key to a version of a dataset and a file in it, if the access key may read it.
    async fn find(
        &self,
        access_key: &str,
        bucket: &str,
        key: &str,
        version: Option<&str>,
    ) -> S3Result<(Arc<View>, RelativePath, File)> {
        let (dataset, path) = key.split_once('/').ok_or(S3ErrorCode::NoSuchKey)?;
        // In S3, `null` is the id of an object that has no version.
        let version = version.filter(|version| *version != "null").unwrap_or_default();
        let view = self.grants.view(access_key, bucket, dataset, version).await?;
        let (path, file) = view.stat(path).await?;
        Ok((view, path, file))
    }

    /// Returns a page in the format of `ListObjects` version 1 and, if another page follows, its last key without URL
    /// encoding.
    async fn list(
        &self,
        access_key: &str,
        input: dto::ListObjectsInput,
    ) -> S3Result<(dto::ListObjectsOutput, Option<String>)> {
        // Fetch one page of entries.
        let max_keys = input.max_keys.unwrap_or(MAX_KEYS).min(MAX_KEYS);
        let negative_error = |_| ReadError::Invalid(format!("max-keys is {max_keys}; it must not be negative"));
        let query = Query {
            prefix: input.prefix.unwrap_or_default(),
            delimiter: input.delimiter.clone().unwrap_or_default(),
            after: input.marker.unwrap_or_default(),
            limit: usize::try_from(max_keys).map_err(negative_error)?,
        };
        let (entries, next_marker) = listing::list(&self.grants, access_key, &input.bucket, &query).await?;
        // A namespace that the user may not read gets the same error as one that does not exist.
        let has_no_readable_dataset = entries.is_empty()
            && self.grants.readable(access_key, &input.bucket, "").await.is_ok_and(|keys| keys.is_empty());
        if has_no_readable_dataset {
            let message = format!(
                "namespace {:?} has no dataset that you may read: the form is s3://NAMESPACE/DATASET/PATH",
                input.bucket
            );
            return Err(S3Error::with_message(S3ErrorCode::NoSuchBucket, message));
        }

        // Sort the entries into objects and common prefixes, and build the response.
        let encode = |text| encode(input.encoding_type.as_ref(), text);
        let mut objects = Vec::new();
        let mut prefixes = Vec::new();
        for (key, file) in entries {
            match file {
                None => prefixes.push(dto::CommonPrefix { prefix: Some(encode(key)) }),
                Some((file, tag)) => objects.push(dto::Object {
                    key: Some(encode(key)),
                    size: i64::try_from(file.size).ok(),
                    e_tag: Some(dto::ETag::Strong(tag)),
                    last_modified: dto::Timestamp::parse(dto::TimestampFormat::DateTime, &modified(&file).to_string())
                        .ok(),
                    storage_class: Some(dto::ObjectStorageClass::from_static(dto::ObjectStorageClass::STANDARD)),
                    ..Default::default()
                }),
            }
        }
        let page = dto::ListObjectsOutput {
            name: Some(input.bucket),
            prefix: Some(encode(query.prefix)),
            delimiter: input.delimiter.map(encode),
            marker: Some(encode(query.after)),
            next_marker: next_marker.clone().map(encode),
            is_truncated: Some(next_marker.is_some()),
            max_keys: Some(max_keys),
            contents: Some(objects),
            common_prefixes: Some(prefixes),
            encoding_type: input.encoding_type,
            ..Default::default()
        };
        Ok((page, next_marker))
    }
}

#[async_trait]
impl S3 for Api {
    async fn get_object(&self, request: S3Request<dto::GetObjectInput>) -> S3Result<S3Response<dto::GetObjectOutput>> {
        let dto::GetObjectInput { bucket, key, version_id, part_number, .. } = &request.input;
        let (view, path, file) = self.find(access_key(&request)?, bucket, key, version_id.as_deref()).await?;
        let (answer, mut headers) = answer(&view, &file, *part_number, &request.headers)?;
        override_content_type(&mut headers, request.input.response_content_type.as_deref());
        let mut chunks =
            Chunks::new(view.open(path, file).await, answer.body(&file).unwrap_or_default(), self.budget.clone());
        // Read the first chunk before responding, while an error can still be sent as a proper response.
        let first_chunk = chunks.next().await?;
        let later_chunks = futures::stream::try_unfold(chunks, |mut chunks| async move {
            Ok::<_, ReadError>(chunks.next().await?.map(|chunk| (chunk, chunks)))
        });
        let later_chunks = later_chunks.inspect_err(|error| tracing::warn!(%error, "a download was interrupted"));
        let body = Some(dto::StreamingBlob::wrap(futures::stream::iter(first_chunk.map(Ok)).chain(later_chunks)));
        let output = dto::GetObjectOutput { body, content_range: answer.content_range(&file), ..Default::default() };
        Ok(S3Response::with_headers(output, headers))
    }

    async fn head_object(
        &self,
        request: S3Request<dto::HeadObjectInput>,
    ) -> S3Result<S3Response<dto::HeadObjectOutput>> {
        let dto::HeadObjectInput { bucket, key, version_id, part_number, .. } = &request.input;
        let (view, _, file) = self.find(access_key(&request)?, bucket, key, version_id.as_deref()).await?;
        let (_, mut headers) = answer(&view, &file, *part_number, &request.headers)?;
        override_content_type(&mut headers, request.input.response_content_type.as_deref());
        Ok(S3Response::with_headers(dto::HeadObjectOutput::default(), headers))
    }

    async fn list_objects(
        &self,
        request: S3Request<dto::ListObjectsInput>,
    ) -> S3Result<S3Response<dto::ListObjectsOutput>> {
        Ok(S3Response::new(self.list(access_key(&request)?, request.input.clone()).await?.0))
    }

    async fn list_objects_v2(
        &self,
        request: S3Request<dto::ListObjectsV2Input>,
    ) -> S3Result<S3Response<dto::ListObjectsV2Output>> {
        let dto::ListObjectsV2Input {
            bucket,
            prefix,
            delimiter,
            encoding_type,
            max_keys,
            continuation_token,
            start_after,
            ..
        } = request.input.clone();
        // Serve the request as a version 1 listing. A continuation token is the percent-encoded last key of the
        // previous page.
        let resume_key =
            continuation_token.as_ref().map(|token| percent_decode_str(token).decode_utf8_lossy().into_owned());
        let marker = resume_key.or_else(|| start_after.clone());
        let input =
            dto::ListObjectsInput { bucket, prefix, delimiter, encoding_type, max_keys, marker, ..Default::default() };
        let (page, next_marker) = self.list(access_key(&request)?, input).await?;
        let key_count = page.contents.as_ref().map_or(0, Vec::len) + page.common_prefixes.as_ref().map_or(0, Vec::len);
        Ok(S3Response::new(dto::ListObjectsV2Output {
            start_after: start_after.map(|text| encode(page.encoding_type.as_ref(), text)),
            continuation_token,
            next_continuation_token: next_marker.as_deref().map(escape),
            key_count: i32::try_from(key_count).ok(),
            name: page.name,
            prefix: page.prefix,
            delimiter: page.delimiter,
            is_truncated: page.is_truncated,
            max_keys: page.max_keys,
            contents: page.contents,
            common_prefixes: page.common_prefixes,
            encoding_type: page.encoding_type,
            ..Default::default()
        }))
    }

    async fn list_buckets(
        &self,
        request: S3Request<dto::ListBucketsInput>,
    ) -> S3Result<S3Response<dto::ListBucketsOutput>> {
        let prefix = request.input.prefix.as_deref().unwrap_or_default();
        let names = self.grants.readable(access_key(&request)?, "", prefix).await?;
        let bucket = |name| dto::Bucket {
            name: Some(name),
            creation_date: Some(dto::Timestamp::default()),
            bucket_region: None,
            bucket_arn: None,
        };
        let buckets = Some(names.into_iter().map(bucket).collect());
        Ok(S3Response::new(dto::ListBucketsOutput { buckets, ..Default::default() }))
    }

    /// Answers that every bucket exists, so that the answer reveals nothing about other people's namespaces.
    async fn head_bucket(&self, _: S3Request<dto::HeadBucketInput>) -> S3Result<S3Response<dto::HeadBucketOutput>> {
        Ok(S3Response::new(dto::HeadBucketOutput::default()))
    }

    async fn get_bucket_location(
        &self,
        _: S3Request<dto::GetBucketLocationInput>,
    ) -> S3Result<S3Response<dto::GetBucketLocationOutput>> {
        Ok(S3Response::new(dto::GetBucketLocationOutput::default()))
    }
}
