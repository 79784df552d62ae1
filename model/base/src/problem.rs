//! ⑦ A failure that an agent reports and an operation shows in its status.

use serde::{Deserialize, Serialize, Serializer};

/// A message may quote a user's input of any length, but a report must fit into one message to the hub.
const MAX_MESSAGE_BYTES: usize = 16 * 1024;

/// The message for [`Problem::SOURCE_EMPTY`].
pub const UNEXPECTEDLY_EMPTY: &str = "the sources had files and are now empty: if they are on a volume, mount it; if \
                                      they were emptied on purpose, run `fluvial dataset rescan`";

/// Why a piece of work cannot be done, as far as the agent can tell.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// One word that programs can branch on: `NotFound`, `AccessDenied`, `ReadOnly`, `NoSpace`, `Unreachable`,
    /// `SourceChanged`, `Corrupt`, `Unsupported`, `Invalid`, `Internal`, `WrongPassword`, `Locked`.
    pub reason: String,
    #[serde(serialize_with = "truncated")]
    pub message: String,
    /// Whether the agent retries automatically.
    pub retrying: bool,
}

impl Problem {
    /// The reason when a source no longer has the version that was asked for.
    pub const SOURCE_CHANGED: &str = "SourceChanged";
    /// The reason when an agent has given up removing the output of a cancelled copy, or of a check.
    pub const NOT_CLEANED_UP: &str = "NotCleanedUp";
    /// The reason when some files could not be copied.
    pub const INCOMPLETE: &str = "Incomplete";
    /// The reason when the source of a mirror cannot be listed.
    pub const SOURCE_UNREADABLE: &str = "SourceUnreadable";
    /// The reason when a pass gives up the copy that it reads, because there is another.
    pub const COPY_UNREADABLE: &str = "CopyUnreadable";
    /// The reason when a pass would replace or remove more files than `maxReplace` allows.
    pub const TOO_MANY_REPLACEMENTS: &str = "TooManyReplacements";
    /// The reason when a server does not answer.
    pub const UNREACHABLE: &str = "Unreachable";
    /// The reason when a target has files in common with a source, a repository or another copy.
    pub const OVERLAP: &str = "Overlap";
    /// The reason when the claim of a copy is somebody else's, or ahead of the hub.
    pub const NOT_OWNER: &str = "NotOwner";
    /// The reason when sources that had files have none.
    pub const SOURCE_EMPTY: &str = "SourceEmpty";
    /// The reason when a running copy has left files out. It goes on, so this is no fault.
    pub const SKIPPING: &str = "Skipping";
    /// The reason while a copy waits for archived objects that it has asked for. That is no fault either.
    pub const RESTORING: &str = "Restoring";

    /// Whether anything has gone wrong.
    #[must_use]
    pub fn is_fault(&self) -> bool {
        ![Self::SKIPPING, Self::RESTORING].contains(&self.reason.as_str())
    }

    /// Whether the gate has refused the work, which has changed nothing.
    #[must_use]
    pub fn is_refusal(&self) -> bool {
        [Self::OVERLAP, Self::NOT_OWNER].contains(&self.reason.as_str())
    }
}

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
