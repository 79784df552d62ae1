//! ④ The ways in which a session ends.

use std::time::Duration;

use crate::network::connect;
use crate::state::{identity, ledger};

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("reach hub")]
    Connect(#[source] connect::Error),
    #[error("hub session: the hub refused or is unreachable")]
    Refused(#[source] Box<tonic::Status>),
    #[error("hub session: no message from the hub for {0:?}")]
    Silent(Duration),
    #[error("hub session: the hub is not accepting messages")]
    Stuck,
    #[error("hub session: closed by the hub")]
    Closed,
    #[error("hub session: {0}")]
    Protocol(&'static str),
    #[error("find the cluster's agent: it has no listen address: run it with --listen and --advertise")]
    NoAgentAddress,
    #[error("hub session: use ledger")]
    Ledger(#[source] ledger::Error),
    #[error("replace the expired certificate")]
    Renewal(#[source] RenewalError),
}

/// How a session ended without an error.
pub(crate) enum Ended {
    /// The agent is shutting down.
    Stop,
    /// The hub asked the agent to switch hubs after this delay.
    Move(Duration),
    /// There is a new certificate to connect with.
    Renewed,
}

/// Why renewal failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RenewalError {
    #[error("renew certificate: use identity files")]
    Identity(#[source] identity::Error),
    #[error("renew certificate: the hub does not answer or refused the request")]
    Hub(#[source] Box<tonic::Status>),
    #[error("renew certificate: activate the new certificate")]
    Tls(#[source] fluvial_certs::tls::Error),
    #[error("renew certificate: the agent is shutting down")]
    Ending,
}
