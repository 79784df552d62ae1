//! The bucket behind the demo's S3 endpoint: objects are files named by their keys, with an in-memory index.
//!
//! Invariants: an object is published by an atomic rename and then added to the index; listing a page costs time
//! proportional to its size. Deliberately absent: persistence of the index, and calls that a migration does not make.
//! This store is only for the demo.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard};
use std::time::SystemTime;

use fluvial_base::helpers::poison::Locked as _;
use futures::TryStreamExt as _;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::{
    AbortMultipartUploadInput, AbortMultipartUploadOutput, CompleteMultipartUploadInput, CompleteMultipartUploadOutput,
    CreateMultipartUploadInput, CreateMultipartUploadOutput, DeleteObjectInput, DeleteObjectOutput, ETag,
    ETagCondition, EncodingType, GetObjectInput, GetObjectOutput, HeadObjectInput, HeadObjectOutput,
    ListObjectsV2Input, ListObjectsV2Output, ListPartsInput, ListPartsOutput, Metadata, PutObjectInput,
    PutObjectOutput, StreamingBlob, Timestamp, UploadPartInput, UploadPartOutput,
};
use s3s::{S3, S3Request, S3Response, S3Result, s3_error};
use tokio::fs::File;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};
use tokio_util::io::ReaderStream;

/// The page size of S3 listings.
const PAGE: i32 = 1000;
/// The read buffer size for sending a file.
const CHUNK: usize = 256 * 1024;

/// One bucket of objects.
pub(super) struct Bucket {
    name: String,
    /// The directory that holds the objects, as files named by their keys.
    objects: PathBuf,
    /// The staging directory for uploads.
    incoming: PathBuf,
    index: Mutex<Index>,
}

#[derive(Default)]
struct Index {
    objects: BTreeMap<String, Object>,
    uploads: BTreeMap<String, Upload>,
    /// A counter for unique file names and ETags.
    next: u64,
}

#[derive(Clone)]
struct Object {
    content: Content,
    modified: SystemTime,
    metadata: Option<Metadata>,
}

/// A data file with its length and ETag.
#[derive(Clone)]
struct Content {
    file: PathBuf,
    length: u64,
    etag: String,
}

struct Upload {
    key: String,
    metadata: Option<Metadata>,
    parts: BTreeMap<i32, Content>,
}

impl Bucket {
    /// Creates an empty bucket in its own directory.
    pub(super) fn new(root: &Path, name: &str) -> std::io::Result<Self> {
        let objects = root.join(name);
        let incoming = root.join(".incoming");
        std::fs::create_dir_all(&objects)?;
        std::fs::create_dir_all(&incoming)?;
        Ok(Self { name: name.to_owned(), objects, incoming, index: Mutex::default() })
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        // A poisoned lock is safe to use: each update is one insertion or removal, so a panic leaves none half done.
        self.index.locked()
    }

    /// Fails with `NoSuchBucket` unless `bucket` is this bucket's name.
    fn check_bucket(&self, bucket: &str) -> S3Result {
        if bucket == self.name { Ok(()) } else { Err(s3_error!(NoSuchBucket)) }
    }

    fn object(&self, bucket: &str, key: &str) -> S3Result<Object> {
        self.check_bucket(bucket)?;
        self.index().objects.get(key).cloned().ok_or_else(|| s3_error!(NoSuchKey))
    }

    /// A number that has not been used before, for a file name, an ETag or an upload id.
    fn next_number(&self) -> u64 {
        let mut index = self.index();
        index.next += 1;
        index.next
    }

    /// Creates an empty staging file.
    async fn new_file(&self) -> S3Result<(File, Content)> {
        let number = self.next_number();
        let file = self.incoming.join(number.to_string());
        let opened = File::create_new(&file).await.map_err(internal)?;
        Ok((opened, Content { file, length: 0, etag: format!("demo-{number}") }))
    }

    /// Writes a request body into a new staging file. Fails if the body is missing, breaks off, or differs from the
    /// declared `length`.
    async fn receive(&self, body: Option<StreamingBlob>, length: Option<i64>) -> S3Result<Content> {
        let (mut file, mut content) = self.new_file().await?;
        let mut body = body.ok_or_else(|| s3_error!(IncompleteBody))?;
        while let Some(bytes) = body.try_next().await.map_err(|_| s3_error!(IncompleteBody))? {
            file.write_all(&bytes).await.map_err(internal)?;
            content.length += bytes.len() as u64;
        }
        file.flush().await.map_err(internal)?;
        if length.is_some_and(|length| u64::try_from(length) != Ok(content.length)) {
            let _ = tokio::fs::remove_file(&content.file).await;
            return Err(s3_error!(IncompleteBody));
        }
        Ok(content)
    }

    /// Atomically publishes staged content as the object `key`, and returns its ETag.
    async fn publish(&self, key: String, mut content: Content, metadata: Option<Metadata>) -> S3Result<String> {
        if let Some(path) = self.path(&key) {
            if let Some(parent) = path.parent() {
                tokio::fs::create_dir_all(parent).await.map_err(internal)?;
            }
            tokio::fs::rename(&content.file, &path).await.map_err(internal)?;
            content.file = path;
        }
        let etag = content.etag.clone();
        self.index().objects.insert(key, Object { content, modified: SystemTime::now(), metadata });
        Ok(etag)
    }

    /// The file path for a key; `None` if the key is not a valid file name, such as a directory marker. Such objects
    /// stay in the staging directory.
    fn path(&self, key: &str) -> Option<PathBuf> {
        let is_valid = key.split('/').all(|name| !["", ".", ".."].contains(&name) && !name.contains('\0'));
        is_valid.then(|| self.objects.join(key))
    }
}

fn internal(error: std::io::Error) -> s3s::S3Error {
    s3_error!(error, InternalError)
}

/// A size in the signed form that S3 responses use.
fn signed_length(bytes: u64) -> Option<i64> {
    i64::try_from(bytes).ok()
}

/// URL-encodes a key for a listing, since keys may contain characters that XML does not allow.
fn url_encoded(key: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~').remove(b'/');
    utf8_percent_encode(key, ESCAPED).to_string()
}

#[async_trait::async_trait]
impl S3 for Bucket {
    /// Returns one page of the keys that have the prefix. The continuation token is the last key of the previous page.
    /// Listings with a delimiter are not supported.
    async fn list_objects_v2(&self, req: S3Request<ListObjectsV2Input>) -> S3Result<S3Response<ListObjectsV2Output>> {
        let input = req.input;
        self.check_bucket(&input.bucket)?;
        if input.delimiter.is_some() {
            return Err(s3_error!(NotImplemented));
        }
        let prefix = input.prefix.clone().unwrap_or_default();
        let after_key = input.continuation_token.clone().or_else(|| input.start_after.clone());
        let page_size = usize::try_from(input.max_keys.unwrap_or(PAGE).clamp(0, PAGE)).unwrap_or_default();
        let is_url_encoded = input.encoding_type.as_ref().is_some_and(|kind| kind.as_str() == EncodingType::URL);
        let index = self.index();
        let lower_bound = match &after_key {
            Some(after_key) if *after_key >= prefix => Bound::Excluded(after_key.clone()),
            _ => Bound::Included(prefix.clone()),
        };
        let mut matching_objects =
            index.objects.range((lower_bound, Bound::Unbounded)).take_while(|(key, _)| key.starts_with(&prefix));
        let mut last_key = None;
        let mut contents = Vec::new();
        for (key, object) in matching_objects.by_ref().take(page_size) {
            last_key = Some(key.clone());
            contents.push(s3s::dto::Object {
                key: Some(if is_url_encoded { url_encoded(key) } else { key.clone() }),
                size: signed_length(object.content.length),
                e_tag: Some(ETag::Strong(object.content.etag.clone())),
                last_modified: Some(Timestamp::from(object.modified)),
                ..Default::default()
            });
        }
        let is_truncated = page_size > 0 && matching_objects.next().is_some();
        Ok(S3Response::new(ListObjectsV2Output {
            key_count: i32::try_from(contents.len()).ok(),
            max_keys: input.max_keys,
            is_truncated: Some(is_truncated),
            contents: (!contents.is_empty()).then_some(contents),
            next_continuation_token: if is_truncated { last_key } else { None },
            continuation_token: input.continuation_token,
            encoding_type: input.encoding_type,
            start_after: input.start_after,
            name: Some(input.bucket),
            prefix: input.prefix,
            ..Default::default()
        }))
    }

    async fn head_object(&self, req: S3Request<HeadObjectInput>) -> S3Result<S3Response<HeadObjectOutput>> {
        let object = self.object(&req.input.bucket, &req.input.key)?;
        Ok(S3Response::new(HeadObjectOutput {
            content_length: signed_length(object.content.length),
            e_tag: Some(ETag::Strong(object.content.etag)),
            last_modified: Some(Timestamp::from(object.modified)),
            metadata: object.metadata,
            ..Default::default()
        }))
    }

    async fn get_object(&self, req: S3Request<GetObjectInput>) -> S3Result<S3Response<GetObjectOutput>> {
        let input = req.input;
        let object = self.object(&input.bucket, &input.key)?;
        let etag = ETag::Strong(object.content.etag);
        if let Some(ETagCondition::ETag(expected_etag)) = &input.if_match
            && !etag.strong_cmp(expected_etag)
        {
            return Err(s3_error!(PreconditionFailed));
        }
        let size = object.content.length;
        let range = input.range.map_or(Ok(0..size), |range| range.check(size))?;
        let mut file = File::open(&object.content.file).await.map_err(internal)?;
        file.seek(std::io::SeekFrom::Start(range.start)).await.map_err(internal)?;
        let range_length = range.end.saturating_sub(range.start);
        let last_byte = range.end.saturating_sub(1);
        Ok(S3Response::new(GetObjectOutput {
            body: Some(StreamingBlob::wrap(ReaderStream::with_capacity(file.take(range_length), CHUNK))),
            content_length: signed_length(range_length),
            content_range: input.range.map(|_| format!("bytes {}-{last_byte}/{size}", range.start)),
            e_tag: Some(etag),
            last_modified: Some(Timestamp::from(object.modified)),
            metadata: object.metadata,
            ..Default::default()
        }))
    }

    async fn put_object(&self, req: S3Request<PutObjectInput>) -> S3Result<S3Response<PutObjectOutput>> {
        let input = req.input;
        self.check_bucket(&input.bucket)?;
        let content = self.receive(input.body, input.content_length).await?;
        let etag = self.publish(input.key, content, input.metadata).await?;
        Ok(S3Response::new(PutObjectOutput { e_tag: Some(ETag::Strong(etag)), ..Default::default() }))
    }

    async fn delete_object(&self, req: S3Request<DeleteObjectInput>) -> S3Result<S3Response<DeleteObjectOutput>> {
        self.check_bucket(&req.input.bucket)?;
        let removed = self.index().objects.remove(&req.input.key);
        if let Some(object) = removed {
            tokio::fs::remove_file(&object.content.file).await.map_err(internal)?;
        }
        Ok(S3Response::new(DeleteObjectOutput::default()))
    }

    async fn create_multipart_upload(
        &self,
        req: S3Request<CreateMultipartUploadInput>,
    ) -> S3Result<S3Response<CreateMultipartUploadOutput>> {
        let CreateMultipartUploadInput { bucket, key, metadata, .. } = req.input;
        self.check_bucket(&bucket)?;
        let id = format!("upload-{}", self.next_number());
        let upload = Upload { key: key.clone(), metadata, parts: BTreeMap::new() };
        self.index().uploads.insert(id.clone(), upload);
        Ok(S3Response::new(CreateMultipartUploadOutput {
            bucket: Some(bucket),
            key: Some(key),
            upload_id: Some(id),
            ..Default::default()
        }))
    }

    async fn upload_part(&self, req: S3Request<UploadPartInput>) -> S3Result<S3Response<UploadPartOutput>> {
        let input = req.input;
        self.check_bucket(&input.bucket)?;
        if !self.index().uploads.contains_key(&input.upload_id) {
            return Err(s3_error!(NoSuchUpload));
        }
        let content = self.receive(input.body, input.content_length).await?;
        let etag = content.etag.clone();
        match self.index().uploads.get_mut(&input.upload_id) {
            Some(upload) => upload.parts.insert(input.part_number, content),
            None => return Err(s3_error!(NoSuchUpload)),
        };
        Ok(S3Response::new(UploadPartOutput { e_tag: Some(ETag::Strong(etag)), ..Default::default() }))
    }

    async fn list_parts(&self, req: S3Request<ListPartsInput>) -> S3Result<S3Response<ListPartsOutput>> {
        let input = req.input;
        self.check_bucket(&input.bucket)?;
        let index = self.index();
        let upload = index.uploads.get(&input.upload_id).ok_or_else(|| s3_error!(NoSuchUpload))?;
        let part = |(number, content): (&i32, &Content)| s3s::dto::Part {
            part_number: Some(*number),
            size: signed_length(content.length),
            e_tag: Some(ETag::Strong(content.etag.clone())),
            ..Default::default()
        };
        Ok(S3Response::new(ListPartsOutput {
            parts: Some(upload.parts.iter().map(part).collect()),
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(input.upload_id),
            is_truncated: Some(false),
            ..Default::default()
        }))
    }

    /// Concatenates the parts that the request lists, publishes the result as the object, and removes all uploaded
    /// parts.
    async fn complete_multipart_upload(
        &self,
        req: S3Request<CompleteMultipartUploadInput>,
    ) -> S3Result<S3Response<CompleteMultipartUploadOutput>> {
        let input = req.input;
        self.check_bucket(&input.bucket)?;
        // Look up each listed part. One that is missing or has another ETag makes the request invalid.
        let parts = {
            let index = self.index();
            let upload = index.uploads.get(&input.upload_id).ok_or_else(|| s3_error!(NoSuchUpload))?;
            let listed_parts = input.multipart_upload.and_then(|upload| upload.parts).unwrap_or_default();
            let content_of = |part: &s3s::dto::CompletedPart| {
                let content = upload.parts.get(&part.part_number?)?;
                (part.e_tag.as_ref()?.value() == content.etag).then(|| content.clone())
            };
            let contents: Option<Vec<Content>> = listed_parts.iter().map(content_of).collect();
            contents.filter(|contents| !contents.is_empty()).ok_or_else(|| s3_error!(InvalidPart))?
        };
        let (mut object_file, mut content) = self.new_file().await?;
        for part in &parts {
            let mut file = File::open(&part.file).await.map_err(internal)?;
            content.length += tokio::io::copy(&mut file, &mut object_file).await.map_err(internal)?;
        }
        object_file.flush().await.map_err(internal)?;
        let upload = self.index().uploads.remove(&input.upload_id).ok_or_else(|| s3_error!(NoSuchUpload))?;
        let etag = self.publish(upload.key, content, upload.metadata).await?;
        for part in upload.parts.values() {
            tokio::fs::remove_file(&part.file).await.map_err(internal)?;
        }
        Ok(S3Response::new(CompleteMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            e_tag: Some(ETag::Strong(etag)),
            ..Default::default()
        }))
    }

    async fn abort_multipart_upload(
        &self,
        req: S3Request<AbortMultipartUploadInput>,
    ) -> S3Result<S3Response<AbortMultipartUploadOutput>> {
        self.check_bucket(&req.input.bucket)?;
        let removed = self.index().uploads.remove(&req.input.upload_id);
        for part in removed.ok_or_else(|| s3_error!(NoSuchUpload))?.parts.values() {
            tokio::fs::remove_file(&part.file).await.map_err(internal)?;
        }
        Ok(S3Response::new(AbortMultipartUploadOutput::default()))
    }
}
