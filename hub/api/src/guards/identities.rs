//! ① Refuses an object that asks for the agents' cloud identity without an IdentityGrant. For the administrator of
//! `fluvial up`, the hub creates the grant instead.
//!
//! Only what a write adds is checked, so an object whose grant was withdrawn can still be edited and cancelled. Passing
//! this check does not lend the identity: the hub decides again for every assignment and read.

use std::collections::BTreeMap;

use fluvial_base::storage::command_environment::DIGEST_OPTION;
use fluvial_base::store::Op;
use fluvial_hub_core::admission::is;
use fluvial_hub_core::clock::fresh_uid;
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_hub_core::{owned_grants, stored};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::identity::identitygrant::IdentityGrant;
use fluvial_kinds::kinds::operations::dataflow::DataFlow;
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, DataMigrateSpec};
use fluvial_kinds::kinds::parts::source::{EncryptOption, Mount};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_kinds::sources::loans::{Access, Borrower, GrantOwner, GrantedLocation, IdentityGrantSpec, Request};
use fluvial_kinds::sources::{dialect, lending};
use fluvial_kinds::uri::Uri;
use fluvial_raft::store::Consistency;
use http::Extensions;
use serde::Deserialize as _;
use serde_json::Value;

use super::trust::is_administrator;
use crate::state::ApiState;

/// The start of a `${…}` reference in a flow's step.
const REFERENCE: &str = "${";

/// A location that an object reads or writes, and for which it may want an agent's cloud identity. The options are
/// translated to Fluvial's own option names.
#[derive(PartialEq)]
struct Wanted {
    borrower: Borrower,
    uri: Uri,
    options: BTreeMap<String, String>,
    secrets: BTreeMap<String, ()>,
    access: Access,
    /// If the location is a source of a dataset, the uid of that dataset.
    source_of: Option<String>,
}

impl Wanted {
    /// Creates a location without a borrower, and translates the names of its options and secrets to Fluvial's own.
    fn new(uri: Uri, options: &BTreeMap<String, String>, secrets: &[EncryptOption], access: Access) -> Self {
        let secrets = dialect::translate(uri.scheme(), secrets.iter().map(|option| (option.name.clone(), ())));
        let options = dialect::options(uri.scheme(), options);
        Self { borrower: Borrower::default(), uri, options, secrets, access, source_of: None }
    }

    /// The location of one of a dataset's sources. That dataset is the borrower of the cloud identity.
    fn source(dataset: &Dataset, (mount, uri): (Mount, Uri), access: Access) -> Self {
        let meta = &dataset.metadata;
        let wanted = Self::new(uri, &mount.options, &mount.encrypt_options, access);
        Self { source_of: Some(meta.uid.clone()), ..wanted.by(&meta.namespace, &meta.name) }
    }

    /// Sets the namespace and dataset that borrow the identity. A dataset name with a `${…}` reference is not known
    /// yet, and is left empty.
    fn by(mut self, namespace: &str, dataset: &str) -> Self {
        self.borrower.namespace = namespace.to_owned();
        self.borrower.dataset = if dataset.contains(REFERENCE) { String::new() } else { dataset.to_owned() };
        self
    }

    fn request(&self) -> Request<'_> {
        Request { borrower: &self.borrower, uri: &self.uri, options: &self.options, access: self.access }
    }

    /// The entry of an IdentityGrant that allows this location.
    fn granted(&self) -> GrantedLocation {
        GrantedLocation {
            uri: self.uri.to_string(),
            options: lending::restricted(&self.options)
                .into_iter()
                .map(|(key, value)| (key.into(), value.into()))
                .collect(),
            write: self.access == Access::Write,
            dataset: self.borrower.dataset.clone(),
        }
    }
}

/// Checks that IdentityGrants cover the locations at which `object` newly asks for an agent's cloud identity.
///
/// `old` is the object that it replaces, if any. For the administrator of a local fleet, a missing grant is created
/// instead: the function then returns the write of that grant, which the caller must commit.
///
/// # Errors
/// 422 for options that no grant can allow; 403 with the command that makes the missing grant.
pub(crate) async fn admit(
    state: &ApiState,
    extensions: &Extensions,
    info: &KindInfo,
    (object, old): (&Value, Option<&Value>),
    warnings: &mut Vec<String>,
) -> Result<Option<Op>, ApiError> {
    if old.is_some_and(|old| old["spec"] == object["spec"]) {
        return Ok(None);
    }
    let subject = || Subject::new(info, stored::meta(object, "name"));
    let mut locations = wanted(state, info, object).await?;
    // The locations that the object already had are not checked again.
    let old_locations = match old {
        Some(old) if !locations.is_empty() => wanted(state, info, old).await.unwrap_or_default(),
        _ => Vec::new(),
    };
    for location in locations.iter().filter(|wanted| !old_locations.contains(wanted)) {
        // `DIGEST_OPTION` controls the environment of a program that the agent runs. A Storage has no namespace, so no
        // grant limits it, and only an administrator may set the option on it.
        if location.borrower.namespace.is_empty()
            && location.options.contains_key(DIGEST_OPTION)
            && !is_administrator(extensions)
        {
            let message = format!("{}forbidden: {}", subject().described(), location.request().refusal(None));
            return Err(ApiError::Forbidden { subject: Some(subject()), message });
        }
        let Some(misuse) = lending::misuse(&location.uri, &location.options, location.secrets.keys()) else { continue };
        // Misused options are refused. A Dataset that does not ask for the agent's identity only gets a warning,
        // because `credentials` may mean something else to an external engine.
        if !is::<Dataset>(info) || lending::is_agent(&location.options) {
            return Err(ApiError::invalid(subject(), "spec", misuse));
        }
        warnings.push(misuse);
    }
    // From here on, only the locations that use an agent's cloud identity on behalf of a namespace matter.
    locations.retain(|wanted| {
        lending::is_agent(&wanted.options)
            && lending::takes_identity(&wanted.uri)
            && !wanted.borrower.namespace.is_empty()
    });
    if locations.iter().all(|wanted| old_locations.contains(wanted)) {
        return Ok(None);
    }

    // Find the first new location that no grant covers.
    let stored_grants = state.objects.list::<IdentityGrant>(Consistency::Linearizable).await?;
    let grants = stored_grants.iter().map(|stored| &stored.object.spec);
    let uid = stored::meta(object, "uid");
    let is_covered = |wanted: &Wanted| {
        // A grant that was made for one object covers only that object, or the sources of that dataset.
        let owner_matches = |owner: &GrantOwner| owner.uid == uid || Some(&owner.uid) == wanted.source_of.as_ref();
        grants
            .clone()
            .any(|grant| grant.owner.as_ref().is_none_or(owner_matches) && wanted.request().is_covered_by(grant))
    };
    let is_missing = |wanted: &&Wanted| !old_locations.contains(wanted) && !is_covered(wanted);
    let Some(uncovered_location) = locations.iter().find(is_missing) else { return Ok(None) };
    // A grant is missing. In a local fleet, the hub creates it for an administrator instead of refusing.
    let clusters = local_clusters(state, extensions).await?;
    if clusters.is_empty() {
        let hint = grants.clone().find_map(|grant| uncovered_location.request().other_options(grant));
        let hint = hint.map(|hint| format!("{hint}; ")).unwrap_or_default();
        let message =
            format!("{}forbidden: {hint}{}", subject().described(), uncovered_location.request().refusal(None));
        return Err(ApiError::Forbidden { subject: Some(subject()), message });
    }
    // The new grant replaces the object's earlier one, so it keeps the locations that are still in use.
    let own_earlier_grant = grants.clone().find(|grant| grant.owner.as_ref().is_some_and(|owner| owner.uid == uid));
    let locations_to_grant = locations.iter().filter(|wanted| {
        is_missing(wanted)
            || own_earlier_grant.is_some_and(|own_earlier_grant| wanted.request().is_covered_by(own_earlier_grant))
    });
    let mut grant = own_grant(info, object, clusters, locations_to_grant.map(Wanted::granted).collect());
    grant.metadata.creation_timestamp = Some(state.clock.now());
    Ok(Some(Op::Put { key: grant.key(), value: state.objects.encode(&grant)? }))
}

/// Returns the clusters whose identity the hub may grant automatically: those that `fluvial up` runs. Returns none
/// unless the caller is an administrator, who could also create the grant manually.
async fn local_clusters(state: &ApiState, extensions: &Extensions) -> Result<Vec<String>, ApiError> {
    if !is_administrator(extensions) {
        return Ok(Vec::new());
    }
    let clusters = state.objects.all::<Cluster>(Consistency::Stale).await?.into_iter();
    Ok(clusters.filter(Cluster::has_local_identity).map(|cluster| cluster.metadata.name).collect())
}

/// Builds an IdentityGrant that belongs to `object`, and lends the identities of `clusters` to its namespace for these
/// locations.
fn own_grant(info: &KindInfo, object: &Value, clusters: Vec<String>, locations: Vec<GrantedLocation>) -> IdentityGrant {
    let [namespace, name, uid] = ["namespace", "name", "uid"].map(|field| stored::meta(object, field).to_owned());
    let grant_name = owned_grants::name(info, &uid);
    let namespaces = vec![namespace.clone()];
    let owner = Some(GrantOwner { kind: info.kind.to_owned(), namespace, name, uid });
    let spec = IdentityGrantSpec { clusters, namespaces, locations, owner, ..IdentityGrantSpec::default() };
    let mut grant = IdentityGrant::new("", &grant_name, spec);
    grant.metadata.uid = fresh_uid();
    grant.metadata.generation = 1;
    grant
}

/// Whether the option `credentials` occurs anywhere in a value. This quick test saves decoding most objects again.
fn mentions_option(value: &Value) -> bool {
    match value {
        Value::Object(fields) => fields.contains_key(lending::OPTION) || fields.values().any(mentions_option),
        Value::Array(items) => items.iter().any(mentions_option),
        other => other == lending::OPTION,
    }
}

/// Lists the locations at which a valid object may ask for an agent's cloud identity: a Dataset's sources, the URI of a
/// Storage or repository, or the ends of migrations, also in a flow.
async fn wanted(state: &ApiState, info: &KindInfo, object: &Value) -> Result<Vec<Wanted>, ApiError> {
    let spec = &object["spec"];
    let mut locations = Vec::new();
    if is::<Dataset>(info)
        && mentions_option(spec)
        && let Ok(dataset) = Dataset::from_value(object)
    {
        let is_writable = dataset.spec.access_modes.iter().any(|mode| mode.starts_with("ReadWrite"));
        for (mount, uri) in dataset.spec.readable_mounts() {
            let access = if is_writable && !mount.read_only { Access::Write } else { Access::Read };
            locations.push(Wanted::source(&dataset, (mount, uri), access));
        }
    } else if is::<Storage>(info) || is::<BackupRepository>(info) {
        let options = BTreeMap::deserialize(&spec["options"]).unwrap_or_default();
        let secrets = Vec::deserialize(&spec["encryptOptions"]).unwrap_or_default();
        locations
            .extend(Uri::deserialize(&spec["uri"]).ok().map(|uri| Wanted::new(uri, &options, &secrets, Access::Write)));
    } else if is::<DataMigrate>(info) || is::<DataFlow>(info) {
        let steps =
            spec["steps"].as_array().into_iter().flatten().filter(|step| step["kind"] == DataMigrate::INFO.kind);
        let mut specs: Vec<&Value> = steps.map(|step| &step["spec"]).collect();
        if is::<DataMigrate>(info) {
            specs.push(spec);
        }
        for spec in specs {
            // Decode only `from` and `to`: a step's other fields may hold `${…}` references where the type expects no
            // string.
            let ends = serde_json::json!({ "from": spec["from"], "to": spec["to"] });
            let Ok(spec) = DataMigrateSpec::deserialize(&ends) else { continue };
            let migrate = Box::new(DataMigrate::new(stored::meta(object, "namespace"), "", spec));
            let invalid = |why| ApiError::invalid(Subject::new(info, stored::meta(object, "name")), "spec", why);
            locations.extend(external_ends(&migrate).map_err(invalid)?);
            locations.extend(import_target(state, &migrate).await?);
        }
    }
    Ok(locations)
}

/// The external locations that a migration reads from and writes to. Fails if one asks for an identity while its bucket
/// or options contain a `${…}` reference.
fn external_ends(migrate: &DataMigrate) -> Result<Vec<Wanted>, &'static str> {
    let dataset = migrate.dataset().unwrap_or_default().1;
    let mut locations = Vec::new();
    for (end, access) in [(&migrate.spec.from, Access::Read), (&migrate.spec.to, Access::Write)] {
        let Some(end) = end.external_storage.as_ref().map(|end| end.normalized()) else { continue };
        // A `${…}` reference may expand to anything, so the location is the last directory before the first reference.
        let fixed_part = end.uri.split_once(REFERENCE).map(|(start, _)| start.rsplit_once('/').unwrap_or_default().0);
        let has_variable_option = lending::restricted(&end.options).values().any(|value| value.contains(REFERENCE));
        match Uri::parse(fixed_part.unwrap_or(&end.uri)) {
            Ok(uri) if !has_variable_option => {
                let wanted = Wanted::new(uri, &end.options, &end.encrypt_options, access);
                locations.push(wanted.by(&migrate.metadata.namespace, dataset));
            }
            _ if end.options.contains_key(lending::OPTION) => {
                return Err("with credentials=agent, the bucket and the options must be written out, without ${…}");
            }
            _ => {}
        }
    }
    Ok(locations)
}

/// Finds the source of a dataset that an import writes into. Returns `None` if the migration is not an import or the
/// dataset is missing.
///
/// Also returns `None` after a cutover, because the dataset's Storage then lends the identity.
async fn import_target(state: &ApiState, migrate: &DataMigrate) -> Result<Option<Wanted>, ApiError> {
    let Some(target) = &migrate.spec.to.dataset else { return Ok(None) };
    let stored_dataset =
        state.objects.find::<Dataset>(&migrate.metadata.namespace, &target.name, Consistency::Linearizable).await?;
    let Some(dataset) = stored_dataset.filter(|dataset| dataset.cutover().is_none()) else {
        return Ok(None);
    };

    // Choose the source that is mounted deepest above the import's path.
    let path = std::path::Path::new(target.path.trim_matches('/'));
    let enclosing_sources =
        dataset.spec.readable_mounts().into_iter().filter(|(mount, _)| path.starts_with(mount.tree_path()));
    let source = enclosing_sources.max_by_key(|(mount, _)| mount.tree_path().len());
    Ok(source.map(|source| Wanted::source(&dataset, source, Access::Write)))
}
