//! ① for a Kubernetes pod (node agent, reader or PVC exporter). The pod joins through the cluster agent, which
//! authenticates it with the API server ([`crate::machine::platform::kubernetes::gate`]).

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use fluvial_certs::bundle;
use fluvial_certs::identity::{Identity, TrustDomain};
use fluvial_certs::tls::{ALPN_H2, newcomer_client_config};
use fluvial_proto::v1::{JoinRequest, JoinResponse};
use futures::FutureExt as _;
use futures::future::BoxFuture;

use super::exchange::{Error, Joined, JoiningAgent, persist_response};
use crate::network::connect;

/// Retry delay: the cluster agent may start later than its nodes.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Placeholder node name for pods that are not nodes. It cannot collide with a real one.
const POD: &str = "(pod)";

/// The role in which a pod joins.
#[derive(Debug, Clone)]
pub enum Joins {
    /// The agent of the named node.
    Node(String),
    /// A reader of the dataset behind this PVC in the pod's namespace.
    Reader { claim: String },
    /// A PVC exporter, which serves its PVCs to the cluster's nodes.
    Claims,
}

/// Parameters of a pod's join.
#[derive(Debug, Clone)]
pub struct PodConfig {
    /// Directory of projected files: the service account `token` and, from the cluster agent, `member` (its address),
    /// `cluster`, `trust-domain` and `ca.pem`.
    pub given: PathBuf,
    /// The data directory, empty or of the same node.
    pub data_dir: PathBuf,
    pub joins: Joins,
}

/// Joins on every pod start, to get a fresh certificate. If the cluster agent is unreachable, a pod that has joined
/// before continues with its old identity; a new pod keeps retrying.
///
/// # Errors
/// If the join is refused or cannot be attempted; see [`Error`].
pub fn join_as_pod<'a>(config: &'a PodConfig) -> BoxFuture<'a, Result<(), Error>> {
    async move {
        let mut has_warned = false;
        loop {
            let error = match join(config).await {
                Ok(_) => return Ok(()),
                Err(error @ (Error::Connect(_) | Error::NoAnswer(_))) => error,
                Err(error) => return Err(error),
            };
            let has_joined = config.data_dir.join("agent.json").exists();
            if !has_warned {
                has_warned = true;
                let error = &error as &dyn std::error::Error;
                tracing::warn!(error, has_joined, "the cluster's agent has not admitted this pod yet");
            }
            if has_joined {
                return Ok(());
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    .boxed()
}

/// Reads one of the pod's join settings from the directory `given`, without surrounding white space. It must not be
/// empty.
fn read(given: &Path, name: &str) -> Result<String, Error> {
    let file = given.join(name);
    let text = std::fs::read_to_string(&file).and_then(|text| {
        let text = text.trim();
        if text.is_empty() { Err(io::Error::other("it is empty")) } else { Ok(text.to_owned()) }
    });
    text.map_err(|source| Error::Given { file: file.display().to_string(), source })
}

async fn join(config: &PodConfig) -> Result<Joined, Error> {
    let (newcomer, member, answer) = request_join(config).await?;
    persist_response(newcomer, None, Some(member), answer)
}

/// Repeats the join with the same key, to recheck what the pod is authorized for.
pub async fn join_again(config: &PodConfig) -> Result<JoinResponse, Error> {
    let (_, _, answer) = Box::pin(request_join(config)).await?;
    Ok(answer)
}

/// Sends a pod's join request to the cluster's agent. Returns the pod's opened data directory, that agent's address,
/// and the response.
async fn request_join(
    PodConfig { given: settings_dir, data_dir, joins }: &PodConfig,
) -> Result<(JoiningAgent, String, JoinResponse), Error> {
    let (node, claim) = match joins {
        Joins::Node(name) => (name.as_str(), ""),
        Joins::Reader { claim } => (POD, claim.as_str()),
        Joins::Claims => (POD, ""),
    };
    let cluster = read(settings_dir, "cluster")?;
    let trust_domain = read(settings_dir, "trust-domain")?;
    let newcomer = JoiningAgent::new(data_dir, Some(cluster.clone()), Some(node.to_owned()))?;

    // Connect to the cluster's agent, and verify it against the CA from the join settings.
    let unusable_answer = |why: &str| Error::Answer { why: why.to_owned() };
    let roots =
        bundle::parse_roots(&read(settings_dir, "ca.pem")?).map_err(|_| unusable_answer("its roots cannot be read"))?;
    let trust_domain = TrustDomain::new(trust_domain).map_err(|_| unusable_answer("its trust domain is invalid"))?;
    let expected_identity = Identity::Cluster { name: cluster.clone() };
    let tls = newcomer_client_config(&roots, trust_domain, expected_identity, ALPN_H2).map_err(Error::Tls)?;
    let agent_address = connect::address(&read(settings_dir, "member")?).map_err(Error::Connect)?;
    let channel = connect::connect_to(connect::Destination::OwnCluster, &agent_address, tls.into())
        .await
        .map_err(Error::Connect)?;
    let request = JoinRequest {
        token: read(settings_dir, "token")?,
        csr: newcomer.csr()?,
        cluster,
        node: node.to_owned(),
        claim: claim.to_owned(),
        gives_claims: matches!(joins, Joins::Claims),
        ..JoinRequest::default()
    };
    // No retry delays are passed, because the callers decide whether to retry.
    let answer = fluvial_proto::join::request(channel, request, &[]).await?;
    Ok((newcomer, agent_address, answer))
}
