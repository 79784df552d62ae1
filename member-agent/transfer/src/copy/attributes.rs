//! The owners and object locks that a mirror keeps on request. The plan checks them, and they are set after the proof.

pub(crate) mod groups;
pub(crate) mod locks;
pub(crate) mod owners;
