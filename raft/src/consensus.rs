//! ② How nodes agree: proposals, linearizable reads, membership and the hand-over of leadership.

pub(crate) mod handover;
pub mod membership;
pub(crate) mod propose;
pub(crate) mod read;
