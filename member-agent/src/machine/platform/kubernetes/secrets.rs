//! Reads the cluster's Secrets for work, after checking that an object of the cluster uses them for that endpoint.

use std::collections::BTreeMap;
use std::time::Duration;

use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::kinds::parts::source::SecretKeySelector;
use fluvial_kinds::registration::DatasetRegistration;
use fluvial_kinds::registration::operation::HubOperation as _;
use fluvial_kinds::resource::Resource;
use fluvial_model::operations::migration::external;
use fluvial_model::protocol::desired::{Endpoint, MigrateWork, Work};
use fluvial_model::routing::route::mount_endpoints;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use tokio::time::Instant;

use super::secret_cache::{ALLOWED, User};
use super::{Kubernetes, problem};
use crate::state::ledger::Secrets;

/// TTL of cached Secret values, which every node of the cluster needs.
const SECRET_TTL: Duration = Duration::from_secs(10);
/// How long an authorization waits for a concurrent one to list the namespace's Datasets, before it lists them itself.
const SHARED_LIST_WAIT: Duration = Duration::from_secs(10);

impl Kubernetes {
    /// Adds to `secrets` the values of this cluster's Secrets that the work's endpoints refer to.
    ///
    /// # Errors
    /// If a secret is missing, or no object in the cluster uses it for that endpoint. For a fallback, such a secret is
    /// left out instead.
    pub async fn complete(&self, work: &Work, secrets: &mut Secrets) -> Result<(), Problem> {
        let target = match work.underlying() {
            Work::Migrate(migrate) => Some(&migrate.target),
            _ => None,
        };
        for endpoint in work.endpoints() {
            let user = if target == Some(endpoint) { User::Writer } else { User::Reader };
            let local_secrets = endpoint.secrets.values().filter(|reference| reference.cluster == self.cluster);
            for reference in local_secrets {
                let namespace = &work.dataset().namespace;
                match work {
                    Work::Engine(work) if endpoint.uri.is_engine() => self.authorize_engine(work).await?,
                    _ => self.authorize(namespace, user, endpoint, &reference.name).await?,
                }
                let value = self.secret(namespace, reference).await?;
                secrets.0.insert(Endpoint::secret_id(reference), value);
            }
        }
        for endpoint in work.fallback_endpoints() {
            let namespace = &work.dataset().namespace;
            for reference in endpoint.secrets.values() {
                if reference.cluster == self.cluster
                    && Box::pin(self.authorize(namespace, User::Reader, endpoint, &reference.name)).await.is_ok()
                    && let Ok(value) = Box::pin(self.secret(namespace, reference)).await
                {
                    secrets.0.entry(Endpoint::secret_id(reference)).or_insert(value);
                }
            }
        }
        // Remember that the migration may write its target, so that it may also discard its output later.
        if let Some((operation, target)) = work.operation().zip(target) {
            self.remembered().targets.insert(operation.to_owned(), target.clone());
        }
        Ok(())
    }

    /// Like [`Self::complete`], for removing a migration's output. A migration that was allowed to write the output may
    /// remove it, even after its DataMigrate was deleted.
    pub async fn complete_for_discard(&self, work: &MigrateWork, secrets: &mut Secrets) -> Result<(), Problem> {
        let was_allowed = self.remembered().targets.get(&work.operation) == Some(&work.target);
        let namespace = &work.dataset.namespace;
        for reference in work.target.secrets.values().filter(|reference| reference.cluster == self.cluster) {
            if !was_allowed {
                self.authorize(namespace, User::Writer, &work.target, &reference.name).await?;
            }
            secrets.0.insert(Endpoint::secret_id(reference), self.secret(namespace, reference).await?);
        }
        Ok(())
    }

    /// Forgets that a migration was allowed to write its target, which [`Self::complete_for_discard`] relies on.
    pub fn forget_migration(&self, operation: &str) {
        self.remembered().targets.remove(operation);
    }

    /// Reads one value of a Secret of this cluster, from a short-lived cache or from the API server. The caller must
    /// have authorized its use.
    async fn secret(&self, namespace: &str, reference: &SecretKeySelector) -> Result<String, Problem> {
        let SecretKeySelector { name, key, .. } = reference;
        let cache_key = (namespace.to_owned(), name.clone());
        let text_value = |data: &BTreeMap<String, ByteString>| String::from_utf8(data.get(key)?.0.clone()).ok();
        let cached_value = self
            .remembered()
            .secrets
            .get(&cache_key)
            .filter(|(read_at, _)| read_at.elapsed() < SECRET_TTL)
            .and_then(|(_, data)| text_value(data));
        if let Some(value) = cached_value {
            return Ok(value);
        }
        let secret_object = Api::<Secret>::namespaced(self.client.clone(), namespace).get_opt(name).await;
        let secret_object = secret_object.map_err(|error| self.secret_problem(&error, namespace, name))?;
        let data = secret_object.and_then(|secret| secret.data).unwrap_or_default();
        let value = text_value(&data);
        let mut remembered = self.remembered();
        remembered.secrets.retain(|_, (read_at, _)| read_at.elapsed() < SECRET_TTL);
        remembered.secrets.insert(cache_key, (Instant::now(), data));
        value.ok_or_else(|| {
            let message = format!("Secret {namespace}/{name} of this cluster has no text value for key \"{key}\"");
            problem(Reason::NotFound, message, true)
        })
    }

    /// Checks that a Dataset or DataMigrate of the namespace uses this endpoint with the Secret `name`, for reading or
    /// writing as `user` says. A success is cached briefly.
    async fn authorize(&self, namespace: &str, user: User, endpoint: &Endpoint, name: &str) -> Result<(), Problem> {
        let request_key = (namespace.to_owned(), user, endpoint.clone());
        let is_allowed = || self.remembered().allowed.get(&request_key).is_some_and(|at| at.elapsed() < ALLOWED);
        if is_allowed() {
            return Ok(());
        }
        // Wait for a concurrent check, whose result may answer this one too.
        let _guard = tokio::time::timeout(SHARED_LIST_WAIT, self.authorizing.lock()).await;
        if is_allowed() {
            return Ok(());
        }
        let mut datasets: Vec<Dataset> = self.all(namespace).await?;
        for dataset in &mut datasets {
            dataset.spec = DatasetRegistration { spec: dataset.spec.clone(), ..DatasetRegistration::default() }
                .spec(&self.cluster);
        }
        // Ignore the source's path in the dataset when comparing, because it does not affect where the secrets are
        // sent.
        let is_same = |source: Endpoint| Endpoint { path: endpoint.path.clone(), ..source }.is_same(endpoint);
        let is_source = datasets.iter().flat_map(mount_endpoints).any(is_same);
        let (kind, is_used) = match user {
            User::Reader => (Dataset::INFO.kind, is_source || self.is_moved(namespace, endpoint, &[]).await?),
            User::Writer => (DataMigrate::INFO.kind, self.is_moved(namespace, endpoint, &datasets).await?),
        };
        if !is_used {
            let uri = &endpoint.uri;
            let message = format!("no {kind} in namespace {namespace} of this cluster uses Secret {name} for {uri}");
            return Err(problem(Reason::AccessDenied, message, true));
        }
        // The list had every Dataset of the namespace, so remember the authorizations for all their sources.
        let keys = datasets.iter().flat_map(mount_endpoints).map(|place| (namespace.to_owned(), User::Reader, place));
        let mut remembered = self.remembered();
        remembered.allowed.retain(|_, at| at.elapsed() < ALLOWED);
        remembered.allowed.extend(keys.chain([request_key]).map(|key| (key, Instant::now())));
        Ok(())
    }

    /// Whether a DataMigrate of this cluster uses the endpoint `place`. It does if it names the endpoint, or if it
    /// copies into one of the datasets in `filled` and a source of that dataset contains it.
    async fn is_moved(&self, namespace: &str, place: &Endpoint, filled: &[Dataset]) -> Result<bool, Problem> {
        let contains_place = |mount: &Endpoint| {
            mount.uri.contains(&place.uri) && (&mount.options, &mount.secrets) == (&place.options, &place.secrets)
        };
        let uses_place = |mut migrate: DataMigrate| {
            migrate.restrict_to(&self.cluster);
            let target = migrate.spec.to.dataset.as_ref();
            let mut targets = filled.iter().filter(|dataset| target.is_some_and(|to| to.name == dataset.metadata.name));
            external::ends(&migrate).any(|end| end.is_same(place))
                || targets.any(|dataset| mount_endpoints(dataset).iter().any(contains_place))
        };
        Ok(self.all(namespace).await?.into_iter().any(uses_place))
    }
}
