//! A node's calls to the hub: discovering its cluster agent and renewing its certificate.
//!
//! A node persists the cluster agent's last address, so it can reconnect while no hub is reachable. Reader and PVC
//! exporter pods talk only to the cluster agent.

use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use fluvial_proto::clients::NodeServiceClient;
use fluvial_proto::v1;
use tonic::{Code, Response, Status};

use super::context::Uplink;
use super::outcome::SessionError;
use crate::network::connect;
use crate::network::join::join_again;

/// Timeout for each hub's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the hubs, one after another, until one answers.
async fn ask<T, F>(uplink: &Uplink, call: impl Fn(NodeServiceClient) -> F) -> Result<T, Status>
where
    F: Future<Output = Result<Response<T>, Status>>,
{
    let mut last_error = Status::unavailable("no hub is known: join again");
    for hub in &uplink.agent.hubs {
        let attempt = async {
            let channel = connect::connect(hub, uplink.credentials.client_config()).await;
            let channel = channel.map_err(|error| Status::unavailable(chain(&error)))?;
            call(NodeServiceClient::new(channel)).await
        };
        match tokio::time::timeout(RESPONSE_TIMEOUT, Box::pin(attempt)).await {
            Ok(Ok(answer)) => return Ok(answer.into_inner()),
            // Keep an earlier hub's refusal as the error: it says more than a later hub's failure.
            _ if matches!(last_error.code(), Code::Unauthenticated | Code::PermissionDenied) => {}
            Ok(Err(status)) => last_error = status,
            Err(_) => {
                last_error = Status::deadline_exceeded(format!("hub {hub} did not answer within {RESPONSE_TIMEOUT:?}"));
            }
        }
    }
    Err(last_error)
}

/// Returns the cluster agent's address. A node asks the hubs and saves their answer, and falls back to the saved
/// address. A pod always uses the saved one.
pub(super) async fn member(uplink: &mut Uplink) -> Result<String, SessionError> {
    if uplink.pod.is_some() {
        return uplink.agent.member.clone().ok_or(SessionError::NoAgentAddress);
    }
    let find = |mut hub: NodeServiceClient| async move { hub.find_member(v1::FindMemberRequest {}).await };
    let hub_answer = ask(uplink, find).await.map(|found| found.address);
    match (hub_answer, uplink.agent.member.clone()) {
        (Ok(address), saved_address) if !address.is_empty() => {
            if saved_address.as_ref() != Some(&address) {
                uplink.agent.member = Some(address.clone());
                if let Err(error) = uplink.dir.set_agent(&uplink.agent) {
                    tracing::warn!(
                        error = &error as &dyn std::error::Error,
                        "failed to record the agent's listen address"
                    );
                }
            }
            Ok(address)
        }
        (Ok(_), Some(saved_address)) => Ok(saved_address),
        (Ok(_), None) => Err(SessionError::NoAgentAddress),
        (Err(status), Some(saved_address)) => {
            tracing::debug!(why = status.message(), "no hub returned the cluster agent's address");
            Ok(saved_address)
        }
        (Err(status), None) => Err(SessionError::Refused(Box::new(status))),
    }
}

/// Requests a new certificate: from a hub for a node, or by joining again for a pod.
pub(super) async fn renew(uplink: &Uplink, csr: String) -> Result<v1::RenewResponse, Status> {
    if let Some(pod) = &uplink.pod {
        let joined = join_again(pod).await.map_err(|error| Status::unavailable(chain(&error)))?;
        return Ok(v1::RenewResponse { certificate: joined.certificate, ca: joined.ca });
    }
    let renew = |mut hub: NodeServiceClient| {
        let request = v1::RenewNodeRequest { csr: csr.clone() };
        async move { hub.renew_node(request).await }
    };
    let renewed = ask(uplink, renew).await?;
    Ok(v1::RenewResponse { certificate: renewed.certificate, ca: renewed.ca })
}
