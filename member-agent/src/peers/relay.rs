//! ⑤ Relays: an agent reads sources it cannot reach through another agent.
//!
//! The hub assigns the source agent to serve one migration's sources to one cluster ([`serve`]). The target agent reads
//! them as a storage backend ([`backend`]), so copy, resume and verification work as usual. If only the target agent
//! listens, the source agent dials it and serves over that connection ([`reverse`]). If neither reaches the other, a
//! hub splices their connections ([`connector`]). Reads travel in [`batches`] of compressed [`frames`], over several
//! [`connections`].
//!
//! A cache reads another cluster's sources or cache in the same way, over [`shared`] connections. Its nodes read
//! through their own cluster's agent.
//!
//! A Kubernetes cluster uses the same protocol for storage its agent cannot see ([`exported`]): PVCs through an
//! exporter pod, and host directories through a node. A sync into a PVC ([`claim_target`]) sends its [`writes`] to a
//! pod too.
//!
//! Invariants: only the assigned cluster can read, only the assigned sources, and only while the assignment lasts; data
//! exported without an assignment is served only within the cluster; a read returns exactly the file version that was
//! listed.

pub mod backend;
mod batches;
mod claim_target;
mod connections;
mod connector;
mod export_request;
pub mod exported;
mod frames;
mod line;
pub mod reverse;
pub mod serve;
pub(crate) mod shared;
mod source;
mod wire;
mod writes;

pub use claim_target::ClaimTarget;
pub use connections::Connections;
pub(crate) use frames::encoded_size;
