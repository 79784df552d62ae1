//! ⑤ Learns which paths of a dataset have changed: from the kernel for [`folders`], and from [`queues`] for buckets.
//!
//! An event only says which path to list again. So an event that is late, repeated or wrong costs a listing and does no
//! harm.

pub(crate) mod folders;
pub(crate) mod inbox;
pub(crate) mod queues;
