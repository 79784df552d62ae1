//! ④ The final check of grants that an assignment or a request must pass before it goes to an agent.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use fluvial_base::storage::folder_access::FolderAccess;
use fluvial_kinds::grants::{Grants, Need, option_path};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::uri::Uri;

use super::scope::Scope;
use crate::engines::tenant;
use crate::protocol::desired::{
    Endpoint, JOB_MOUNTS, JobNetwork, MigrateWork, PausedWork, ProcessWork, RestoreWork, Work,
};
use crate::tenancy::{folders, lending};

/// Enforces a namespace's grants on the work for one object.
#[derive(Debug, Clone, Copy)]
pub struct Boundary<'a> {
    pub scope: Scope<'a>,
    clusters: &'a BTreeMap<String, Cluster>,
}

impl<'a> Boundary<'a> {
    /// The boundary for the work of `object`, according to its namespace and its author.
    pub fn of(grants: &'a Grants, clusters: &'a BTreeMap<String, Cluster>, object: &'a ObjectMeta) -> Self {
        Self { scope: Scope::of(grants, object), clusters }
    }

    /// The names of `cluster` and of the other clusters on its machine in which the namespace is granted folders.
    fn on_machine_of(&self, cluster: &'a str) -> impl Iterator<Item = &'a str> + use<'a> {
        let Self { scope, clusters } = *self;
        let named =
            scope.grants.of(scope.namespace).flat_map(|(_, spec)| &spec.folders).map(|folder| folder.cluster.as_str());
        std::iter::once(cluster).chain(named.filter(move |other| folders::share_machine(cluster, other, clusters)))
    }

    /// Whether the object may name only paths in granted folders.
    pub(crate) fn is_confined(&self) -> bool {
        self.scope.trusted == Some(false) || !self.scope.is_exempt()
    }

    /// The folders in which the object may name paths on this cluster's machine.
    pub fn folder_access(&self, cluster: &str) -> FolderAccess {
        if !self.is_confined() {
            return FolderAccess::Unrestricted;
        }
        let lists = self.on_machine_of(cluster).map(|sharing| self.scope.grants.folders(self.scope.namespace, sharing));
        // A list is `None` if the grants do not limit the folders in that cluster.
        lists.collect::<Option<Vec<_>>>().map_or(FolderAccess::Open, |lists| {
            FolderAccess::Granted(BTreeSet::from_iter(lists.concat()).into_iter().collect())
        })
    }

    /// Limits the folders that an endpoint of the object may access. An administrator's endpoint inside a granted
    /// folder is limited too, because the namespace's users can put symbolic links there.
    pub fn confine(&self, cluster: &str, endpoint: &mut Endpoint) {
        let mut access = self.folder_access(cluster);
        if access.is_unrestricted() && !self.scope.grants.is_open() && endpoint.uri.is_folder() {
            let user_access = self.of_user().folder_access(cluster);
            let is_in_granted_folder = user_access
                .granted()
                .into_iter()
                .flatten()
                .any(|folder| fluvial_base::storage::place::is_within(endpoint.uri.path(), folder));
            if is_in_granted_folder {
                access = user_access;
            }
        }
        endpoint.confine(&access);
    }

    /// The boundary that would apply if an ordinary user had made the object.
    pub(crate) fn of_user(&self) -> Self {
        Self { scope: Scope { trusted: Some(false), ..self.scope }, ..*self }
    }

    /// Limits the folder access of those `endpoints` that the dataset's spec names, according to the rights of the
    /// spec's author.
    pub fn confine_sources<'e>(
        &self,
        dataset: &Dataset,
        cluster: &str,
        endpoints: impl IntoIterator<Item = &'e mut Endpoint>,
    ) {
        let author_boundary = Boundary::of(self.scope.grants, self.clusters, &dataset.metadata);
        if author_boundary.is_confined() || !self.scope.grants.is_open() {
            let spec_mounts = dataset.spec.readable_mounts();
            let is_named = |endpoint: &&mut Endpoint| {
                !endpoint.is_folder_copy && spec_mounts.iter().any(|(_, uri)| *uri == endpoint.uri)
            };
            endpoints.into_iter().filter(is_named).for_each(|endpoint| author_boundary.confine(cluster, endpoint));
        }
    }

    /// Limits the folder access of a pass's sources and target, where users have named them. An end that belongs to the
    /// dataset gets the rights of the dataset's author.
    pub fn confine_pass(
        &self,
        operation: &DataMigrate,
        dataset: Option<&Dataset>,
        cluster: &str,
        work: &mut MigrateWork,
    ) {
        let reader = work.relay.as_ref().map_or(cluster, |relay| &relay.cluster);
        if operation.spec.from.external_storage.is_some() {
            work.sources.iter_mut().for_each(|source| self.confine(reader, source));
        } else if let Some(dataset) = dataset {
            self.confine_sources(dataset, reader, &mut work.sources);
        }
        // A cancelled pass removes its output with the same rights with which it wrote the output.
        if work.cancel {
            return;
        }
        let imports_into = dataset.filter(|dataset| operation.spec.to.dataset.is_some() && dataset.cutover().is_none());
        if let Some(dataset) = imports_into {
            Boundary::of(self.scope.grants, self.clusters, &dataset.metadata).confine(cluster, &mut work.target);
        } else if operation.spec.to.external_storage.is_some() {
            self.confine(cluster, &mut work.target);
        }
    }

    /// Limits the folders and the network that a job on a host can see. `stores` has the cluster and URI of each
    /// Storage and repository.
    pub fn confine_job<'s>(
        &self,
        cluster: &str,
        stores: impl Iterator<Item = (&'s String, &'s String)>,
        work: &mut ProcessWork,
    ) {
        // A job without a mount point runs in a pod, not on the host.
        if work.directory.is_empty() {
            return;
        }
        let namespace = self.scope.namespace;
        if self.scope.grants.allows_host_network(namespace, cluster) {
            work.network = JobNetwork::Host;
        } else if self
            .clusters
            .get(cluster)
            .is_some_and(|cluster| tenant::has_open_engines_of_others(cluster, namespace))
        {
            work.network = JobNetwork::OwnWithoutEngines;
        }
        let access = self.folder_access(cluster);
        let Some(own_folders) = access.granted() else { return };
        let is_on_this_machine = |other_cluster: &str| {
            other_cluster == fluvial_kinds::sources::lending::ALL
                || folders::share_machine(cluster, other_cluster, self.clusters)
        };
        let stores = stores
            .filter(|(other_cluster, _)| is_on_this_machine(other_cluster))
            .filter_map(|(_, uri)| Uri::parse(uri).ok());
        let granted_folders = self
            .scope
            .grants
            .specs
            .values()
            .flat_map(|spec| &spec.folders)
            .filter(|folder| is_on_this_machine(&folder.cluster));
        // Hide the folders that any grant names on this machine, except those within this namespace's own folders.
        let foreign_folders =
            granted_folders.map(|folder| folder.path.trim_end_matches('/').to_owned()).filter(|path| {
                !path.is_empty()
                    && !own_folders.iter().any(|own_folder| fluvial_base::storage::place::is_within(path, own_folder))
            });
        let hidden_folders: BTreeSet<String> =
            stores.filter(Uri::is_folder).map(|uri| uri.path().to_owned()).chain(foreign_folders).collect();
        work.confined = true;
        work.hidden_folders = hidden_folders.into_iter().collect();
        work.folder_access = access;
    }

    /// The folder grants that the namespace lacks for these paths.
    fn missing_folders<'p>(&self, cluster: &str, paths: impl Iterator<Item = &'p str>) -> Vec<Need> {
        let need =
            |cluster: &str, path: &str| Need::Folder { cluster: Some(cluster.to_owned()), path: path.to_owned() };
        let allows = |need: Need| self.scope.grants.allows(self.scope.namespace, &need);
        let missing = paths.filter(|path| !self.on_machine_of(cluster).any(|sharing| allows(need(sharing, path))));
        BTreeSet::from_iter(missing).into_iter().map(|path| need(cluster, path)).collect()
    }

    /// Why the grants do not allow the cluster to do this work; `None` if they allow it. The folder access of the
    /// work's endpoints must have been limited already.
    pub fn refusal(&self, cluster: &str, work: &Work) -> Option<String> {
        let work = work.underlying();
        let mut missing_grants = Vec::new();
        if self.scope.grants.is_open() || is_maintenance(work) {
            return None;
        }
        // Collects the grants that are lacking for a cluster and for some paths in it.
        let mut check_grants = |cluster: &str, paths: Vec<&str>| {
            if !self.scope.may_use(cluster, true) {
                missing_grants.push(Need::Cluster(cluster.to_owned()));
            }
            missing_grants.extend(self.missing_folders(cluster, paths.into_iter()));
        };
        // An adopted dataset's sources are open to an administrator who needs no grant.
        let needs_grant =
            |endpoint: &&Endpoint| endpoint.folder_access != FolderAccess::Open || !self.scope.needs_no_grant(false);
        let mut paths: Vec<&str> = work.endpoints().filter(needs_grant).flat_map(confined_paths).collect();
        // A mount also needs its directory, and a relayed copy also needs the relay's cluster.
        match work {
            Work::Mount(mount)
                if !mount.folder_access.is_unrestricted()
                    && !fluvial_base::storage::place::is_within(&mount.directory, JOB_MOUNTS) =>
            {
                paths.push(&mount.directory);
            }
            Work::Migrate(MigrateWork { relay: Some(relay), sources, .. }) => {
                check_grants(&relay.cluster, sources.iter().filter(needs_grant).flat_map(confined_paths).collect());
            }
            _ => {}
        }
        check_grants(cluster, paths);
        self.scope.lacks(&missing_grants)
    }

    /// Returns the work in the form in which the cluster may receive it, or `None` if the grants forbid it.
    ///
    /// If an operation's work `is_assigned` already and loses a grant, it stays assigned, but paused and without
    /// Secrets. Unassigning it would make the agent discard its progress.
    pub fn admit<'w>(&self, cluster: &str, work: &'w Work, is_assigned: bool) -> Option<Cow<'w, Work>> {
        if self.scope.grants.is_open() {
            return Some(Cow::Borrowed(work));
        }
        let is_refused = self.refusal(cluster, work).is_some();
        let mut work = work.clone();

        if is_refused {
            if !is_assigned {
                return None;
            }
            match &mut work {
                // Cancelled work may still clean up, but without the Secrets of its sources.
                Work::Migrate(copy) | Work::Restore(RestoreWork { copy, .. }) if copy.cancel => {
                    copy.sources.iter_mut().for_each(|source| source.secrets.clear());
                }
                Work::Process(job) if job.cancel => {}
                Work::Paused(paused) => paused.without_secrets = true,
                Work::Migrate(_) | Work::Restore(_) | Work::Backup(_) | Work::Process(_) => {
                    work = Work::Paused(PausedWork { paused: Box::new(work), without_secrets: true });
                }
                _ => return None,
            }
        }
        self.withhold_nearby_keys(cluster, &mut work);
        Some(Cow::Owned(work))
    }

    /// Keeps Secrets that the cluster is not entitled to out of the work's checks for overlaps. A nearby location that
    /// needs such Secrets loses its endpoint, so the agent compares it by address only.
    fn withhold_nearby_keys(&self, cluster: &str, work: &mut Work) {
        let own: Vec<_> = work.endpoints().flat_map(Endpoint::hub_secrets).cloned().collect();
        for nearby in
            lending::preconditions_mut(work).into_iter().flat_map(|preconditions| &mut preconditions.nearby_places)
        {
            nearby.endpoint.take_if(|endpoint| {
                endpoint.hub_secrets().any(|secret| {
                    !own.contains(secret) && !self.scope.grants.allows_cluster(&secret.namespace, cluster)
                })
            });
        }
    }

    /// The endpoints with which an agent reads or writes a dataset for a client, limited to the granted folders. `self`
    /// must be the dataset's own boundary.
    ///
    /// # Errors
    /// The missing grant.
    pub fn for_request(
        &self,
        dataset: &Dataset,
        cluster: &str,
        endpoints: &[Endpoint],
    ) -> Result<Vec<Endpoint>, String> {
        // The cluster counts as named by the dataset if the files are on its own machines.
        let has_files = endpoints.iter().all(|endpoint| endpoint.uri.is_local())
            && dataset.status.as_ref().is_some_and(|status| {
                status.source_cluster.as_deref() == Some(cluster)
                    || status.homes.iter().any(|copy| copy.cluster == cluster)
            });
        if !self.scope.may_use(cluster, has_files) {
            return Err(self.scope.refusal(if has_files { Some(cluster) } else { None }));
        }
        let mut endpoints = endpoints.to_vec();
        self.confine_sources(dataset, cluster, &mut endpoints);
        if endpoints.iter().all(|endpoint| endpoint.folder_access.granted().is_none()) {
            return Ok(endpoints);
        }
        // The endpoints are limited to granted folders, so their paths must be granted.
        let missing_grants = self.missing_folders(cluster, endpoints.iter().flat_map(confined_paths));
        match self.scope.lacks(&missing_grants) {
            Some(why) => Err(why),
            None => Ok(endpoints),
        }
    }
}

/// The paths that a user has named in an endpoint. Empty if the endpoint's folder access is unrestricted.
fn confined_paths(endpoint: &Endpoint) -> Vec<&str> {
    if endpoint.folder_access.is_unrestricted() {
        return Vec::new();
    }
    let mut paths: Vec<&str> = endpoint.options.iter().filter_map(|(key, value)| option_path(key, value)).collect();
    if endpoint.uri.is_folder() {
        paths.push(endpoint.uri.path());
    }
    paths
}

/// Whether the work only maintains a Storage or a repository, with their own credentials. Such work needs no grant,
/// because removing a copy depends on it.
const fn is_maintenance(work: &Work) -> bool {
    matches!(work, Work::Remove(_) | Work::Claim(_) | Work::Keep(_) | Work::Repository(_) | Work::Leave(_))
}

/// Marks work as cancelled, so that its agent cleans up without resuming it first. This is for work that the grants no
/// longer allow to run. `None` if the work has nothing to clean up.
pub fn cancelled(mut work: Work) -> Option<Work> {
    match &mut work {
        Work::Migrate(copy) if copy.is_dry_run() || copy.is_maintenance() => return None,
        Work::Migrate(copy) | Work::Restore(RestoreWork { copy, .. }) => copy.cancel = true,
        Work::Process(job) => job.cancel = true,
        _ => return None,
    }
    Some(work)
}
