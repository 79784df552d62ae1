//! The hub's only source of time and uids, so that tests can control the clock.

use std::sync::Arc;
use std::time::SystemTime;

use fluvial_kinds::meta::ObjectMeta;
use jiff::Timestamp;

/// A source of the current time.
pub trait Clock: Send + Sync + 'static {
    fn now(&self) -> Timestamp;

    /// The time against which ages are compared before deleting. It follows a jump of the system clock only after a
    /// delay. See [`fluvial_runtime::clock`].
    fn for_deletions(&self) -> Timestamp {
        self.now()
    }

    /// The time to store with something that will be deleted by its age.
    fn for_records(&self) -> Timestamp {
        self.now()
    }

    /// Whether the clock can be trusted: it has not jumped, it has jumped back to the expected time, or its last jump
    /// was long enough ago.
    fn is_settled(&self) -> bool {
        true
    }
}

/// The machine's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        rounded(SystemTime::now())
    }

    fn for_deletions(&self) -> Timestamp {
        rounded(fluvial_runtime::clock::for_deletions())
    }

    fn for_records(&self) -> Timestamp {
        rounded(fluvial_runtime::clock::for_records())
    }

    fn is_settled(&self) -> bool {
        fluvial_runtime::clock::is_settled()
    }
}

/// Rounds to whole microseconds, a precision that clients can parse and that sorts as text.
fn rounded(time: SystemTime) -> Timestamp {
    let time = Timestamp::try_from(time).unwrap_or_else(|_| Timestamp::now());
    Timestamp::from_microsecond(time.as_microsecond()).unwrap_or(time)
}

/// A clock whose current time is the [time for records](Clock::for_records) of another clock. Controllers use it for
/// their timestamps. Otherwise an object that is written while the system clock is set back would look old once the
/// clock is corrected.
pub struct RecordClock(pub SharedClock);

impl Clock for RecordClock {
    fn now(&self) -> Timestamp {
        self.0.for_records()
    }

    fn for_deletions(&self) -> Timestamp {
        self.0.for_deletions()
    }

    fn is_settled(&self) -> bool {
        self.0.is_settled()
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
pub fn fresh_uid() -> String {
    uuid::Uuid::new_v4().to_string()
}

/// Formats a time for object metadata, which has whole seconds.
pub fn seconds(now: Timestamp) -> String {
    Timestamp::from_second(now.as_second()).unwrap_or(now).to_string()
}
