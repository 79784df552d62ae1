//! ④ What an agent must check before it uses an assignment's folders or buckets: that the target overlaps no other
//! data, that its ownership record (claim) is valid, and where the source folders are.

use fluvial_base::copies::claim::Token;
use fluvial_base::storage::place::{Place, SourceFolder};
use fluvial_kinds::uri::Uri;
use serde::{Deserialize, Serialize};

use crate::endpoint::Endpoint;

/// What an agent checks just before it changes a target.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct Preconditions {
    /// The sources, repositories and copies that may overlap the target although their addresses differ.
    #[serde(rename = "neighbours", skip_serializing_if = "Vec::is_empty")]
    pub nearby_places: Vec<NearbyPlace>,
    /// Advice that is added to the message about an overlap.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub advice: String,
    /// For a copy: the URI of its Storage, and the token with which the agent checks the claim there.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claim: Option<(Uri, Token)>,
}

impl Preconditions {
    /// The endpoints of the nearby places that the agent may open. To detect an overlap, the agent writes a test file
    /// to the target and looks for it at these endpoints.
    pub fn endpoints(&self) -> impl Iterator<Item = &Endpoint> {
        self.nearby_places.iter().filter_map(|nearby| nearby.endpoint.as_ref())
    }
}

/// A source, a repository or a copy that may overlap the target.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct NearbyPlace {
    /// A description of the place's owner, which reveals only what the target's namespace may see.
    pub owner: String,
    /// Set if the agent should open the place. That is so for a folder on the agent's machine, and when only writing a
    /// test file can show whether the place overlaps the target.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub endpoint: Option<Endpoint>,
    /// The location by which the place is compared if the agent cannot open it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub place: Option<Place>,
}

/// What an agent checks before it accepts folders as a dataset's sources.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
pub struct FolderCheck {
    /// Where the folders were last found.
    pub known: Vec<SourceFolder>,
    /// The folders were last found on another machine, so the agent must prove that it has the same folders.
    pub is_elsewhere: bool,
    /// A user has asked for this scan, so a different file system at the folder's path is accepted if it has files.
    pub accepts_move: bool,
    /// For a scan: the URIs of the dataset's copies in folders of this machine. The scan needs them because a symbolic
    /// link in a source may lead into a copy.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub copies: Vec<String>,
}

impl FolderCheck {
    /// Whether there are no known folder locations to check against.
    pub const fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Whether the check may be omitted from an assignment's JSON. Only the default may be omitted, because an
    /// assignment that reads back differently would be assigned again and again.
    pub(crate) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

#[cfg(test)]
mod tests {
    use fluvial_base::cache::DatasetKey;

    use super::*;
    use crate::protocol::desired::{ScanWork, Work};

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
                stops_after: None,
                is_first: false,
                known_digests: None,
                folders: FolderCheck { is_elsewhere, accepts_move, ..FolderCheck::default() },
            });
            assert_eq!(serde_json::from_value::<Work>(serde_json::to_value(&work).unwrap()).unwrap(), work);
        }
    }
}
