//! Hubs under crashes, partitions and disk faults.

pub(crate) mod clocks;
pub(crate) mod damage;
pub(crate) mod disks;
pub(crate) mod etcd_store;
pub(crate) mod failover;
pub(crate) mod faults;
pub(crate) mod key_rotation;
pub(crate) mod manifests;
pub(crate) mod members;
pub(crate) mod memory;
pub(crate) mod recovery;
pub(crate) mod restore;
pub(crate) mod space;
pub(crate) mod upgrade;
