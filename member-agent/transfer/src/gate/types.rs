//! The inputs of the gate: the places near a target, and what the work is about to do to the target.

use fluvial_base::storage::place::Place;
use fluvial_stores::access::location::Location;

/// Another source, repository or copy that a target might overlap, and that must not be written.
#[derive(Debug, Clone)]
pub struct NearbyPlace {
    /// Describes the place's owner for error messages, such as `the source of dataset sales`.
    pub owner: String,
    pub reach: Reach,
}

/// How the agent can examine a nearby place.
#[derive(Debug, Clone)]
pub enum Reach {
    /// The agent can open the place with the place's own credentials. A folder on this machine needs none.
    Open(Location),
    /// The agent knows only the place's name, because the place or its credentials are on another machine.
    Named(Place),
}

/// What a job is about to do to its target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// Change nothing. The gate makes only the checks that need no request.
    Nothing,
    /// Show a user what would change. Nothing is written, not even a probe.
    Plan,
    /// Write a new copy where nothing exists yet.
    Create,
    /// Replace or remove files of a copy.
    Change,
    /// Remove the copy.
    Remove,
}
