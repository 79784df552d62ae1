//! ① SourceHook: a webhook that object stores call when their contents change.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cloudevent::CloudEvent;
use crate::decoding::field::{FieldErrors, Path};
use crate::kinds::parts::source::SecretKeySelector;
use crate::resource::{AGE, KindInfo, PrinterColumn, Resource, common_methods, object};

/// Minimum token length: 128 bits in hex. Callers need no certificate, so the token must not be guessable.
pub const MIN_TOKEN_BYTES: usize = 32;

object!(
    /// A webhook. A change notification applies to every dataset in the namespace that mounts the changed location;
    /// events trigger the operations that subscribe to them.
    SourceHook,
    SourceHookSpec,
    SourceHookStatus
);

/// How callers authenticate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SourceHookSpec {
    /// The key of a Secret of the same namespace that holds the bearer token, of at least [`MIN_TOKEN_BYTES`] bytes.
    pub token_secret_ref: SecretKeySelector,
}

/// The calls that the hook has received.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct SourceHookStatus {
    /// The time of the last authenticated call, to within [`STATUS_INTERVAL`].
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<crate::decoding::schema::Time>")]
    pub called_time: Option<Timestamp>,
    /// A summary of that call and the datasets that it affected.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    /// The number of events received, by type.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub events: BTreeMap<String, u64>,
    /// IDs of the most recent events, for deduplication.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub recent_events: Vec<String>,
}

/// Maximum distinct event types per hook.
const MAX_EVENT_TYPES: usize = 64;
/// The number of recent event IDs kept for deduplication.
const RECENT: usize = 500;

/// Minimum interval between status updates for calls, since stores call once per written object.
pub const STATUS_INTERVAL: SignedDuration = SignedDuration::from_secs(10);

impl SourceHook {
    /// Returns a new status that records a call at `now`. Returns `None` if the last recorded call is within
    /// `STATUS_INTERVAL`, so that the status need not be written.
    pub fn called(&self, now: Timestamp, message: &str) -> Option<SourceHookStatus> {
        let last = self.status.as_ref().and_then(|status| status.called_time);
        let due = last.is_none_or(|last| now.duration_since(last).abs() >= STATUS_INTERVAL);
        let previous = self.status.clone().unwrap_or_default();
        due.then(|| SourceHookStatus { called_time: Some(now), message: message.to_owned(), ..previous })
    }

    /// The status with these events counted, and the number of new ones; `None` if all are duplicates.
    ///
    /// # Errors
    /// If the limit on event types is exceeded.
    pub fn record_events(
        &self,
        events: &[CloudEvent],
        now: Timestamp,
    ) -> Result<Option<(SourceHookStatus, usize)>, String> {
        let mut status = self.status.clone().unwrap_or_default();
        let mut new_events = 0;
        for event in events {
            if status.recent_events.contains(&event.name) {
                continue;
            }
            if status.events.len() >= MAX_EVENT_TYPES && !status.events.contains_key(&event.kind) {
                return Err(format!("the hook already tracks {MAX_EVENT_TYPES} types of events: use another hook"));
            }
            *status.events.entry(event.kind.clone()).or_default() += 1;
            status.recent_events.push(event.name.clone());
            new_events += 1;
        }
        let excess = status.recent_events.len().saturating_sub(RECENT);
        status.recent_events.drain(..excess);
        status.called_time = Some(now);
        Ok((new_events > 0).then_some((status, new_events)))
    }
}

impl Resource for SourceHook {
    const INFO: KindInfo = KindInfo {
        kind: "SourceHook",
        plural: "sourcehooks",
        singular: "sourcehook",
        short_names: &["hook"],
        columns: &[
            PrinterColumn { name: "Secret", kind: "string", pointer: "/spec/tokenSecretRef/name", priority: 0 },
            PrinterColumn { name: "Called", kind: "date", pointer: "/status/calledTime", priority: 0 },
            AGE,
        ],
        ..KindInfo::FLUVIAL
    };

    common_methods!();

    fn validate(&self, _old: Option<&Self>, errors: &mut FieldErrors) {
        let at = Path::root("spec").key("tokenSecretRef");
        let SecretKeySelector { name, key, namespace, .. } = &self.spec.token_secret_ref;
        if name.is_empty() {
            errors.required(&at.key("name"), "the Secret that holds the bearer token");
        }
        if key.is_empty() {
            errors.required(&at.key("key"), "the key of the Secret that holds the bearer token");
        }
        if !namespace.is_empty() && *namespace != self.metadata.namespace {
            errors.invalid(&at.key("namespace"), namespace, "must be the hook's own namespace");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_are_deduplicated_and_keep_the_notification_status() {
        let event = |name: &str, kind: &str| CloudEvent { kind: kind.to_owned(), name: name.to_owned() };
        let mut hook = SourceHook::new("n", "h", SourceHookSpec::default());
        hook.status = hook.called(Timestamp::UNIX_EPOCH, "about a bucket");
        let (status, new) = hook
            .record_events(&[event("1", "built"), event("2", "built"), event("1", "built")], Timestamp::UNIX_EPOCH)
            .unwrap()
            .unwrap();
        assert_eq!((new, status.events["built"], status.message.as_str()), (2, 2, "about a bucket"));
        hook.status = Some(status);
        assert_eq!(hook.record_events(&[event("2", "built")], Timestamp::UNIX_EPOCH), Ok(None));
        let many: Vec<_> = (0..MAX_EVENT_TYPES).map(|n| event(&format!("x{n}"), &n.to_string())).collect();
        assert!(hook.record_events(&many, Timestamp::UNIX_EPOCH).is_err());
    }
}
