//! ⑤ Learns which paths of a dataset have changed: from the kernel for [`folders`], and from [`queues`] for buckets.
//!
//! An event only says where to look, so one that is late, repeated or wrong costs a listing and nothing else.

pub(crate) mod folders;
pub(crate) mod inbox;
pub(crate) mod queues;
