//! Gets the hashes with which an agent checks a range of a file from the agent that wrote the file's copy. The hub
//! stores none.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_proto::v1;
use fluvial_raft::store::Consistency;
use futures::stream::{FuturesUnordered, StreamExt as _};
use tonic::Status;

use super::context::SessionContext;
use crate::session_registry::AskError;

/// How long an agent may take to answer. It is less than a reader waits before it tries another copy.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Asks the clusters of a dataset's copies and sources, except `caller`. Returns the first answer that has hashes, or
/// no bytes.
pub(super) async fn find(
    context: &SessionContext,
    caller: &str,
    request: v1::RangeHashesRequest,
) -> Result<Bytes, Status> {
    if request.digest.len() != 32 {
        return Err(Status::invalid_argument(format!("a digest must be 32 bytes, not {}", request.digest.len())));
    }
    let dataset = context.objects.get::<Dataset>(&request.namespace, &request.dataset, Consistency::Stale).await;
    let Some(status) = dataset.ok().flatten().and_then(|dataset| dataset.object.status) else {
        return Ok(Bytes::new());
    };
    let mut clusters: BTreeSet<String> = status.homes.into_iter().map(|copy| copy.cluster).collect();
    clusters.extend(status.source_cluster);
    clusters.extend(status.cutover.and_then(|cutover| cutover.previous_cluster));
    clusters.retain(|cluster| !cluster.is_empty() && cluster != caller);

    let ask = &v1::Ask { id: 0, question: Some(v1::ask::Question::RangeHashes(request)) };
    let ask_cluster = |cluster: String| async move {
        match context.registry.ask(&cluster, ask.clone()).await {
            Err(AskError::NotHere { .. }) => context.peers.ask_agent(&cluster, ask, TIMEOUT).await.ok().flatten(),
            reply => reply.ok(),
        }
    };
    let mut replies: FuturesUnordered<_> = clusters.into_iter().map(ask_cluster).collect();
    let first_with_hashes = async {
        while let Some(reply) = replies.next().await {
            if let Some(reply) = reply.filter(|reply| !reply.data.is_empty()) {
                return reply.data;
            }
        }
        Bytes::new()
    };
    Ok(tokio::time::timeout(TIMEOUT, first_with_hashes).await.unwrap_or_default())
}
