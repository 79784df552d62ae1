//! ① Pure parsing of CloudEvents 1.0 over HTTP, in binary, structured and batched mode.
//!
//! Deliberately absent: event payloads. Only the occurrence of an event matters here.

use fluvial_base::manifest::hash::BlockHash;
use serde_json::Value;
use thiserror::Error;

/// How many hex digits of a hash identify an event. This is enough to avoid collisions among a few hundred events.
const DIGEST: usize = 16;
/// Maximum length of an event's type.
const MAX_TYPE: usize = 256;

/// One event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudEvent {
    /// The event's attribute `type`.
    pub kind: String,
    /// A digest of the event's `source` and `id`.
    pub name: String,
}

/// Why a request has no event.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum EventError {
    #[error("the body is neither an event nor a list of events as JSON, and there is no header `ce-id`")]
    Form,
    #[error("the event's attribute `{attribute}` must be {expected}")]
    Attribute { attribute: &'static str, expected: &'static str },
}

/// Parses the events of a request. `header` is called with lower-case names.
///
/// # Errors
/// If the request is not a CloudEvent, or a required attribute is missing or invalid.
pub fn events(header: impl Fn(&str) -> Option<String>, body: &[u8]) -> Result<Vec<CloudEvent>, EventError> {
    // In binary mode the attributes are headers. Otherwise the body is one event or a batch.
    if header("ce-id").is_some() {
        return Ok(vec![event(|attribute| header(&format!("ce-{attribute}")))?]);
    }
    let parsed: Value = serde_json::from_slice(body).map_err(|_| EventError::Form)?;
    let one = |parsed: &Value| {
        if !parsed.is_object() {
            return Err(EventError::Form);
        }
        event(|attribute| parsed.get(attribute).and_then(Value::as_str).map(str::to_owned))
    };
    parsed.as_array().map_or_else(|| Ok(vec![one(&parsed)?]), |all| all.iter().map(one).collect())
}

/// Builds one event from its attributes, which `attribute` looks up by name.
fn event(attribute: impl Fn(&str) -> Option<String>) -> Result<CloudEvent, EventError> {
    let required = |name: &'static str| {
        let value = attribute(name).filter(|value| !value.is_empty());
        value.ok_or(EventError::Attribute { attribute: name, expected: "set" })
    };
    if required("specversion")? != "1.0" {
        return Err(EventError::Attribute { attribute: "specversion", expected: "1.0" });
    }
    let source = required("source")?;
    let id = required("id")?;
    let kind = required("type")?;
    if kind.len() > MAX_TYPE {
        return Err(EventError::Attribute { attribute: "type", expected: "no longer than 256 bytes" });
    }
    // The length of `source` comes first, so that different pairs of source and id never hash the same text.
    let digest = BlockHash::of(format!("{} {source}{id}", source.len()).as_bytes()).to_string();
    Ok(CloudEvent { kind, name: digest[..DIGEST].to_owned() })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(headers: &[(&str, &str)], body: &Value) -> Result<Vec<CloudEvent>, EventError> {
        let header =
            |name: &str| headers.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned());
        events(header, body.to_string().as_bytes())
    }

    #[test]
    fn binary_structured_and_batched_modes_give_the_same_event() {
        let headers = [("ce-specversion", "1.0"), ("ce-id", "7"), ("ce-source", "/ci"), ("ce-type", "built")];
        let own = json!({ "specversion": "1.0", "id": "7", "source": "/ci", "type": "built", "data": { "any": 1 } });
        let binary = read(&headers, &json!("whatever it carries")).unwrap();
        assert_eq!(binary[0].kind, "built");
        assert_eq!(read(&[], &own).unwrap(), binary);
        assert_eq!(read(&[], &json!([own, own])).unwrap(), [binary.clone(), binary.clone()].concat());
        // The same id of another source is another event.
        let mut other = own;
        other["source"] = json!("/c");
        other["id"] = json!("i7");
        assert_ne!(read(&[], &other).unwrap(), binary);
    }

    #[test]
    fn malformed_events_are_rejected() {
        assert_eq!(read(&[], &json!("text")), Err(EventError::Form));
        assert_eq!(read(&[], &json!([1])), Err(EventError::Form));
        let without = |attribute: &str| {
            let mut event = json!({ "specversion": "1.0", "id": "7", "source": "/ci", "type": "built" });
            event[attribute] = json!("");
            read(&[], &event).unwrap_err().to_string()
        };
        for attribute in ["specversion", "id", "source", "type"] {
            assert!(without(attribute).contains(&format!("`{attribute}`")), "{attribute}");
        }
    }
}
