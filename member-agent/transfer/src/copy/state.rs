//! What the stages of a pass share: its listings, its planned steps, and the rules that hold in every stage.

pub(crate) mod arrivals;
pub(crate) mod buffered;
pub(crate) mod failures;
pub(crate) mod listings;
pub(crate) mod modes;
pub(crate) mod pass;
pub(crate) mod run;
pub(crate) mod saving;
pub(crate) mod steps;
pub(crate) mod tables;
pub(crate) mod top_modes;
pub(crate) mod undoing;
pub(crate) mod verbatim;
