//! ⑤ Finds out when no pod uses a *released* version any more, that is, one which the hub no longer needs here.
//!
//! Pods are listed only while there is such a version.

use std::collections::{BTreeSet, HashMap};

use fluvial_base::cache::ClaimedVersions;
use fluvial_base::reporting::causes::chain;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_model::protocol::desired::CacheWork;

use crate::context::{Context, SETTLING, claimed_by};
use crate::controllers::binding::dataset_of;
use crate::dataset::has_pin_option;
use crate::pods::named_claims::{self, Pods};

/// The claims that unfinished pods name, by namespace. `None` if the pods could not be listed.
#[derive(Default)]
pub(crate) struct UsedClaims(HashMap<String, Option<BTreeSet<String>>>);

impl UsedClaims {
    /// Of the `released` versions of this cache, returns those that no pod uses. If the pods cannot be listed, their
    /// claims count as used.
    pub(crate) async fn unused(
        &mut self,
        context: &Context,
        cache: &CacheWork,
        released: ClaimedVersions,
    ) -> ClaimedVersions {
        let mut unused = released;
        if unused.is_empty() {
            return unused;
        }
        let dataset = format!("{}/{}", cache.dataset.namespace, cache.dataset.name);
        for volume in context.volumes.state() {
            let Some(csi) = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref()) else { continue };
            let (shown_dataset, reference) = split_reference(dataset_of(&csi.volume_handle));
            let Some((namespace, claim)) = claimed_by(&volume) else { continue };
            if shown_dataset != dataset || !self.may_be_used(context, namespace, claim).await {
                continue;
            }
            match reference.map(str::parse::<u64>) {
                // The nodes of a restarted agent have not all said yet which versions their pods keep.
                None if has_pin_option(&volume) && context.started.elapsed() < SETTLING => {
                    unused = ClaimedVersions::default();
                }
                None => unused.current = false,
                Some(Ok(number)) => _ = unused.pinned.remove(&number),
                // This volume names a tag. Its pods have whichever version the tag meant when they started, which only
                // their nodes know, so any version may be in use.
                Some(Err(_)) => unused.pinned.clear(),
            }
        }
        unused
    }

    /// Whether an unfinished pod names the claim, or the pods cannot be listed. Each namespace is listed only once.
    async fn may_be_used(&mut self, context: &Context, namespace: &str, claim: &str) -> bool {
        if !self.0.contains_key(namespace) {
            let listing = named_claims::list(&context.client, namespace, Pods::Unfinished).await;
            let listing = listing.inspect_err(|error| tracing::warn!(namespace, "{}", chain(error)));
            self.0.insert(namespace.to_owned(), listing.ok());
        }
        self.0.get(namespace).and_then(Option::as_ref).is_none_or(|used_claims| used_claims.contains(claim))
    }
}
