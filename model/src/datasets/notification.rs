//! ① Parses change notifications from object stores and matches them to datasets.
//!
//! Two formats are supported: the `Records` sent by S3-compatible stores (Amazon S3, MinIO, Ceph), and the equivalent
//! Amazon EventBridge event. Either may come in an Amazon SNS envelope.
//! Sources: "Event message structure" in the Amazon S3 user guide, "S3 event message
//! structure" of EventBridge, and MinIO's "bucket notifications".
//!
//! Invariant: an unparsable message is an error, never "nothing changed".
//!
//! Deliberately absent: the kind of change. Events arrive late and out of order, so a scan asks the store about their
//! keys.

use fluvial_base::helpers::text::printable;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::uri::Uri;
use serde_json::Value;
use thiserror::Error;

/// How long one request to a queue waits for a message. This is the longest wait that SQS allows.
pub const QUEUE_WAIT_SECONDS: u64 = 20;

/// An object that was created, changed or removed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangedObject {
    pub bucket: String,
    pub key: String,
}

/// Why a notification could not be parsed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum NotificationError {
    #[error("expected an S3 notification: an object with \"Records\", or with \"detail\" as sent by EventBridge")]
    Form,
    #[error("{at} must be a string")]
    Missing { at: String },
    #[error("{at} is not percent-encoded UTF-8: \"{text}\"")]
    Encoding { at: String, text: String },
}

/// Parses a notification. A store's test event yields no objects.
///
/// # Errors
/// If the message is not a valid notification.
pub fn changed_objects(message: &Value) -> Result<Vec<ChangedObject>, NotificationError> {
    if message["Type"] != "Notification" {
        return parse_event(message);
    }
    let event = text(message, "/Message", || "Message".to_owned())?;
    parse_event(&serde_json::from_str(event).map_err(|_| NotificationError::Form)?)
}

/// The URL that confirms an Amazon SNS subscription, if the message is a subscription confirmation.
pub fn subscription_url(message: &Value) -> Option<&str> {
    if message["Type"] != "SubscriptionConfirmation" {
        return None;
    }
    let url = message["SubscribeURL"].as_str()?;
    (url.starts_with("https://") && url.len() <= 2048 && url.bytes().all(|byte| byte.is_ascii_graphic())).then_some(url)
}

/// Parses an S3 or EventBridge event that has no Amazon SNS envelope around it.
fn parse_event(message: &Value) -> Result<Vec<ChangedObject>, NotificationError> {
    if let Some(records) = message.get("Records").and_then(Value::as_array) {
        let parse_record = |(index, record): (usize, &Value)| {
            let field_path = |field: &str| format!("Records[{index}].s3.{field}");
            let bucket = text(record, "/s3/bucket/name", || field_path("bucket.name"))?;
            let key = text(record, "/s3/object/key", || field_path("object.key"))?;
            // Ceph does not percent-encode keys.
            let key = if record["eventSource"] == "ceph:s3" {
                key.to_owned()
            } else {
                decoded(key, || field_path("object.key"))?
            };
            Ok(ChangedObject { bucket: bucket.to_owned(), key })
        };
        return records.iter().enumerate().map(parse_record).collect();
    }
    if message.get("detail").is_some() {
        let bucket = text(message, "/detail/bucket/name", || "detail.bucket.name".to_owned())?;
        let key = text(message, "/detail/object/key", || "detail.object.key".to_owned())?;
        return Ok(vec![ChangedObject { bucket: bucket.to_owned(), key: key.to_owned() }]);
    }
    if message.get("Event").and_then(Value::as_str) == Some("s3:TestEvent") {
        return Ok(Vec::new());
    }
    Err(NotificationError::Form)
}

/// The string at a JSON pointer. `at` returns the name of the field for the error message.
fn text<'a>(value: &'a Value, pointer: &str, at: impl Fn() -> String) -> Result<&'a str, NotificationError> {
    value.pointer(pointer).and_then(Value::as_str).ok_or_else(|| NotificationError::Missing { at: at() })
}

/// Decodes a form-encoded key from `Records`: `%41` for a byte, `+` for a space.
fn decoded(key: &str, field_path: impl Fn() -> String) -> Result<String, NotificationError> {
    let encoding_error = || NotificationError::Encoding { at: field_path(), text: printable(key) };
    let mut bytes = Vec::with_capacity(key.len());
    let mut encoded_bytes = key.bytes();
    while let Some(byte) = encoded_bytes.next() {
        bytes.push(match byte {
            b'+' => b' ',
            b'%' => {
                let mut digit = || encoded_bytes.next().and_then(|digit| char::from(digit).to_digit(16));
                let (high, low) = digit().zip(digit()).ok_or_else(encoding_error)?;
                u8::try_from(high * 16 + low).map_err(|_| encoding_error())?
            }
            other => other,
        });
    }
    String::from_utf8(bytes).map_err(|_| encoding_error())
}

/// The paths that the changed objects have in the dataset.
///
/// Objects are matched by bucket name alone, because notifications omit the endpoint. A bucket of the same name in
/// another store therefore causes a needless scan.
pub fn changed_paths(dataset: &Dataset, changed: &[ChangedObject]) -> Vec<String> {
    let mut paths = Vec::new();
    for mount in dataset.sources().iter() {
        paths.extend(Uri::parse(&mount.mount_point).iter().flat_map(|uri| paths_in(uri, mount.tree_path(), changed)));
    }
    paths
}

/// The paths in the dataset of those changed objects that lie in one S3 source. The source appears at `mount_path` in
/// the dataset.
pub fn paths_in(source: &Uri, mount_path: &str, changed_objects: &[ChangedObject]) -> Vec<String> {
    let prefix = source.path().trim_matches('/');
    let dataset_path = |ChangedObject { key, .. }: &ChangedObject| {
        let rest = key.strip_prefix(prefix)?;
        let path_in_source = if prefix.is_empty() || rest.is_empty() { rest } else { rest.strip_prefix('/')? };
        Some(if mount_path.is_empty() { path_in_source.to_owned() } else { format!("{mount_path}/{path_in_source}") })
    };
    changed_objects
        .iter()
        .filter(|change| source.scheme() == "s3" && change.bucket == source.authority())
        .filter_map(dataset_path)
        .collect()
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::kinds::data::dataset::DatasetSpec;
    use fluvial_kinds::kinds::parts::source::Mount;
    use serde_json::json;

    use super::*;

    fn record(bucket: &str, key: &str) -> Value {
        json!({ "eventName": "ObjectCreated:Put", "s3": { "bucket": { "name": bucket }, "object": { "key": key } } })
    }

    fn object(bucket: &str, key: &str) -> ChangedObject {
        ChangedObject { bucket: bucket.into(), key: key.into() }
    }

    #[test]
    fn sns_envelopes_are_opened_and_ceph_keys_are_not_decoded() {
        let event = json!({ "Records": [record("b", "a+b")] }).to_string();
        assert_eq!(changed_objects(&json!({ "Type": "Notification", "Message": event })), Ok(vec![object("b", "a b")]));
        let mut ceph = record("b", "c++/100%");
        ceph["eventSource"] = json!("ceph:s3");
        assert_eq!(changed_objects(&json!({ "Records": [ceph] })), Ok(vec![object("b", "c++/100%")]));
    }

    #[test]
    fn records_of_s3_are_read_and_their_keys_decoded() {
        let message = json!({ "EventName": "s3:ObjectCreated:Put", "Key": "b/x", "Records": [
            record("b", "a+b%2Fc/%C3%BC%25%2b"), record("c", "plain")
        ] });
        assert_eq!(changed_objects(&message), Ok(vec![object("b", "a b/c/ü%+"), object("c", "plain")]));
    }

    #[test]
    fn eventbridge_keys_are_not_decoded() {
        let detail = json!({ "bucket": { "name": "b" }, "object": { "key": "a+b%20", "size": 1 } });
        let message = json!({ "source": "aws.s3", "detail-type": "Object Created", "detail": detail });
        assert_eq!(changed_objects(&message), Ok(vec![object("b", "a+b%20")]));
    }

    #[test]
    fn s3_test_event_yields_no_objects() {
        assert_eq!(changed_objects(&json!({ "Event": "s3:TestEvent", "Bucket": "b" })), Ok(Vec::new()));
        assert_eq!(changed_objects(&json!({ "Records": [] })), Ok(Vec::new()));
    }

    #[test]
    fn malformed_notifications_are_rejected_with_the_field_path() {
        for message in [json!({}), json!([]), json!("Records"), json!({ "Records": 1 }), json!({ "Event": "other" })] {
            assert_eq!(changed_objects(&message), Err(NotificationError::Form), "{message}");
        }
        let missing = changed_objects(&json!({ "Records": [record("b", "x"), { "s3": {} }] })).unwrap_err();
        assert_eq!(missing.to_string(), "Records[1].s3.bucket.name must be a string");
        for key in ["%", "%4", "%zz", "%ff", "%+1"] {
            let error = changed_objects(&json!({ "Records": [record("b", key)] })).unwrap_err();
            assert!(error.to_string().starts_with("Records[0].s3.object.key is not percent-encoded"), "{key}: {error}");
        }
    }

    #[test]
    fn notifications_match_datasets_by_bucket_and_prefix() {
        let mount =
            |(path, uri): (&str, &str)| Mount { mount_point: uri.into(), name: path.into(), ..Mount::default() };
        let mounts =
            [("f", "file:///data"), ("o", "oss://odd/uri"), ("part", "s3://bucket/a/b"), ("all", "s3://whole")];
        let spec = DatasetSpec { mounts: mounts.map(mount).into(), ..DatasetSpec::default() };
        let dataset = Dataset::new("default", "d", spec);
        for (bucket, key, expected) in [
            ("bucket", "a/b/c", Some("part/c")),
            ("bucket", "a/b", Some("part/")),
            ("bucket", "a/bc", None),
            ("bucket", "a", None),
            ("bucket", "", None),
            ("whole", "any/thing", Some("all/any/thing")),
            ("other", "a/b/c", None),
        ] {
            let paths = changed_paths(&dataset, &[object("x", "y"), object(bucket, key)]);
            assert_eq!(paths, expected.as_slice(), "{bucket}/{key}");
        }
    }
}
