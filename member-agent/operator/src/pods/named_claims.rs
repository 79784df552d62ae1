//! ⑤ Lists the claims that the pods of a namespace name. Pods are not watched, because a cluster may have very many.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, ListParams};

use crate::error::Error;

/// Which pods count.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Pods {
    All,
    Unfinished,
    /// Those that are neither finished nor being deleted.
    Staying,
}

/// The names of the claims that the selected pods of a namespace name in their volumes.
pub(crate) async fn list(client: &Client, namespace: &str, which: Pods) -> Result<BTreeSet<String>, Error> {
    let pods = Api::<Pod>::namespaced(client.clone(), namespace);
    let mut page_request = ListParams::default().limit(200);
    if which != Pods::All {
        page_request = page_request.fields("status.phase!=Succeeded,status.phase!=Failed");
    }
    let mut claims = BTreeSet::new();
    loop {
        let pod_page = pods.list(&page_request).await.map_err(Error::api("list the pods that may use a claim"))?;
        let selected_pods = pod_page
            .items
            .into_iter()
            .filter(|pod| which != Pods::Staying || pod.metadata.deletion_timestamp.is_none());
        let volumes = selected_pods.filter_map(|pod| pod.spec?.volumes).flatten();
        claims.extend(volumes.filter_map(|volume| volume.persistent_volume_claim).map(|claim| claim.claim_name));
        page_request.continue_token = pod_page.metadata.continue_.filter(|token| !token.is_empty());
        if page_request.continue_token.is_none() {
            return Ok(claims);
        }
    }
}
