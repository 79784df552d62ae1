//! ① Request bodies: strict decoding of JSON or YAML into an object of the kind.
//!
//! Invariants: size is limited to [`MAX_BODY`] and depth to [`MAX_OBJECT_DEPTH`]; errors never echo a Secret's values.

use std::ops::Deref;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use axum::body::Body;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use fluvial_base::footprint::Footprint;
use fluvial_base::helpers::yaml;
use fluvial_base::limits::{MAX_BODY, MAX_OBJECT_DEPTH, MAX_OPEN, bracket_beyond};
use fluvial_base::memory::{Account, Reservation};
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_kinds::credentials;
use fluvial_kinds::decoding::field::{FieldErrors, Path};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::resource::{DecodeError, Kind, Resource as _};
use fluvial_kinds::sources::dialect;
use fluvial_kinds::status::readiness;
use http::HeaderMap;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::negotiate::content_type;
use super::options::FieldValidation;
use super::patch::depth;

/// Timeout for receiving a body.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// Bodies up to this size are read immediately. Larger bodies are rare and need a permit.
const SMALL: usize = 64 * 1024;
/// The maximum number of large bodies that are received concurrently. Together they take at most 24 MiB.
const MAX_CONCURRENT_BODIES: usize = 16;
/// The maximum number of large bodies that are decoded concurrently. Decoding occupies a shared thread and up to 75 MB,
/// because a list of numbers grows 16-fold when parsed and is held three times.
const MAX_CONCURRENT_LARGE_BODIES: usize = 1;
/// How many copies of a parsed body are in memory while it is decoded.
const COPIES: usize = 3;
/// How long a large body waits for a permit.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

static RECEIVED: LazyLock<Arc<Semaphore>> = LazyLock::new(|| Arc::new(Semaphore::new(MAX_CONCURRENT_BODIES)));
static LARGE_BODY_PERMITS: LazyLock<Arc<Semaphore>> =
    LazyLock::new(|| Arc::new(Semaphore::new(MAX_CONCURRENT_LARGE_BODIES)));

/// A complete request body. A large body holds its permit until it is dropped.
#[derive(Debug)]
pub struct Received {
    bytes: Bytes,
    _permit: Option<OwnedSemaphorePermit>,
    memory: Option<Reservation>,
}

impl Deref for Received {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads a complete body.
///
/// # Errors
/// 413 if too large, 408 if too slow, 429 if too many large bodies are in flight, 400 if truncated.
pub async fn read(body: Body) -> Result<Received, ApiError> {
    let received = tokio::time::timeout(BODY_TIMEOUT, receive(body)).await;
    let (bytes, receiving) = received.map_err(|_| ApiError::TooSlow { seconds: BODY_TIMEOUT.as_secs() })??;

    // A large body holds a permit for receiving. It now needs a second one, for decoding.
    let permit = if receiving.is_some() { Some(permit(&LARGE_BODY_PERMITS).await?) } else { None };
    Ok(Received { bytes, _permit: permit, memory: None })
}

/// Reads a body that will be parsed, and reserves the memory for that.
///
/// # Errors
/// As [`read`], and 413 or 429 if the parsed body does not fit into the user's memory budget.
pub async fn read_document(body: Body, headers: &HeaderMap, memory: &Account) -> Result<Received, ApiError> {
    let received = read(body).await?;

    // YAML that is nested too deeply is not parsed to measure it, because `parse` refuses it anyway.
    let is_yaml = content_type(headers).contains("yaml") && bracket_beyond(&received, MAX_OPEN).is_none();
    let footprint = if is_yaml { measure_yaml(&received)? } else { Footprint::of_json(&received) };
    let memory = memory.reserve(received.len() + COPIES * footprint.memory, "request bodies")?;
    Ok(Received { memory: Some(memory), ..received })
}

impl Received {
    /// Releases the body and its permit, and returns the reservation for what was parsed from it.
    pub fn into_reservation(self) -> Option<Reservation> {
        self.memory
    }
}

/// Collects a body of at most `MAX_BODY` bytes. A body that grows beyond `SMALL` first waits for a permit, which is
/// returned with it.
async fn receive(mut body: Body) -> Result<(Bytes, Option<OwnedSemaphorePermit>), ApiError> {
    let mut bytes = BytesMut::new();
    let mut receiving = None;
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|_| ApiError::BadRequest("the request body was truncated".into()))?;
        let Ok(data) = frame.into_data() else { continue };
        if bytes.len() + data.len() > MAX_BODY {
            return Err(ApiError::TooLarge { limit: MAX_BODY });
        }
        if bytes.len() + data.len() > SMALL && receiving.is_none() {
            receiving = Some(permit(&RECEIVED).await?);
        }
        bytes.extend_from_slice(&data);
    }
    Ok((bytes.freeze(), receiving))
}

/// Waits up to `PERMIT_TIMEOUT` for a permit, and fails with 429 otherwise.
async fn permit(permits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, ApiError> {
    match tokio::time::timeout(PERMIT_TIMEOUT, permits.clone().acquire_owned()).await {
        Ok(Ok(permit)) => Ok(permit),
        Ok(Err(_)) | Err(_) => Err(ApiError::TooManyRequests {
            message: "too many large request bodies are already being read: try again".into(),
        }),
    }
}

/// The serialization format of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyFormat {
    Json,
    Yaml,
}

impl BodyFormat {
    /// The format for a media type; JSON by default.
    ///
    /// # Errors
    /// 415 for an unsupported media type.
    pub fn of(media_type: &str) -> Result<Self, ApiError> {
        match media_type {
            "" | "application/json" => Ok(Self::Json),
            "application/yaml" | "application/x-yaml" | "text/yaml" => Ok(Self::Yaml),
            other => Err(ApiError::UnsupportedMediaType {
                message: format!(
                    "the body of the request was in an unknown format ({}): use application/json or application/yaml",
                    fluvial_base::helpers::text::printable(other)
                ),
            }),
        }
    }
}

/// Parses a JSON or YAML body. With `secret`, the body may hold a Secret's values, and errors do not quote it.
///
/// # Errors
/// 400 with what is wrong, and where; 413 if aliases make the body too large.
pub fn parse(bytes: &[u8], notation: BodyFormat, secret: bool) -> Result<Value, ApiError> {
    let problem = match notation {
        BodyFormat::Json => match serde_json::from_slice(bytes) {
            Ok(value) => return Ok(value),
            Err(error) if error.to_string().starts_with("recursion limit exceeded") => {
                "nested deeper than the maximum of 127 levels".to_owned()
            }
            // Syntax errors contain positions, never values.
            Err(error) => error.to_string(),
        },
        BodyFormat::Yaml if bracket_beyond(bytes, MAX_OPEN).is_some() => {
            format!("nested deeper than {MAX_OPEN} levels, far beyond the maximum depth")
        }
        BodyFormat::Yaml => {
            // Aliases begin with `*`, and can expand a small body without bound.
            if bytes.contains(&b'*') {
                measure_yaml(bytes)?;
            }
            match serde_yaml_ng::from_slice(bytes) {
                Ok(value) => return Ok(yaml::merged(value)),
                // The parser's message may quote a Secret's value, so report only the position.
                Err(error) if secret => match error.location() {
                    Some(at) => format!("at line {} column {}", at.line(), at.column()),
                    None => "not a YAML representation of an object".to_owned(),
                },
                Err(error) if error.to_string().contains("recursion limit") => {
                    "nested deeper than the maximum of 128 levels".to_owned()
                }
                Err(error) => error.to_string(),
            }
        }
    };
    Err(ApiError::BadRequest(format!("the body could not be read: {problem}")))
}

/// Measures the memory that a YAML text would take once parsed. Like the parser, it stops at the first syntax error.
fn measure_yaml(bytes: &[u8]) -> Result<Footprint, ApiError> {
    let limit = Footprint { text: MAX_BODY, ..Footprint::UNLIMITED };
    let mut footprint = Footprint::default();
    let _ = footprint.measure(serde_yaml_ng::Deserializer::from_slice(bytes), limit);
    if footprint.exceeds(limit) {
        let message = format!("the body's aliases expand to more than {MAX_BODY} bytes, which is the limit for a body");
        return Err(ApiError::TooLargeInMemory { message });
    }
    Ok(footprint)
}

/// A decoded object and the warnings for the caller.
#[derive(Debug)]
pub struct Incoming {
    pub object: Value,
    pub warnings: Vec<String>,
}

/// Decodes a value as the kind: prunes or rejects unknown fields, treats nulls as absent, and merges a Secret's
/// `stringData` into `data`.
///
/// # Errors
/// 400 if the value is not such an object, 422 for fields that fail validation during decoding.
pub fn decode(kind: &Kind, name: &str, mut value: Value, validation: FieldValidation) -> Result<Incoming, ApiError> {
    let info = &kind.info;
    let Some(fields) = value.as_object_mut() else {
        return Err(ApiError::BadRequest(format!("the body contains no object: a {} is expected", info.kind)));
    };
    fill_type_fields(kind, fields)?;
    // `metadata` is exempt, because the hub's `managedFields` in it mirror the other fields a few levels deeper.
    if fields.iter().any(|(name, field)| name != "metadata" && depth(field) > MAX_OBJECT_DEPTH) {
        return Err(ApiError::BadRequest(format!(
            "the object is nested deeper than the maximum of {MAX_OBJECT_DEPTH} levels"
        )));
    }

    // Decode into the kind's type, which also reports the fields that it does not know.
    drop_nulls(&mut value);
    let decoded = (kind.decode)(&value).map_err(|error| refused(kind, name, error))?;
    if let Some(path) = list_for_object(&value, &decoded.object) {
        return Err(ApiError::BadRequest(format!(
            "the body cannot be handled as a {}: {path}: a list, where an object is expected",
            info.kind
        )));
    }
    let mut unknown_fields = decoded.unknown;
    // The hub adds derived fields to the objects that it returns, and a client may send them back.
    unknown_fields.retain(|path| !readiness::is_derived_field(info.kind, path));
    unknown_fields.sort_unstable();
    unknown_fields.dedup();

    // Unknown fields are an error, a warning or ignored, as the request asks.
    let warnings: Vec<String> = unknown_fields.iter().map(|path| format!("unknown field \"{path}\"")).collect();
    let mut warnings = match validation {
        FieldValidation::Strict if !warnings.is_empty() => {
            return Err(ApiError::BadRequest(format!(
                "{} in version \"{}\" cannot be handled as a {}: strict decoding error: {}",
                info.kind,
                info.version,
                info.kind,
                warnings.join(", ")
            )));
        }
        FieldValidation::Strict | FieldValidation::Ignore => Vec::new(),
        FieldValidation::Warn => warnings,
    };

    // Normalize a Secret, and warn about questionable options of sources and Storages.
    let mut object = decoded.object;
    if info.secret {
        fold_secret(name, kind, &mut object)?;
    }
    if [Dataset::INFO.kind, Storage::INFO.kind, BackupRepository::INFO.kind].contains(&info.kind) {
        warnings.extend(dialect::warnings(&object["spec"]));
        warnings.extend(fluvial_kinds::sources::source_warnings::warnings(&object["spec"]));
        warnings.extend(credentials::warnings(&object["spec"]));
    }
    Ok(Incoming { object, warnings })
}

/// Sets `apiVersion` and `kind` in the `fields` of a body. The URL already says which kind this is, so the body may
/// omit them but must not contradict it.
fn fill_type_fields(kind: &Kind, fields: &mut serde_json::Map<String, Value>) -> Result<(), ApiError> {
    let info = &kind.info;
    for (field, expected) in [("apiVersion", info.api_version()), ("kind", info.kind.to_owned())] {
        match fields.get(field) {
            None | Some(Value::Null) => {
                fields.insert(field.to_owned(), json!(expected));
            }
            Some(Value::String(given)) if given.is_empty() || *given == expected => {
                fields.insert(field.to_owned(), json!(expected));
            }
            Some(Value::String(given)) => {
                let given = fluvial_base::helpers::text::printable(given);
                return Err(ApiError::BadRequest(format!(
                    "the {field} of the object ({given}) does not match the URL's ({expected})"
                )));
            }
            Some(_) => return Err(ApiError::BadRequest(format!("{field} must be a string"))),
        }
    }
    Ok(())
}

/// Converts a decoding error into an API error: 422 for a missing field or an unknown enum value, and otherwise 400.
fn refused(kind: &Kind, name: &str, error: DecodeError) -> ApiError {
    let DecodeError::Type { path, problem } = error;
    let subject = Subject::new(&kind.info, name);
    let at = |field: &str| if path == "." { field.to_owned() } else { format!("{path}.{field}") };
    if let Some(field) = problem.strip_prefix("missing field `").and_then(|rest| rest.split('`').next()) {
        return ApiError::required(subject, &at(field), "required value");
    }
    if problem.starts_with("unknown variant") {
        return ApiError::invalid(subject, &path, problem);
    }
    // Serde's message quotes the unexpected value, which must not be shown for a Secret.
    let problem = if kind.info.secret { "the value has the wrong type" } else { problem.as_str() };
    let kind = kind.info.kind;
    ApiError::BadRequest(format!("the body cannot be handled as a {kind}: {path}: {problem}"))
}

/// Finds a place where the request (`given`) has a list but the decoded object (`read`) has an object, and returns its
/// path.
///
/// Serde accepts a list as a struct's fields in order, which no client intends. The kinds' types reject such a list
/// themselves, unless they are flattened.
fn list_for_object(given: &Value, read: &Value) -> Option<String> {
    // Build the path while the recursion returns, since usually none is needed.
    let under = |step: String, rest: String| match rest.chars().next() {
        None | Some('[') => format!("{step}{rest}"),
        Some(_) => format!("{step}.{rest}"),
    };
    match (given, read) {
        (Value::Array(_), Value::Object(_)) => Some(String::new()),
        (Value::Array(given), Value::Array(read)) => given
            .iter()
            .zip(read)
            .enumerate()
            .find_map(|(i, (given, read))| Some(under(format!("[{i}]"), list_for_object(given, read)?))),
        (Value::Object(given), Value::Object(read)) => {
            given.iter().find_map(|(key, given)| Some(under(key.clone(), list_for_object(given, read.get(key)?)?)))
        }
        _ => None,
    }
}

/// Removes null fields: in a request they mean "unset".
pub(crate) fn drop_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(drop_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(drop_nulls),
        _ => {}
    }
}

/// Checks that a Secret's `data` is base64, moves `stringData` into it, and sets the default `type`.
fn fold_secret(name: &str, kind: &Kind, object: &mut Value) -> Result<(), ApiError> {
    let Value::Object(fields) = object else { return Ok(()) };
    let string_data = fields.remove("stringData");
    let data = fields.entry("data").or_insert_with(|| json!({}));
    let Value::Object(data) = data else { return Ok(()) };
    let mut errors = FieldErrors::default();
    for (key, value) in data.iter() {
        if value.as_str().is_none_or(|text| STANDARD.decode(text.trim()).is_err()) {
            errors.push(&Path::root("data").key(key), "must be base64 text; plain text goes into stringData");
        }
    }
    if !errors.is_empty() {
        return Err(ApiError::Invalid { subject: Subject::new(&kind.info, name), errors });
    }
    if let Some(Value::Object(string_data)) = string_data {
        for (key, value) in string_data {
            data.insert(key, json!(STANDARD.encode(value.as_str().unwrap_or_default())));
        }
    }
    if data.is_empty() {
        fields.remove("data");
    }
    if fields.get("type").and_then(Value::as_str).unwrap_or_default().is_empty() {
        fields.insert("type".into(), json!("Opaque"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds;

    use super::*;

    fn kind(plural: &str) -> &'static Kind {
        kinds::KINDS.iter().find(|kind| kind.info.plural == plural).unwrap()
    }

    #[test]
    fn every_unknown_field_is_named() {
        let body =
            json!({ "spec": { "mounts": [{ "mountPoint": "file:///a", "hello": 1 }], "bogus": {} }, "other": 2 });
        let error = decode(kind("datasets"), "d", body.clone(), FieldValidation::Strict).unwrap_err();
        let text = error.to_string();
        for field in ["\"other\"", "\"spec.bogus\"", "\"spec.mounts[0].hello\""] {
            assert!(text.contains(field), "{text}");
        }
        let warned = decode(kind("datasets"), "d", body.clone(), FieldValidation::Warn).unwrap();
        assert_eq!(warned.warnings.len(), 3);
        assert_eq!(warned.object["spec"]["mounts"], json!([{ "mountPoint": "file:///a" }]));
        assert_eq!(
            decode(kind("datasets"), "d", body, FieldValidation::Ignore).unwrap().warnings,
            Vec::<String>::new()
        );
    }

    #[test]
    fn secret_string_data_is_merged_and_never_echoed() {
        let body = json!({ "stringData": { "a": "hunter2" }, "data": { "b": "aGk=" } });
        let secret = decode(kind("secrets"), "s", body, FieldValidation::Strict).unwrap().object;
        assert_eq!(secret["data"], json!({ "a": "aHVudGVyMg==", "b": "aGk=" }));
        assert!(secret.get("stringData").is_none());
        for bad in [
            json!({ "data": { "a": "hunter2!" } }),
            json!({ "data": "hunter2!" }),
            json!({ "stringData": ["hunter2!"] }),
        ] {
            let error = decode(kind("secrets"), "s", bad, FieldValidation::Strict).unwrap_err();
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }

    #[test]
    fn excessive_nesting_is_named_in_the_error() {
        for (text, notation) in [("[".repeat(100_000), BodyFormat::Json), ("[".repeat(1_000_000), BodyFormat::Yaml)] {
            let error = parse(text.as_bytes(), notation, false).unwrap_err();
            assert!(error.to_string().contains("deeper than"), "{error}");
        }
    }

    #[test]
    fn a_missing_field_is_named_with_its_path() {
        let error =
            decode(kind("storages"), "s", json!({ "spec": { "cluster": "a" } }), FieldValidation::Strict).unwrap_err();
        assert_eq!(error.code().as_u16(), 422);
        assert!(error.to_string().contains("spec.uri: required value"), "{error}");
    }
}
