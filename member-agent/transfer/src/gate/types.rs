//! The inputs of the gate: the places near a target, and what the work is about to do to the target.

use fluvial_base::place::Place;

use crate::access::location::Location;

/// A place that must not be written.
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

/// What work is about to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// Change nothing. The gate makes only the checks that need no request.
    Nothing,
    /// Show a user what would change. Nothing is written, not even a probe.
    Plan,
    /// Write a new copy to an empty place.
    Create,
    /// Replace or remove files of a copy.
    Change,
    /// Remove the copy.
    Remove,
}
