//! The hub's only source of time and uids, so that tests can control the clock.

use std::sync::Arc;

use fluvial_kinds::meta::ObjectMeta;
use jiff::Timestamp;

/// A source of the current time.
pub trait Clock: Send + Sync + 'static {
    fn now(&self) -> Timestamp;
}

/// The machine's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        // Round to whole microseconds, a precision that clients can parse and that sorts as text.
        let now = Timestamp::now();
        Timestamp::from_microsecond(now.as_microsecond()).unwrap_or(now)
    }
}

/// A shared clock.
pub type SharedClock = Arc<dyn Clock>;

/// Initializes a new object's uid, generation and creation time (whole seconds, as Kubernetes clients expect).
pub fn begin(metadata: &mut ObjectMeta, now: Timestamp) {
    metadata.uid = fresh_uid();
    metadata.generation = 1;
    metadata.creation_timestamp = Timestamp::from_second(now.as_second()).ok();
}

/// A new object's uid.
#[must_use]
pub fn fresh_uid() -> String {
    uuid::Uuid::new_v4().to_string()
}

/// Formats a time for object metadata, which has whole seconds.
pub fn seconds(now: Timestamp) -> String {
    Timestamp::from_second(now.as_second()).unwrap_or(now).to_string()
}
