//! ① The steps of every join: preparing the key, and storing the identity.

use std::path::Path;

use fluvial_certs::pin::SpkiPin;
use fluvial_proto::join::JoinFailure;
use fluvial_proto::v1::JoinResponse;

use crate::network::connect;
use crate::state::identity::{self, AgentFile, DataDir};

/// Why joining failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("join: read token")]
    Token(#[source] fluvial_certs::token::Error),
    #[error("join: data directory {dir} belongs to cluster \"{cluster}\", not to \"{asked}\": use another directory")]
    OtherCluster { dir: String, cluster: String, asked: String },
    #[error("join: data directory {dir} belongs to {known}, not to {asked}: use another directory")]
    OtherNode { dir: String, known: String, asked: String },
    #[error("join: prepare identity")]
    Identity(#[source] identity::Error),
    #[error("join: prepare tls")]
    Tls(#[source] fluvial_certs::tls::Error),
    #[error("join: read the pod's join settings: {file}")]
    Given {
        file: String,
        #[source]
        source: std::io::Error,
    },
    #[error("join: reach hub")]
    Connect(#[source] connect::Error),
    #[error("join: the hub refuses: {message}")]
    Refused { message: String },
    #[error(
        "cluster \"{cluster}\" (key {key:.16}) is not approved yet: an administrator must run `fluvial cluster \
         approve {cluster}`"
    )]
    AwaitsApproval { cluster: String, key: String },
    #[error("join: the hub does not answer; the same command may be repeated with the same token")]
    NoAnswer(#[source] JoinFailure),
    #[error("join: the hub's response cannot be used: {why}")]
    Answer { why: String },
}

impl From<JoinFailure> for Error {
    fn from(failure: JoinFailure) -> Self {
        if failure.is_refusal() { Self::Refused { message: failure.to_string() } } else { Self::NoAnswer(failure) }
    }
}

/// The result of a join.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Joined {
    /// The cluster.
    pub cluster: String,
    /// The trust domain.
    pub trust_domain: String,
    /// Addresses of the hubs.
    pub hubs: Vec<String>,
}

/// An agent that is about to join, with its data directory.
pub(super) struct JoiningAgent {
    dir: DataDir,
    known: Option<AgentFile>,
    /// The expected cluster; `None` accepts any.
    pub(super) cluster: Option<String>,
    pub(super) node: Option<String>,
}

impl JoiningAgent {
    /// Opens the directory, failing if it belongs to another cluster or node.
    pub(super) fn new(data_dir: &Path, cluster: Option<String>, node: Option<String>) -> Result<Self, Error> {
        let dir = DataDir::open(data_dir).map_err(Error::Identity)?;
        let stored_agent = dir.agent().map_err(Error::Identity)?;
        let cluster = cluster.or_else(|| stored_agent.as_ref().map(|stored_agent| stored_agent.cluster.clone()));
        let newcomer = Self { dir, known: stored_agent, cluster, node };
        if let Some(requested_cluster) = &newcomer.cluster {
            newcomer.check_cluster(requested_cluster)?;
        }
        if let Some(stored_agent) = &newcomer.known
            && stored_agent.node != newcomer.node
        {
            let describe_role = |node: &Option<String>| {
                node.as_ref().map_or("the cluster's agent".to_owned(), |n| format!("node \"{n}\""))
            };
            let dir = data_dir.display().to_string();
            let requested_role = describe_role(&newcomer.node);
            return Err(Error::OtherNode { dir, known: describe_role(&stored_agent.node), asked: requested_role });
        }
        Ok(newcomer)
    }

    /// Refuses a directory that belongs to another cluster.
    fn check_cluster(&self, cluster: &str) -> Result<(), Error> {
        match &self.known {
            Some(known) if known.cluster != cluster => Err(Error::OtherCluster {
                dir: self.dir.path().display().to_string(),
                cluster: known.cluster.clone(),
                asked: cluster.to_owned(),
            }),
            _ => Ok(()),
        }
    }

    pub(super) fn csr(&self) -> Result<String, Error> {
        self.dir.key().and_then(|key| key.csr().map_err(identity::Error::Key)).map_err(Error::Identity)
    }
}

/// Validates the response to a join, and stores the new identity in the data directory.
///
/// If `pin` is given, the response's root certificates must include a CA with that key. `member` is the address of the
/// cluster's agent, if known.
pub(super) fn persist_response(
    newcomer: JoiningAgent,
    pin: Option<SpkiPin>,
    member: Option<String>,
    answer: JoinResponse,
) -> Result<Joined, Error> {
    // The response must be for the expected cluster, and from the pinned CA.
    newcomer.check_cluster(&answer.cluster)?;
    let JoiningAgent { dir, known: stored_agent, cluster, node } = newcomer;
    let unusable_answer = |why: &str| Error::Answer { why: why.to_owned() };
    if cluster.is_some_and(|requested_cluster| requested_cluster != answer.cluster) {
        return Err(unusable_answer("it is for another cluster, not the one asked for"));
    }
    let roots =
        fluvial_certs::bundle::parse_roots(&answer.ca).map_err(|_| unusable_answer("its roots cannot be read"))?;
    if pin.is_some_and(|pin| pin.find_in(&roots).is_none()) {
        return Err(unusable_answer("the pinned authority is not among its roots"));
    }

    // Build the agent's record. A repeated join keeps the instance id.
    let is_repeated_join = stored_agent.is_some();
    let member = member.or_else(|| stored_agent.as_ref().and_then(|stored_agent| stored_agent.member.clone()));
    let instance = stored_agent.map_or_else(|| uuid::Uuid::new_v4().to_string(), |stored_agent| stored_agent.instance);
    let JoinResponse { cluster, trust_domain, hubs, dataset, namespace, certificate, ca, .. } = answer;
    let readable_dataset = if dataset.is_empty() { Ok(None) } else { serde_json::from_slice(&dataset).map(Some) };
    let readable_dataset = readable_dataset.map_err(|_| unusable_answer("its dataset cannot be read"))?;
    let claims_of = Some(namespace).filter(|namespace| !namespace.is_empty());
    let agent = AgentFile { cluster, trust_domain, hubs, instance, node, member, reads: readable_dataset, claims_of };

    // Store the certificate first and the record last.
    let former_roots = dir.bundle().ok().map(|bundle| bundle.roots().to_vec());
    dir.set_certificate(&agent, &certificate, &ca).map_err(Error::Identity)?;
    // A repeated join may be to another fleet, so leave a marker that makes the agent forget its position in the hubs'
    // history. Pods join at every start, without a pin, so they leave the marker only if all CAs are new.
    let has_only_new_roots = || former_roots.is_none_or(|former| !former.iter().any(|root| roots.contains(root)));
    if is_repeated_join && (pin.is_some() || has_only_new_roots()) {
        dir.note_join().map_err(Error::Identity)?;
    }
    dir.set_agent(&agent).map_err(Error::Identity)?;
    Ok(Joined { cluster: agent.cluster, trust_domain: agent.trust_domain, hubs: agent.hubs })
}
