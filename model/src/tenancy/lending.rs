//! ③④ Lends agents' cloud identities to endpoints: decides where an agent may use its own credentials for a user.
//!
//! [`lend`] is the only function that marks an endpoint as lent, and an agent uses its identity only for marked
//! endpoints ([`Endpoint::identity_refusal`]). The mark is part of the assignment, so withdrawing it creates a new
//! generation. Jobs and external engines could use the identity without a mark, so [`program_refusal`] keeps them out
//! of such clusters. The other functions only steer work to clusters where it will be allowed.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::sources::lending::asks;
use fluvial_kinds::sources::loans::{Access, Lender, Loans};
use fluvial_kinds::uri::Uri;

use crate::protocol::desired::{Endpoint, RestoreWork, Work};
use crate::protocol::preconditions::Preconditions;

/// Collects the rules that say where agents may use their own cloud identities. They come from the grants, from
/// Storages and repositories that ask for an identity, and from clusters with a local one.
pub fn loans<'a>(
    grants: impl Iterator<Item = &'a IdentityGrant>,
    storages: impl Iterator<Item = &'a Storage>,
    repositories: impl Iterator<Item = &'a BackupRepository>,
    clusters: impl Iterator<Item = &'a Cluster>,
) -> Loans {
    let storages = storages
        .map(|storage| (&storage.metadata.name, &storage.spec.uri, &storage.spec.options, &storage.spec.cluster));
    let repositories = repositories.map(|repository| {
        (&repository.metadata.name, &repository.spec.uri, &repository.spec.options, &repository.spec.cluster)
    });
    let lenders = storages.chain(repositories).filter_map(|(name, uri, options, cluster)| {
        let uri = Uri::parse(uri).ok().filter(|uri| asks(uri, options))?;
        Some(Lender { name: name.clone(), uri, cluster: cluster.clone() })
    });
    Loans {
        grants: grants
            .filter(|grant| grant.metadata.deletion_timestamp.is_none())
            .map(|grant| grant.spec.clone())
            .collect(),
        lenders: lenders.collect(),
        local: clusters
            .filter(|cluster| cluster.has_local_identity())
            .map(|cluster| cluster.metadata.name.clone())
            .collect(),
    }
}

/// Records in an endpoint whether the agent of `cluster` may write there, only read, or do neither with its cloud
/// identity. An endpoint that asks for no identity is unchanged.
pub fn lend(loans: &Loans, cluster: &str, endpoint: &mut Endpoint) {
    let is_allowed = |access: &Access| endpoint.request(*access).is_some_and(|request| loans.allow(cluster, request));
    let lent = [Access::Write, Access::Read].into_iter().find(is_allowed);
    if let Some(identity) = &mut endpoint.identity {
        identity.lent = lent;
        identity.cluster = Some(cluster.to_owned());
    }
}

/// Returns the work with each endpoint marked with what the agent of `cluster` may do there with its cloud identity.
/// The work is cloned only if an endpoint asks for an identity.
pub fn for_cluster<'a>(loans: &Loans, cluster: &str, work: &'a Work) -> Cow<'a, Work> {
    let mut work = Cow::Borrowed(work);
    if work.endpoints().chain(work.fallback_endpoints()).any(|endpoint| endpoint.identity.is_some()) {
        endpoints_mut(work.to_mut()).into_iter().for_each(|endpoint| lend(loans, cluster, endpoint));
    }
    if work.preconditions().into_iter().flat_map(Preconditions::endpoints).any(|endpoint| endpoint.identity.is_some()) {
        let nearby_places =
            preconditions_mut(work.to_mut()).into_iter().flat_map(|preconditions| &mut preconditions.nearby_places);
        nearby_places.filter_map(|nearby| nearby.endpoint.as_mut()).for_each(|endpoint| lend(loans, cluster, endpoint));
    }
    work
}

/// The preconditions of the work, if it has any.
pub(crate) fn preconditions_mut(work: &mut Work) -> Option<&mut Preconditions> {
    match work {
        Work::Migrate(w) | Work::Restore(RestoreWork { copy: w, .. }) => w.preconditions.as_deref_mut(),
        Work::Remove(w) => w.preconditions.as_deref_mut(),
        Work::Keep(w) => w.preconditions.as_deref_mut(),
        Work::Repository(w) => w.preconditions.as_deref_mut(),
        Work::Claim(w) => Some(&mut w.preconditions),
        Work::Paused(w) => preconditions_mut(&mut w.paused),
        _ => None,
    }
}

/// All endpoints of the work to which an identity may be lent, including fallbacks. Those of its preconditions are not
/// included.
pub(crate) fn endpoints_mut(work: &mut Work) -> Vec<&mut Endpoint> {
    match work {
        Work::Scan(work) => work.sources.iter_mut().collect(),
        Work::Contents(work) => work.sources.iter_mut().collect(),
        Work::Watch(work) => work.sources.iter_mut().chain(&mut work.mirrors).collect(),
        Work::Serve(work) => work.sources.iter_mut().collect(),
        Work::Cache(work) => {
            let mut endpoints: Vec<_> = work.sources.iter_mut().chain(&mut work.write_targets).collect();
            endpoints.extend(work.fallbacks.iter_mut().flat_map(|fallback| &mut fallback.sources));
            for version in &mut work.versions {
                endpoints.extend(&mut version.sources);
                endpoints.extend(version.fallbacks.iter_mut().flat_map(|fallback| &mut fallback.sources));
            }
            endpoints
        }
        Work::Mount(work) => work.sources.iter_mut().chain(&mut work.write_targets).collect(),
        Work::Migrate(work) | Work::Restore(RestoreWork { copy: work, .. }) => {
            work.sources.iter_mut().chain([&mut work.target]).collect()
        }
        Work::Backup(work) => work.sources.iter_mut().chain([&mut work.repository]).collect(),
        Work::Keep(work) => work.imports.iter_mut().chain([&mut work.area]).collect(),
        Work::Remove(work) => vec![&mut work.target],
        Work::Claim(work) => vec![&mut work.target],
        Work::Repository(work) => vec![&mut work.endpoint],
        Work::Paused(work) => endpoints_mut(&mut work.paused),
        // External programs are never lent the identity.
        Work::Engine(_) | Work::Process(_) | Work::Load(_) | Work::Leave(_) => Vec::new(),
    }
}

/// Attaches the rules for using cloud identities to a cluster's status, so that routing can take them into account.
pub fn attach(loans: &Arc<Loans>, cluster: &mut Cluster) {
    if let Some(status) = &mut cluster.status {
        status.loans = Some(loans.clone());
    }
}

/// Why the cluster's agent may not open these endpoints with its cloud identity. `None` if it may, or if no loans were
/// [`attach`]ed.
pub fn refusal_in(cluster: &Cluster, endpoints: &[Endpoint], access: Access) -> Option<String> {
    let name = &cluster.metadata.name;
    let loans = cluster.status.as_ref()?.loans.as_ref()?;
    endpoints.iter().find_map(|endpoint| {
        let refused = endpoint.request(access).filter(|request| !loans.allow(name, *request));
        endpoint.misuse().or_else(|| Some(refused?.refusal(Some(name))))
    })
}

/// Why a cluster may not run a user's job or engine for this namespace, since the program could use the agent's cloud
/// identity. `None` if it may, or if no loans were [`attach`]ed.
pub fn program_refusal(cluster: &Cluster, namespace: &str) -> Option<String> {
    cluster.status.as_ref()?.loans.as_ref()?.program_refusal(&cluster.metadata.name, namespace)
}

/// Why the agent of the named cluster may not open these endpoints with its cloud identity; see [`refusal_in`]. `None`
/// also for an unknown cluster.
pub fn refusal(
    clusters: &BTreeMap<String, Cluster>,
    cluster: &str,
    endpoints: &[Endpoint],
    access: Access,
) -> Option<String> {
    refusal_in(clusters.get(cluster)?, endpoints, access)
}

#[cfg(test)]
mod tests;
