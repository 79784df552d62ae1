//! Reads a request, and has agents try its locations.

use axum::http::{Method, StatusCode};
use fluvial_hub_api::is_administrator;
use fluvial_hub_core::access::Verb;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode};
use fluvial_kinds::meta::{ObjectMeta, TRUSTED};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use fluvial_model::locations::access::{self, End, Side};
use fluvial_model::locations::probed::{Checks, Probed};
use fluvial_model::locations::{
    self, Argument, Inputs, Known, Location, LocationAnswer, LocationRequest, Plan, UNTRIED,
};

use super::api::{Api, collection};
use super::{known, list, probe};
use crate::routes::state::RoutesState;

/// The most folders and URIs in a request. Each costs a query, and a question to an agent.
const MAX_LOCATIONS: usize = 256;
/// How many clusters of a shared fleet try a location before it counts as unusable.
const MAX_PROBES: usize = 4;

/// A request on folders and URIs, after agents have checked that they can open each location.
pub(super) struct Command {
    pub request: LocationRequest,
    /// The namespace and the annotations of the caller's objects.
    pub caller: ObjectMeta,
    pub operation: Option<DataMigrate>,
    pub sources: Vec<Argument>,
    pub targets: Vec<Argument>,
    /// The warnings about the request's patterns, and about buckets that were not created.
    pub warnings: Vec<String>,
    is_own_fleet: bool,
    may_register_storages: bool,
}

/// How much an agent finds out about a location on a server: only its settings, or also whether it is usable. A folder
/// is always probed, since that costs nothing.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Depth {
    Settings,
    Probe,
}

/// The DataMigrate that the request's `sync` describes, if any. Its mode defaults to sync, and its version comes from a
/// source of the form `NAME@VERSION`.
fn operation(request: &LocationRequest) -> Result<Option<DataMigrate>, ApiError> {
    let Some(sync_json) = &request.sync else { return Ok(None) };
    let refuse = |why: &str| ApiError::BadRequest(format!("`sync` {why}"));
    let decoded_sync =
        DataMigrate::from_value(sync_json).map_err(|error| refuse(&format!("must be a DataMigrate: {error}")))?;
    let mut operation = DataMigrate { metadata: decoded_sync.metadata, ..DataMigrate::new("", "", decoded_sync.spec) };
    let [source] = &request.sources[..] else { return Err(refuse("needs exactly one source")) };
    let needs_one_target = operation.spec.old_source || operation.spec.mode == MigrateMode::Cutover;
    match operation.spec.mode {
        _ if needs_one_target && request.targets.len() > 1 => {
            return Err(refuse("takes at most one target for a cutover or an old source"));
        }
        MigrateMode::Sync | MigrateMode::Verify | MigrateMode::Cutover => {}
        // The request names no mode, so replace the DataMigrate's own default.
        _ if sync_json["spec"]["mode"].is_null() => operation.spec.mode = MigrateMode::Sync,
        _ => return Err(refuse("must have the mode sync, verify or cutover")),
    }
    if !source.contains("://")
        && let (_, Some(version)) = split_reference(source)
    {
        version.clone_into(&mut operation.spec.version);
    }
    Ok(Some(operation))
}

impl Command {
    /// Sorts a request's arguments into names and locations, and has agents try each location. A repeat of an earlier
    /// command skips the probes of servers.
    pub(super) async fn new(
        state: &RoutesState,
        api: &Api,
        namespace: &str,
        mut request: LocationRequest,
    ) -> Result<Self, ApiError> {
        let mut operation = operation(&request)?;
        let warnings = locations::settle_filter(&mut request).map_err(ApiError::BadRequest)?;
        if let Some(DataMigrate { spec, .. }) = &mut operation {
            // With a known pair there is nothing to register, so its dry run is an ordinary operation, not a preview.
            spec.common.dry_run |= request.dry_run;
            request.dry_run = spec.common.dry_run && !locations::needs_known_pair(spec);
        }
        let mut caller = ObjectMeta { namespace: namespace.to_owned(), ..ObjectMeta::default() };
        let is_administrator = is_administrator(&api.extensions);
        caller.annotations.insert(TRUSTED.to_owned(), is_administrator.to_string());

        // Sort the sources and targets into names of objects, and URIs without duplicates.
        let mut names_by_side = [Vec::new(), Vec::new()];
        let mut uris_with_sides = Vec::new();
        for ((side, texts), side_names) in
            [(Side::Source, &request.sources), (Side::Target, &request.targets)].into_iter().zip(&mut names_by_side)
        {
            for text in texts {
                if !text.contains("://") {
                    side_names.push(Argument::Name(text.clone()));
                    continue;
                }
                let location = (side, Uri::parse(text).map_err(|error| ApiError::BadRequest(error.to_string()))?);
                if !uris_with_sides.contains(&location) {
                    uris_with_sides.push(location);
                }
                if uris_with_sides.len() > MAX_LOCATIONS {
                    return Err(ApiError::BadRequest(format!(
                        "a command takes at most {MAX_LOCATIONS} folders and URIs"
                    )));
                }
            }
        }

        // Load what the hub knows about the URIs. The fleet is the caller's own if the caller is an administrator, and
        // `fluvial up` runs one of its clusters on the caller's machine.
        let uris: Vec<Uri> = uris_with_sides.iter().map(|(_, uri)| uri.clone()).collect();
        let known_objects = Box::pin(known::load(state, api, namespace, &request, &uris)).await?;
        let is_callers_cluster =
            |cluster: &Cluster| cluster.has_local_identity() && cluster.machine() == Some(&request.machine);
        let is_own_fleet = is_administrator && known_objects.clusters.values().any(is_callers_cluster);
        let ends = access::ends(&request, &uris_with_sides, is_own_fleet).map_err(ApiError::BadRequest)?;
        list::require_own_keys(&request, &ends, is_own_fleet)?;
        let may_register_storages = api.authorize(Verb::Create, &Storage::INFO, "", "").is_ok();
        let [sources, targets] = names_by_side;
        let mut command =
            Self { request, caller, operation, sources, targets, warnings, is_own_fleet, may_register_storages };

        // If this may repeat an earlier command, resolve only the servers' settings. Probe after all if it does not.
        if !command.request.create_bucket && locations::may_be_repeat(&command.inputs(&known_objects), &ends) {
            let name_arguments = [command.sources.clone(), command.targets.clone()];
            Box::pin(command.locate_all(state, api, &known_objects, ends.clone(), Depth::Settings)).await?;
            if locations::is_repeat(&command.inputs(&known_objects)) {
                if let Some(operation) = &mut command.operation {
                    operation.metadata.annotations.insert(UNTRIED.to_owned(), "true".to_owned());
                }
                return Ok(command);
            }
            [command.sources, command.targets] = name_arguments;
        }
        let depth = if list::skips_probe(&command.request) { Depth::Settings } else { Depth::Probe };
        Box::pin(command.locate_all(state, api, &known_objects, ends, depth)).await?;
        // A target that the command could not open may still be written with the keys of a Storage.
        for target in command.targets.iter().filter_map(Argument::location) {
            if command.request.create_bucket
                && let Some(problem) = &target.probed.problem
            {
                command.warnings.push(format!("no bucket was created for {}: {problem}", target.end.uri));
            }
        }
        Ok(command)
    }

    /// Finds a cluster for each of `ends`, and adds it to the command's sources or targets. The source must come first
    /// in `ends`, because a target may name a file instead of a directory if the source is a single file.
    async fn locate_all(
        &mut self,
        state: &RoutesState,
        api: &Api,
        known: &Known,
        ends: Vec<End>,
        depth: Depth,
    ) -> Result<(), ApiError> {
        for mut end in ends {
            if self.only_reads() {
                end.side = Side::Source;
            }
            // A repository, and the target of a restore, are exactly where the command says.
            if self.request.repository.as_ref().is_none_or(|given| given.command.writes() && end.side == Side::Source) {
                locations::complete_end(&mut end, self.sources.first().and_then(Argument::location), known);
            }
            let mut location = Box::new(Box::pin(self.locate(state, api, known, end.clone(), depth)).await?);
            // If one file is copied to a target that is named like a file, locate the directory above the target
            // instead.
            if let [Argument::Location(source)] = &mut self.sources[..]
                && let Some(uri) = locations::rename_file(&self.request, source, &location, known)
            {
                *location = Box::pin(self.locate(state, api, known, End { uri, ..end }, depth)).await?;
            }
            let arguments = if location.end.side == Side::Source { &mut self.sources } else { &mut self.targets };
            arguments.push(Argument::Location(location));
        }
        Ok(())
    }

    pub(super) fn inputs<'a>(&'a self, known: &'a Known) -> Inputs<'a> {
        Inputs {
            request: &self.request,
            sources: &self.sources,
            targets: &self.targets,
            sync: self.operation.as_ref().map(|operation| &operation.spec),
            caller: &self.caller,
            is_own_fleet: self.is_own_fleet,
            may_register_storages: self.may_register_storages,
            known,
        }
    }

    /// The command's sources and targets that are folders or URIs, and not names of objects.
    pub(super) fn locations(&self) -> Vec<&Location> {
        self.sources.iter().chain(&self.targets).filter_map(Argument::location).collect()
    }

    pub(super) fn uris(&self) -> Vec<Uri> {
        self.locations().iter().map(|location| location.end.uri.clone()).collect()
    }

    /// The part of the answer that the plan decides: its objects, notes and warnings.
    pub(super) fn answer(&self, plan: &Plan) -> LocationAnswer {
        LocationAnswer {
            datasets: plan.resolved.datasets.iter().map(|dataset| dataset.metadata.name.clone()).collect(),
            storages: locations::storage_references(plan),
            notes: plan.notes(),
            minor_notes: plan.minor_notes(),
            warnings: [&self.warnings[..], &plan.warnings].concat(),
            ..LocationAnswer::default()
        }
    }

    /// Whether the command only reads its locations, as a listing or a comparison does.
    pub(super) fn only_reads(&self) -> bool {
        self.request.list.is_some() || self.request.compare
    }

    /// The names of the clusters that should try a location, best first and at most `MAX_PROBES`.
    ///
    /// Those on the caller's machine come first. Unless the location is a folder, any other Ready cluster follows.
    fn clusters(&self, known: &Known, uri: &Uri) -> Vec<String> {
        let is_here = |cluster: &&Cluster| cluster.machine() == Some(&self.request.machine);
        let (mut here, mut others): (Vec<_>, Vec<_>) = known.clusters.values().partition(is_here);
        here.sort_by_key(|cluster| {
            let state = cluster.state();
            (state == ClusterState::NeedsUpgrade, !cluster.has_local_identity(), state != ClusterState::Ready)
        });
        others.retain(|cluster| !uri.is_folder() && cluster.state() == ClusterState::Ready);
        here.iter().chain(&others).take(MAX_PROBES).map(|cluster| cluster.metadata.name.clone()).collect()
    }

    /// Finds a cluster whose agent can use a location. If none can, the result has the problem that the first cluster
    /// reported.
    async fn locate(
        &self,
        state: &RoutesState,
        api: &Api,
        known_objects: &Known,
        end: End,
        depth: Depth,
    ) -> Result<Location, ApiError> {
        let is_known = self.operation.as_ref().is_some_and(|operation| locations::needs_known_pair(&operation.spec));
        // A command that will fail because of its source creates no bucket.
        let has_bad_source =
            self.sources.iter().filter_map(Argument::location).any(|source| source.probed.problem.is_some());
        let checks = Checks {
            writes: end.side == Side::Target && !self.request.dry_run && !is_known,
            deletes: self.operation.as_ref().is_none_or(|operation| !operation.spec.no_delete),
            creates: end.side == Side::Target && self.request.create_bucket && !self.request.dry_run && !has_bad_source,
        };
        let mut first_failure = None;
        for cluster in self.clusters(known_objects, &end.uri) {
            let mut location = Location { end: end.clone(), cluster, probed: Probed::default() };
            if !self.only_reads() && !checks.creates && !locations::needs_probe(&self.inputs(known_objects), &location)
            {
                return Ok(location);
            }
            location.probed = match self.admit(api, &location).await {
                Ok(()) if depth == Depth::Settings && !end.uri.is_folder() => {
                    Box::pin(probe::settings(state, &location.cluster, &self.caller, &end)).await?
                }
                Ok(()) => Box::pin(probe::probe(state, &location.cluster, &self.caller, &end, checks)).await?,
                Err(error) if error.code() == StatusCode::FORBIDDEN => {
                    Probed { problem: Some(forbidden(&end, &error)), ..Probed::default() }
                }
                Err(error) => return Err(error),
            };
            location.end.settle(location.probed.settings.clone());
            // In the caller's own fleet, the first cluster's answer is final even if it is a problem.
            if location.probed.problem.is_none() || self.is_own_fleet {
                return Ok(location);
            }
            first_failure.get_or_insert(location);
        }
        first_failure.ok_or_else(|| {
            ApiError::BadRequest(if end.uri.is_folder() {
                format!(
                    "no agent that you may use runs on this machine, so none can open {}. For a folder on another \
                     machine, use `fluvial dataset create` or `fluvial storage create` with --cluster",
                    end.uri.path()
                )
            } else {
                format!("no cluster is Ready to open {}: see `fluvial cluster list`", end.uri)
            })
        })
    }

    /// Checks with a dry run that the caller could register the location as a Dataset or Storage. This is required
    /// because an agent will open the location in the caller's name.
    async fn admit(&self, api: &Api, location: &Location) -> Result<(), ApiError> {
        let name = locations::first_name(&location.end.uri);
        let (path, object) = match location.end.side {
            Side::Source => (
                collection(&Dataset::INFO, &self.caller.namespace),
                locations::new_dataset(&self.request, &self.caller, &name, location).to_value(),
            ),
            Side::Target => {
                (collection(&Storage::INFO, ""), locations::new_storage(&name, &location.end.uri, location).to_value())
            }
        };
        let object = object.map_err(ApiError::internal)?;
        let admitted = api.call(Method::POST, &format!("{path}?dryRun=All"), Some(&object)).await;
        api.take_warnings();
        match admitted {
            // The API checks for a taken name last, so this error means that all other checks have passed.
            Err(ApiError::Refused { reason, .. }) if reason == "AlreadyExists" => Ok(()),
            admitted => admitted.map(drop),
        }
    }
}

/// The message for a location that the caller may not use. If it asks for the agent's cloud identity, the message
/// suggests using one's own keys.
fn forbidden(end: &End, error: &ApiError) -> String {
    if !fluvial_kinds::sources::lending::asks(&end.uri, &end.options) {
        return error.to_string();
    }
    format!(
        "{error}; to use your own keys, which the namespace's editors can then see, add --secret-option \
         access_key_id=env:AWS_ACCESS_KEY_ID --secret-option secret_access_key=env:AWS_SECRET_ACCESS_KEY"
    )
}
