//! ④ The ways in which a session ends.

use std::time::Duration;

use crate::{connect, identity, ledger};

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SessionError {
    #[error("reach hub")]
    Connect(#[source] connect::Error),
    #[error("hold session: the hub refuses or is gone")]
    Refused(#[source] Box<tonic::Status>),
    #[error("hold session: no message from the hub for {0:?}")]
    Silent(Duration),
    #[error("hold session: the hub takes no messages")]
    Stuck,
    #[error("hold session: closed by the hub")]
    Closed,
    #[error("hold session: {0}")]
    Protocol(&'static str),
    #[error("find the cluster's agent: it listens nowhere: run it with --listen and --advertise")]
    Homeless,
    #[error("hold session: use ledger")]
    Ledger(#[source] ledger::Error),
    #[error("replace the expired certificate")]
    Renewal(#[source] RenewalError),
}

/// How a session ended without a fault.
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
    #[error("renew certificate: the hub does not answer or refuses")]
    Hub(#[source] Box<tonic::Status>),
    #[error("renew certificate: activate the new certificate")]
    Tls(#[source] fluvial_certs::tls::Error),
    #[error("renew certificate: the agent is shutting down")]
    Ending,
}
