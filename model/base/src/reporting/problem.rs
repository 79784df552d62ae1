//! ⑦ A failure that an agent reports and an operation shows in its status.

use serde::{Deserialize, Serialize, Serializer};

use crate::reporting::reason::Reason;

/// Messages are truncated to this size. They may quote user input of any length, but a report must fit into one message
/// to the hub.
const MAX_MESSAGE_BYTES: usize = 16 * 1024;

/// The message for [`Reason::SourceEmpty`].
pub const UNEXPECTEDLY_EMPTY: &str = "the sources had files and are now empty: if they are on a volume, mount it; if \
                                      they were emptied on purpose, run `fluvial dataset rescan`";

/// The advice that is added when a listing fails at an entry that a dataset cannot hold, such as a socket.
pub const SKIPPING_ADVICE: &str = "the option skip_unsupported=true leaves such entries out";

/// An agent's report of why a piece of work cannot be done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub reason: Reason,
    #[serde(serialize_with = "truncated")]
    pub message: String,
    /// Whether the agent retries automatically.
    pub retrying: bool,
}

impl Problem {
    /// Whether the problem is a real fault. Skipped files and waiting for archived objects are reported only for
    /// information.
    pub fn is_fault(&self) -> bool {
        !matches!(self.reason, Reason::Skipping | Reason::Restoring)
    }

    /// Whether the agent has refused to write to the target, and so has changed nothing.
    pub fn is_refusal(&self) -> bool {
        matches!(self.reason, Reason::Overlap | Reason::NotOwner)
    }
}

/// Serializes a message, cut to `MAX_MESSAGE_BYTES` with an ellipsis if it is longer.
fn truncated<S: Serializer>(message: &str, serializer: S) -> Result<S::Ok, S::Error> {
    if message.len() <= MAX_MESSAGE_BYTES {
        return serializer.serialize_str(message);
    }
    let end = message.floor_char_boundary(MAX_MESSAGE_BYTES - '…'.len_utf8());
    serializer.serialize_str(&format!("{}…", &message[..end]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_message_is_truncated_between_characters() {
        let sent = |message: String| {
            let problem = Problem { reason: "Invalid".into(), message, retrying: false };
            serde_json::from_value::<Problem>(serde_json::to_value(problem).unwrap()).unwrap().message
        };
        let longest = "x".repeat(MAX_MESSAGE_BYTES);
        assert_eq!(sent(longest.clone()), longest);
        assert_eq!(sent("é".repeat(1 << 20)), "é".repeat(MAX_MESSAGE_BYTES / 2 - 2) + "…");
    }
}
