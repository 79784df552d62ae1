//! ③ Whether a cache pays for what it reads.

use super::routes::Route;
use crate::datasets::dataset_controller::context::{Inputs, WorkById};
use crate::protocol::desired::{Endpoint, Work};

/// Whether any leg of the route to the cache in `cluster` has a known price above zero.
pub(super) fn is_priced(inputs: &Inputs<'_>, route: &Route, cluster: &str) -> bool {
    let prices = inputs.prices();
    let charges = |endpoints: &[Endpoint], owner: &str, reader: &str| {
        endpoints.iter().any(|endpoint| prices.charges_for_reading(endpoint, owner, reader))
    };
    match &route.serving {
        Some((relay, WorkById(Work::Serve(serve)))) if route.relayed.is_some() => {
            charges(&serve.sources, relay, relay)
                || prices.charges_between(&prices.sites.of_agent(relay), &prices.sites.of_agent(cluster))
        }
        _ => route
            .source
            .as_ref()
            .is_some_and(|source| charges(&source.endpoints, source.cluster.as_deref().unwrap_or_default(), cluster)),
    }
}
