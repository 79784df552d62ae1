//! A real Kubernetes cluster for one test: etcd, the API server (TLS, RBAC, Node authorizer), the scheduler and the
//! controller manager, on their own machine in a test [`Network`](crate::machines::network::Network). It starts without nodes: [`Cluster::node`] adds a
//! real one that runs pods, and [`Cluster::fake_nodes`] adds simulated ones.
//!
//! Invariants: ready when `start` returns; isolated from other clusters, of which a test may have three; removed on
//! drop. It derefs to its [`Api`](crate::federation::Api): `cluster.kubectl(&["get", "nodes"])`. Services work (kube-proxy, CoreDNS), and the
//! API server can call webhooks in pods. Deliberately absent: registries; load images with [`Node::import`].

// Each Kubernetes test starts its own `Cluster`, which with one node takes ten seconds and 700 MB.

mod audit;
mod balancer;
mod certificates;
mod cluster;
mod command;
mod crowd;
mod image;
mod injector;
mod installation;
mod machine;
mod member;
mod node;
pub mod privileges;
pub mod reader;
mod site;

pub use self::cluster::Cluster;
pub use self::image::{BUSYBOX, Image};
pub use self::injector::Injector;
pub use self::installation::{IMAGE, Installation, image_of, load_fluvial};
pub use self::member::{Member, deployed};
pub use self::node::Node;
pub use self::site::Site;

/// Flags that limit the API server's in-flight requests, so that it rejects the excess with 429.
pub const SCARCE: [(&str, &str); 2] = [("max-requests-inflight", "8"), ("max-mutating-requests-inflight", "4")];
