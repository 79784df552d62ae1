//! What the agent runs on: a bare machine, and, if the cluster is Kubernetes, its API server.

pub mod host;
pub mod kubernetes;
