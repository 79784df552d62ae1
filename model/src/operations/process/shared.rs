//! ③ The rules for the datasets that a job reads from other namespaces.
//!
//! Invariants: such a dataset is mounted read-only, only while the job's creator may read it, and only in a cluster
//! that its own namespace is granted; a job that loses one fails.

use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::dataprocess::ClaimedDataset;

use super::inputs::{Inputs, runs_jobs_on_hosts};
use crate::tenancy::residency::Scope;

/// Why a job may not, or may no longer, read one of its datasets.
#[derive(Debug, Clone)]
pub(super) struct Loss {
    pub reason: Reason,
    pub message: String,
}

/// The refusal for the first dataset that the job may not read. `cluster` is empty until one has been chosen.
pub(super) fn first_loss(inputs: &Inputs<'_>, cluster: &str) -> Option<Loss> {
    inputs.operation.all_claims().iter().find_map(|claim| loss(inputs, claim, cluster))
}

/// Returns why the job may not read a dataset of another namespace: it is no longer shared, or its namespace may not
/// use `cluster`. `None` if it may, or if the dataset is in the job's namespace.
pub(super) fn loss(inputs: &Inputs<'_>, claim: &ClaimedDataset, cluster: &str) -> Option<Loss> {
    let (namespace, name) = claim.shared()?;
    if inputs.unshared.contains(&claim.dataset) {
        let creator = inputs.operation.metadata.creator().unwrap_or("USER");
        let message = format!(
            "dataset {namespace}/{name} is no longer shared with {creator}, was deleted, or was not named when the job \
             or its flow was created; an admin of its namespace can run `fluvial dataset share {name} -n {namespace} \
             --with {creator}`, and a dataset that was created again needs a new job"
        );
        return Some(Loss { reason: Reason::AccessDenied, message });
    }
    if cluster.is_empty() {
        return None;
    }
    let is_named = true;
    let message = ungranted(inputs, claim, cluster, is_named)?;
    Some(Loss { reason: Reason::NotGranted, message })
}

/// Returns a refusal if the namespace that owns a shared dataset may not use `cluster`. `is_named` says that the
/// cluster was named explicitly, rather than picked by the hub.
fn ungranted(inputs: &Inputs<'_>, claim: &ClaimedDataset, cluster: &str, is_named: bool) -> Option<String> {
    let (namespace, _) = claim.shared()?;
    let scope = Scope { namespace, ..Scope::of(inputs.grants, &inputs.operation.metadata) };
    let why = || format!("dataset {} may not go to {cluster}: {}", claim.dataset, scope.refusal(Some(cluster)));
    (!scope.may_use(cluster, is_named)).then(why)
}

/// Returns why `cluster` cannot run a job that reads datasets of other namespaces: it uses pods, or one of those
/// namespaces may not use it.
pub(super) fn refusal(inputs: &Inputs<'_>, cluster: &Cluster) -> Option<String> {
    let name = &cluster.metadata.name;
    let is_named = *name == inputs.operation.spec.cluster;
    let claims = inputs.operation.all_claims();
    pods_refusal(inputs, cluster).or_else(|| claims.iter().find_map(|claim| ungranted(inputs, claim, name, is_named)))
}

/// Returns a refusal if `cluster` runs jobs in pods and this job reads a dataset of another namespace, which only hosts
/// can mount.
pub(super) fn pods_refusal(inputs: &Inputs<'_>, cluster: &Cluster) -> Option<String> {
    inputs.operation.pods_refusal().filter(|_| !runs_jobs_on_hosts(cluster))
}
