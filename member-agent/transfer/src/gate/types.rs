//! The inputs of the gate: the neighbours of a place, and what is about to happen to it.

use fluvial_base::place::Place;

use crate::location::Location;

/// A place that must not be written.
#[derive(Debug, Clone)]
pub struct Neighbour {
    /// Whose it is, such as `the source of dataset sales`.
    pub owner: String,
    pub reach: Reach,
}

/// How a neighbour can be looked at.
#[derive(Debug, Clone)]
pub enum Reach {
    /// With its own keys; a folder on this machine needs none.
    Open(Location),
    /// Not at all: it is on another machine, or its keys are.
    Named(Place),
}

/// What work is about to do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// Nothing. Only what costs no request is checked.
    Nothing,
    /// Tell a user what would change. Nothing is written, not even a probe.
    Plan,
    /// Write a new copy where nothing is.
    Create,
    /// Replace or remove files of a copy.
    Change,
    /// Remove the copy.
    Remove,
}
