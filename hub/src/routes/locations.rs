//! Carries out a command on folders and URIs. [`fluvial_model::locations`] decides what they mean.
//!
//! Agents first try each location with the command's own options ([`command`], [`probe`]). The plan is then made from
//! what is [`known`], and checked. A dry run ends with a [`preview`]; otherwise the plan is stored ([`apply`]), and
//! the sync or the [`rule`] is created. [`list`] and [`compare`] only read. [`backups`] has the commands
//! with a repository at one end.
//!
//! Invariants: a dry run, and a command that the plan refuses, store nothing; the caller can do nothing here that they
//! could not do through the [`api`].

mod api;
mod apply;
mod backups;
mod command;
mod compare;
mod inspect;
mod keep_alive;
mod known;
mod list;
mod preview;
mod probe;
mod rule;

use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{Extensions, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::{Extension, Json, Router};
use fluvial_base::helpers::backoff::Backoff;
use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::operations::datamigrate::DataMigrate;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::locations::{self, Known, LocationAnswer, LocationRequest, Plan};
use tokio::time::Instant;

use self::api::{Api, collection, refused};
use self::command::Command;
use super::document::Document;
use super::state::RoutesState;

/// How long a command keeps planning again while another operation or command conflicts with it.
const PATIENCE: Duration = Duration::from_secs(20);
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(1));

/// `POST locations`: runs a sync, cutover, backup, restore, rule, listing or comparison on folders and URIs. Its
/// objects are written in the caller's name through `rest`, the REST API.
pub(crate) async fn create(
    State(state): State<RoutesState>,
    Path(namespace): Path<String>,
    Extension(rest): Extension<Router>,
    extensions: Extensions,
    body: Document,
) -> Result<Response, ApiError> {
    // The JSON error's message could quote a secret key from the body, so only its position is shown.
    let request: LocationRequest = serde_json::from_slice(&body).map_err(|error| {
        ApiError::BadRequest(format!(
            "the request has an unknown field or an invalid value at column {}",
            error.column()
        ))
    })?;
    let api = Api::new(rest, extensions);
    let work = async move {
        // The body holds the memory of the parsed request.
        let _body = body;
        Box::pin(answer(&state, &api, &namespace, request)).await.map(Json).into_response()
    };
    Ok(keep_alive::respond(Box::pin(work)).await)
}

/// Has agents try the request's locations, and then lists or compares them, or plans and carries out the command. Plans
/// again for a while if another operation is in the way.
async fn answer(
    state: &RoutesState,
    api: &Api,
    namespace: &str,
    request: LocationRequest,
) -> Result<LocationAnswer, ApiError> {
    if let Some(given) = request.repository.clone() {
        return Box::pin(backups::answer(state, api, namespace, request, &given)).await;
    }
    if request.sources.is_empty() && request.rule.is_none() {
        return Err(ApiError::BadRequest("the request names no source".to_owned()));
    }
    if request.list.is_some() || request.compare {
        // The answer names files, so the caller needs the permission to list the files of datasets.
        let file_listings = dataset_target(namespace, "", "tree");
        fluvial_hub_api::allowed(&api.extensions, Verb::Get, file_listings, None)?;
    }
    if list::reads_contents(&request) {
        fluvial_hub_api::allowed(&api.extensions, Verb::Get, dataset_target(namespace, "", "file"), None)?;
    }
    let command = Box::pin(Command::new(state, api, namespace, request)).await?;
    if command.only_reads() {
        return Box::pin(read(state, &command)).await;
    }
    let uris = command.uris();
    let deadline = Instant::now() + PATIENCE;
    let mut backoff = BACKOFF;
    loop {
        // The commands of a namespace run one at a time, so that each sees the objects and the sync that the previous
        // command has stored. A dry run stores nothing, so it does not wait.
        let namespace_lock = if command.request.dry_run { None } else { Some(state.locations.take(namespace).await) };
        let known_objects = Box::pin(known::load(state, api, namespace, &command.request, &uris)).await?;
        let may_wait = Instant::now() < deadline;
        // An empty arm means a temporary conflict, after which the loop plans again.
        match locations::plan(&command.inputs(&known_objects)) {
            Err(refusal) if refusal.is_temporary && may_wait => {}
            Err(refusal) => return Err(refused(refusal.message)),
            Ok(plan) => match Box::pin(carry_out(state, api, &command, &known_objects, &plan)).await {
                Ok(answer) => return Ok(answer),
                Err(Failure::Overtaken(_)) if may_wait => {}
                Err(Failure::Overtaken(error) | Failure::Other(error)) => return Err(error),
            },
        }
        drop(namespace_lock);
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

/// Lists one location, or compares two.
async fn read(state: &RoutesState, command: &Command) -> Result<LocationAnswer, ApiError> {
    let Command { request, caller, .. } = command;
    let probed_locations = command.locations();
    for location in &probed_locations {
        locations::require_usable(request, location).map_err(|refusal| refused(refusal.message))?;
    }
    let mut answer = LocationAnswer { warnings: command.warnings.clone(), ..LocationAnswer::default() };
    match probed_locations[..] {
        [only] if !request.compare => {
            Box::pin(list::page(state, &only.cluster, caller, &only.end, request, &mut answer)).await?
        }
        [source, target] if request.compare => {
            // One agent must read both locations, and only its own cluster can open a folder.
            let cluster = if target.end.uri.is_folder() { &target.cluster } else { &source.cluster };
            Box::pin(compare::run(state, cluster, caller, [&source.end, &target.end], request, &mut answer)).await?;
        }
        _ => return Err(ApiError::BadRequest("a listing takes one folder or URI, and a comparison two".to_owned())),
    }
    Ok(answer)
}

/// Why a plan was not carried out.
enum Failure {
    /// A concurrent command, at another hub or in another namespace, has taken a name or changed an object. Planning
    /// again will take that change into account.
    Overtaken(ApiError),
    Other(ApiError),
}

impl Failure {
    /// Classifies the error of writing a plan's datasets, Storages and Secrets.
    fn of_objects(error: ApiError) -> Self {
        if error.code() == StatusCode::CONFLICT { Self::Overtaken(error) } else { Self::Other(error) }
    }
}

impl From<ApiError> for Failure {
    fn from(error: ApiError) -> Self {
        Self::Other(error)
    }
}

/// Checks a plan with dry runs of its writes. Then either previews the sync, or stores the plan's objects and creates
/// the sync or the rule.
async fn carry_out(
    state: &RoutesState,
    api: &Api,
    command: &Command,
    known_objects: &Known,
    plan: &Plan,
) -> Result<LocationAnswer, Failure> {
    let Command { request, caller, .. } = command;
    let namespace = &caller.namespace;
    let inputs = command.inputs(known_objects);
    let mut answer = command.answer(plan);
    let operation = command.operation.clone().map(|operation| locations::operation(&inputs, plan, operation));
    // If a continuous or scheduled sync already does the same, that twin is reported instead of creating another.
    let running_twin = operation.as_ref().and_then(|operation| locations::running_twin(&inputs, plan, operation));
    let syncs_path = collection(&DataMigrate::INFO, namespace);
    let sync_object =
        running_twin.or(operation.as_ref()).map(DataMigrate::to_value).transpose().map_err(ApiError::internal)?;

    // Check every write with a dry run before anything is stored.
    if sync_object.is_some() && running_twin.is_none() {
        api.call(Method::POST, &format!("{syncs_path}?dryRun=All"), sync_object.as_ref()).await?;
        // Discard the dry run's warnings. They only say that the sync's dataset and Storages do not exist yet.
        api.take_warnings();
    }
    Box::pin(apply::check(api, namespace, known_objects, plan)).await.map_err(Failure::of_objects)?;
    if request.rule.is_some() {
        Box::pin(rule::plan(state, api, namespace, request, &plan.resolved, &mut answer)).await?;
        // Probe the directories for restore points, unless the rule is known to keep none.
        if answer.rule_plan.as_ref().is_none_or(|plan| plan.keep_seconds > 0) {
            Box::pin(rule::try_restore_points(state, command, &plan.resolved)).await?;
        }
    }

    // Preview the sync, or store the objects and then create the sync or the rule.
    if request.dry_run {
        if let Some(operation) = operation {
            Box::pin(preview::sync(state, operation, &plan.resolved, &mut answer)).await?;
        }
    } else {
        Box::pin(apply::store(state, api, known_objects, plan)).await.map_err(Failure::of_objects)?;
        answer.existed = running_twin.is_some();
        answer.sync = match sync_object {
            Some(sync_object) if running_twin.is_none() => {
                Some(api.call(Method::POST, &format!("{syncs_path}?requireReferences=true"), Some(&sync_object)).await?)
            }
            twin_object => twin_object,
        };
        if request.rule.is_some() {
            Box::pin(rule::apply(api, namespace, request, &plan.resolved, &mut answer)).await?;
        }
    }
    answer.warnings.extend(api.take_warnings());
    Ok(answer)
}
