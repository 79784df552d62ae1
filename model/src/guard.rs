//! ④ What an assignment tells an agent about the places that it touches: what it must not overlap, what the hub knows of the
//! target's claim, and where a dataset's folders are.

use serde::{Deserialize, Serialize};

use crate::claim::Token;
use crate::endpoint::Endpoint;
use crate::place::{Place, SourceFolder};
use crate::uri::Uri;

/// What an agent checks just before it changes a target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Guard {
    /// The places that may be the target under another name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub neighbours: Vec<Neighbour>,
    /// What to do about an overlap.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub advice: String,
    /// For a copy: its Storage's URI, and what the hub knows of its claim there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim: Option<(Uri, Token)>,
}

impl Guard {
    /// The neighbours that the agent may open to look for a probe.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.neighbours.iter().filter_map(|neighbour| neighbour.endpoint.as_ref())
    }
}

/// A source, a repository or a copy.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Neighbour {
    /// Whose it is, in words that the target's namespace may see.
    pub owner: String,
    /// For a folder on the agent's machine, and a place that only a probe can tell from the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<Endpoint>,
    /// What it is compared as if the agent cannot open it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<Place>,
}

/// What an agent checks before it takes folders for a dataset's sources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct FolderCheck {
    /// Where they were last found.
    pub known: Vec<SourceFolder>,
    /// That was on another machine, so the agent must show that it has the same folders.
    pub is_elsewhere: bool,
    /// A user has asked for this scan, which accepts another file system if that has files.
    pub accepts_move: bool,
}

impl FolderCheck {
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Whether it may be left out of an assignment. One that is read back different would be assigned again and again.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::desired::{DatasetKey, ScanWork, Work};

    #[test]
    fn a_scan_without_known_folders_is_read_back_as_it_was_assigned() {
        for (is_elsewhere, accepts_move) in [(false, false), (false, true), (true, false)] {
            let work = Work::Scan(ScanWork {
                dataset: DatasetKey::default(),
                generation: 1,
                request: "rescan".into(),
                sources: Vec::new(),
                allow_empty: false,
                current_root: None,
                changes: None,
                leaves_objects: false,
                folders: FolderCheck { known: Vec::new(), is_elsewhere, accepts_move },
            });
            assert_eq!(serde_json::from_value::<Work>(serde_json::to_value(&work).unwrap()).unwrap(), work);
        }
    }
}
