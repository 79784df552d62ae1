//! ReadService: tells agents what the holder of an access key may read.
//!
//! While an agent gets `Unavailable`, it keeps relying on an earlier answer. A refusal must therefore never have that
//! code.

use std::collections::BTreeSet;
use std::sync::Arc;

use fluvial_base::helpers::text::printable;
use fluvial_base::reporting::reason::Reason;
use fluvial_certs::revocation::DenyList;
use fluvial_hub_core::access::{Caller, Denied, Verb, authorize};
use fluvial_hub_core::clock::SharedClock;
use fluvial_hub_core::objects::Objects;
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::access::ActionTarget;
use fluvial_kinds::decoding::names::DATA_GROUP;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::routing::reads::{self, DatasetVersion};
use fluvial_proto::v1::read_service_server::ReadService;
use fluvial_proto::v1::{ListReadableRequest, ReadGrant, ReadRequest, ReadableNames};
use fluvial_raft::store::Consistency;
use serde_json::json;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::fallbacks::fallbacks;
use super::loans::{clusters, lend, need_identity};
use super::lookup::{resolve, secrets, sources};
use super::permit::Permit;
use super::{AccessKey, KeyDatasets};
use crate::sessions::{self, SessionContext};

/// The implementation of the gRPC `ReadService`.
pub struct ReadCalls {
    objects: Objects,
    denied: Arc<DenyList>,
    clock: SharedClock,
    rights: AuthorizationCache,
}

fn unavailable(error: impl Into<ApiError>) -> Status {
    Status::unavailable(error.into().to_string())
}

/// A `NotFound` status for a version, with a machine-readable reason in its metadata.
fn no_version(reason: &'static str, message: String) -> Status {
    let mut status = Status::not_found(message);
    status.metadata_mut().insert(reads::REASON_KEY, MetadataValue::from_static(reason));
    status
}

impl ReadCalls {
    pub fn new(context: &SessionContext, rights: AuthorizationCache) -> Self {
        Self {
            objects: context.objects.clone(),
            denied: context.denied.clone(),
            clock: context.issuer.clock.clone(),
            rights,
        }
    }

    /// Decrypts an access key ID that was issued for `cluster`, and returns the key and its user. Fails if the key has
    /// expired or was revoked.
    fn authenticate(&self, id: &str, cluster: &str) -> Result<(AccessKey, Caller), Status> {
        let invalid =
            |why| Status::invalid_argument(format!("the access key {why}: get one with `fluvial dataset s3`"));
        let key =
            AccessKey::open(id, &self.objects.vault, cluster).ok_or_else(|| invalid("is not for this endpoint"))?;
        if !self.rights.are_known() {
            return Err(Status::unavailable("this hub is starting: try again"));
        }
        let caller = key.caller(&self.rights, &self.denied.current(), self.clock.now());
        Ok((key, caller.ok_or_else(|| invalid("has expired or was revoked"))?))
    }

    /// Checks that `caller` may `get` a subresource of the dataset: `file` to read files, or `tree` to list them.
    fn may_get(&self, caller: &Caller, subresource: &str, namespace: &str, name: &str) -> Result<(), Denied> {
        let on = ActionTarget::Resource { group: DATA_GROUP, resource: "datasets", subresource, namespace, name };
        authorize(&self.rights, caller, Verb::Get, on)
    }

    /// Checks that `key` was issued for the dataset, and that its user may read the dataset's files.
    fn may_read(&self, key: &AccessKey, caller: &Caller, namespace: &str, name: &str) -> Result<(), Status> {
        let datasets = key.datasets();
        if datasets.namespace != namespace || !datasets.names.contains(name) {
            return Err(Status::permission_denied(format!(
                "the access key is not for dataset \"{}/{}\": name each dataset that you read in `fluvial dataset s3`",
                printable(namespace),
                printable(name)
            )));
        }
        self.may_get(caller, "file", namespace, name).map_err(|denied| Status::permission_denied(denied.to_string()))
    }
}

#[tonic::async_trait]
impl ReadService for ReadCalls {
    /// Answers an agent that asks whether an access key may read a dataset, and from where.
    async fn authorize(&self, request: Request<ReadRequest>) -> Result<Response<ReadGrant>, Status> {
        let cluster = sessions::caller(&request)?;
        let ReadRequest { access_key, namespace, dataset: name, root } = request.into_inner();
        let (key, caller) = self.authenticate(&access_key, &cluster)?;
        let valid_ms = u64::try_from(key.expires.duration_since(self.clock.now()).as_millis()).unwrap_or_default();
        let grant = ReadGrant { secret_key: key.secret.clone(), valid_ms, ..ReadGrant::default() };
        // Without a dataset, the agent asks only for the key's secret.
        if name.is_empty() {
            return Ok(Response::new(grant));
        }

        // Check the right to read files, and find the dataset and the requested version.
        let (name, reference) = split_reference(&name);
        self.may_read(&key, &caller, &namespace, name)?;
        let about_dataset = |what: &str| format!("dataset \"{}/{}\" {what}", printable(&namespace), printable(name));
        let lookup = self.objects.get::<Dataset>(&namespace, name, Consistency::Linearizable).await;
        let dataset =
            lookup.map_err(unavailable)?.ok_or_else(|| Status::not_found(about_dataset("does not exist")))?.object;
        if reference == Some("") {
            return Err(no_version(Reason::NoSuchVersion.as_str(), about_dataset("needs a version after the @")));
        }
        // A root in the request takes precedence over a version after the `@` in the name.
        let reference = Some(root.as_str()).filter(|root| !root.is_empty()).or(reference);
        let root = resolve(&self.objects, &dataset, reference).await.map_err(|error| match error {
            ApiError::NoSuchVersion { .. } => no_version(Reason::NoSuchVersion.as_str(), error.to_string()),
            ApiError::VersionGone { message } => no_version(Reason::VersionGone.as_str(), message),
            _ if reference.is_none() => Status::failed_precondition(about_dataset("has not been scanned yet")),
            _ => unavailable(error),
        })?;

        // Choose the nearest source of that version for the agent's cluster.
        let sources = sources(&self.objects, &dataset, root).await.map_err(unavailable)?;
        if sources.is_empty() {
            return Err(no_version(Reason::VersionGone.as_str(), reads::no_copy_left(&dataset, &root.to_string())));
        }
        // Read the agent's Cluster only if it is needed: to learn where its cloud identity may be used, or to choose
        // fallbacks among several sources.
        let needs_identity = sources.iter().any(|source| need_identity(&source.endpoints));
        let agent_cluster = if needs_identity {
            let all_clusters = clusters(&self.objects, needs_identity).await.map_err(unavailable)?;
            all_clusters.into_iter().find(|candidate| candidate.metadata.name == cluster)
        } else if sources.len() > 1 {
            let stored = self.objects.get::<Cluster>("", &cluster, Consistency::Stale).await.map_err(unavailable)?;
            stored.map(|stored| stored.object)
        } else {
            None
        };
        let sources = fluvial_model::routing::route::lent_to(&sources, agent_cluster.as_ref());
        let source = fluvial_model::routing::route::nearest(&sources, &cluster).ok_or_else(|| {
            let advice = "`fluvial dataset s3` finds an endpoint that can read it";
            Status::failed_precondition(about_dataset(&format!("cannot be read by cluster \"{cluster}\": {advice}")))
        })?;

        // Restrict the source to what the namespace and the agent are granted, and add its Secrets and fallbacks.
        let refusal_status = |error| match error {
            ApiError::Forbidden { message, .. } => Status::permission_denied(message),
            other => unavailable(other),
        };
        let permit = Permit::of(&self.objects, &dataset).await.map_err(unavailable)?;
        let endpoints = permit.confine(&cluster, &source.endpoints).map_err(refusal_status)?;
        let endpoints = lend(&self.objects, &cluster, &endpoints).await.map_err(refusal_status)?;
        let mut secrets = secrets(&self.objects, &source.endpoints).await.map_err(unavailable)?;
        let fallbacks = match &agent_cluster {
            Some(agent_cluster) => {
                fallbacks(&self.objects, &permit, source, &sources, agent_cluster, &mut secrets).await
            }
            None => Vec::new(),
        };
        Ok(Response::new(ReadGrant {
            secrets,
            fallbacks: json!(fallbacks).to_string().into(),
            version: json!(DatasetVersion::new(&dataset, root, source).read_by(&dataset, caller.user_info()))
                .to_string()
                .into(),
            sources: json!(endpoints).to_string().into(),
            may_list: self.may_get(&caller, "tree", &namespace, name).is_ok(),
            ..grant
        }))
    }

    /// Lists the datasets of a namespace whose files an access key may read. Without a namespace, lists the namespaces
    /// that have such a dataset.
    async fn list_readable(&self, request: Request<ListReadableRequest>) -> Result<Response<ReadableNames>, Status> {
        let cluster = sessions::caller(&request)?;
        let ListReadableRequest { access_key, namespace, prefix } = request.into_inner();
        let (key, caller) = self.authenticate(&access_key, &cluster)?;
        let KeyDatasets { namespace: key_namespace, names: key_names } = key.datasets();
        let mut names = BTreeSet::new();
        for name in key_names.iter().filter(|name| self.may_get(&caller, "file", key_namespace, name).is_ok()) {
            let listed = if namespace.is_empty() { key_namespace } else { name };
            if (namespace.is_empty() || namespace == *key_namespace) && listed.starts_with(&prefix) {
                let store_key = Dataset::INFO.key(key_namespace, name);
                let stored =
                    self.objects.store.get(&store_key, Consistency::Linearizable).await.map_err(unavailable)?;
                names.extend(stored.map(|_| listed.clone()));
            }
        }
        Ok(Response::new(ReadableNames { names: names.into_iter().collect() }))
    }
}
