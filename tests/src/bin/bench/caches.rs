//! The benchmarks of mounts, engines and pods.

pub(crate) mod bind;
pub(crate) mod checkpoint;
pub(crate) mod cluster;
pub(crate) mod engines;
pub(crate) mod idle_fs;
pub(crate) mod model;
pub(crate) mod mount;
pub(crate) mod mounted;
pub(crate) mod neighbours;
pub(crate) mod place;
pub(crate) mod pool;
pub(crate) mod reads;
