//! ④ Probing a location that no stored object names yet: the endpoint that an agent is given, and the agent's findings.

use std::collections::BTreeMap;

use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::parts::source::SecretKeySelector;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::sources::lending;
use fluvial_kinds::sources::loans::{Access, GrantedLocation, IdentityGrantSpec};
use fluvial_kinds::uri::Uri;
use serde::{Deserialize, Serialize};

use crate::endpoint::{Endpoint, Identity, borrower};

/// Which permissions an agent tests at a target, besides listing it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Checks {
    /// Also try a write. Folders are never written.
    pub writes: bool,
    /// Also test that the keys may delete, because the command may remove files.
    pub deletes: bool,
    /// First create the bucket, if it does not exist.
    pub creates: bool,
}

/// What an agent has found at one end of a command.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Probed {
    /// The options that the cloud's own configuration adds, such as `endpoint` and `region`.
    pub settings: BTreeMap<String, String>,
    /// Why this end cannot be used, with the store's cause.
    pub problem: Option<String>,
    /// The keys may write, but not delete.
    pub cannot_delete: bool,
    /// The target's bucket does not exist.
    pub lacks_bucket: bool,
    /// The URI names one file or object.
    pub is_file: bool,
    /// The target is not a directory, and has nothing below it.
    pub may_be_file: bool,
    /// The source has `.fluvial-versions` at its top.
    pub has_versions_directory: bool,
    /// Whether the target's parent directory can be used as the root of its Storage.
    pub may_use_parent: bool,
}

/// Builds the endpoint with which an agent tries a location on behalf of the object `asker`.
///
/// The values of the `secrets` travel with the request, so each one refers to its own key in a Secret without a name.
pub fn endpoint<'a>(
    asker: &ObjectMeta,
    uri: &Uri,
    options: &BTreeMap<String, String>,
    secrets: impl Iterator<Item = &'a String>,
) -> Endpoint {
    let references = secrets.map(|key| (key.clone(), SecretKeySelector { key: key.clone(), ..Default::default() }));
    let identity = Identity { borrower: borrower(asker, &asker.name), ..Identity::default() };
    Endpoint {
        options: fluvial_kinds::sources::dialect::options(uri.scheme(), options),
        secrets: fluvial_kinds::sources::dialect::translate(uri.scheme(), references),
        identity: lending::asks(uri, options).then(|| Box::new(identity)),
        ..Endpoint::new(uri.clone())
    }
}

/// Builds an IdentityGrant that lets `asker` use the cloud identity of `clusters` for exactly those `endpoints` that
/// ask for one.
pub fn grant(asker: &ObjectMeta, endpoints: &[Endpoint], access: Access, clusters: Vec<String>) -> IdentityGrantSpec {
    let location = |endpoint: &Endpoint| GrantedLocation {
        uri: endpoint.uri.to_string(),
        options: endpoint.options.clone(),
        write: access == Access::Write,
        dataset: asker.name.clone(),
    };
    let locations = endpoints.iter().filter(|endpoint| endpoint.identity.is_some()).map(location).collect();
    IdentityGrantSpec { clusters, namespaces: vec![asker.namespace.clone()], locations, ..IdentityGrantSpec::default() }
}

/// The IdentityGrant that the API would create along with a dataset: the clusters of `fluvial up` let it read its
/// sources with their identity. `None` unless the dataset is trusted.
pub fn automatic_grant<'a>(
    dataset: &ObjectMeta,
    sources: &[Endpoint],
    clusters: impl Iterator<Item = &'a Cluster>,
) -> Option<IdentityGrantSpec> {
    let local = clusters.filter(|cluster| cluster.has_local_identity()).map(|cluster| cluster.metadata.name.clone());
    (dataset.trusted() == Some(true)).then(|| grant(dataset, sources, Access::Read, local.collect()))
}
