//! The other sources that an agent may fall back to when a direct read fails.

use std::collections::HashMap;

use fluvial_hub_core::objects::Objects;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_model::protocol::desired::Fallback;
use fluvial_model::routing::route::Source;

use super::loans::lend;
use super::lookup::secrets;
use super::permit::Permit;

/// Prepares the other `sources` that the agent of `cluster` may try if reading from `first` fails. Adds the values of
/// their Secrets to `values`.
///
/// A fallback that cannot be prepared is left out rather than failing the read, which may never need it.
pub async fn fallbacks(
    objects: &Objects,
    permit: &Permit,
    first: &Source,
    sources: &[Source],
    cluster: &Cluster,
    values: &mut HashMap<String, String>,
) -> Vec<Fallback> {
    let mut prepared_fallbacks = Vec::new();
    for fallback in fluvial_model::routing::fallbacks::choose(first, sources, cluster) {
        // Restrict the endpoints to the namespace's grants, allow the agent's cloud identity where permitted, and look
        // up the Secrets.
        if let Ok(sources) = permit.confine(&cluster.metadata.name, &fallback.sources)
            && let Ok(sources) = lend(objects, &cluster.metadata.name, &sources).await
            && let Ok(secret_values) = secrets(objects, &sources).await
        {
            values.extend(secret_values);
            prepared_fallbacks.push(Fallback { sources, ..fallback });
        }
    }
    prepared_fallbacks
}
