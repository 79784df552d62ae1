//! The errors of setting up, joining and starting a hub.

use std::path::PathBuf;

use fluvial_certs::tls;
use fluvial_proto::join::JoinFailure;
use fluvial_raft::health::Failure;
use fluvial_raft::node::OpenError;
use thiserror::Error;

use crate::blocks::BlockError;
use crate::data_dir::DataDirError;

/// Why a hub was not set up, joined or started.
#[derive(Debug, Error)]
pub enum RunError {
    #[error("using the data directory")]
    DataDirectory(#[from] DataDirError),
    #[error("listening on {address}")]
    Listen { address: String, source: std::io::Error },
    #[error("the certificates cannot be used for TLS")]
    Tls(#[source] tls::Error),
    #[error("opening the store")]
    Store(#[source] OpenError),
    #[error("the hub had to stop")]
    Stopped(#[source] Failure),
    #[error("opening the store over etcd")]
    Etcd(#[source] Box<dyn std::error::Error + Send + Sync>),
    #[error(
        "this hub uses etcd, but this build has no etcd support: rebuild with the feature \
         `etcd`"
    )]
    NoEtcd,
    #[error(
        "this hub was created with the built-in store: recreate it with `hub init --store etcd`, or omit the etcd \
         options"
    )]
    NotOfEtcd,
    #[error("etcd client certificate and key: specify both or none")]
    EtcdIdentity,
    #[error("etcd user \"{user}\": provide the password in a file or in $FLUVIAL_ETCD_PASSWORD")]
    NoEtcdPassword { user: String },
    #[error("reading the password for etcd from {path:?}")]
    EtcdPassword { path: PathBuf, source: std::io::Error },
    #[error("opening the blocks")]
    Blocks(#[source] BlockError),
    #[error("\"{address}\" is not a valid hub address: write HOST:PORT")]
    Address { address: String },
    #[error("invalid join token")]
    Token(#[source] fluvial_certs::token::Error),
    #[error("connecting to the hub")]
    Dial(#[source] crate::peers::DialError),
    #[error("the hub refused")]
    Refused(#[source] JoinFailure),
    #[error("the hub does not answer; the same command may be repeated with the same token")]
    NoAnswer(#[source] JoinFailure),
    #[error("invalid response from the hub: {0}")]
    Reply(String),
    #[error("issuing a certificate")]
    Issue(#[source] fluvial_certs::authority::Error),
    #[error("making a key")]
    Key(#[source] fluvial_certs::keys::Error),
    #[error("writing the kubeconfig")]
    Kubeconfig(#[source] serde_yaml_ng::Error),
}
