//! Carries out a command that has a backup repository at one end. An agent first opens the repository with the
//! command's keys and password, so a wrong one stores nothing.

use std::time::Duration;

use axum::http::Method;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::datarestore::DataRestore;
use fluvial_kinds::meta::ConditionStatus;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::locations::backups::{self as decide, Operation, Planned};
use fluvial_model::locations::repositories::{self, Found};
use fluvial_model::locations::{Known, LocationAnswer, LocationRequest, Refusal, RepositoryCommand, RepositoryRequest};
use fluvial_model::protocol::inspection::Inspection;
use fluvial_model::protocol::report::FoundSnapshots;
use serde_json::Value;
use tokio::time::Instant;

use super::api::{Api, collection, refused};
use super::command::Command;
use super::inspect::inspect;
use super::probe::{Prepared, as_storage};
use super::{apply, known};
use crate::routes::state::RoutesState;

/// How long a command waits for an agent to create a new repository. After that, its backup does the waiting.
const CREATION_TIMEOUT: Duration = Duration::from_secs(120);
const CREATION_PAUSE: Duration = Duration::from_millis(100);

fn error_of(Refusal { message, .. }: Refusal) -> ApiError {
    refused(message)
}

/// Opens the request's repository, stores the objects that the command needs, and starts its operation.
pub(super) async fn answer(
    state: &RoutesState,
    api: &Api,
    namespace: &str,
    mut request: LocationRequest,
    given: &RepositoryRequest,
) -> Result<LocationAnswer, ApiError> {
    decide::check_request(&request, &given.command).map_err(ApiError::BadRequest)?;
    let only_lists = matches!(given.command, RepositoryCommand::List);
    request.dry_run |= only_lists;
    let command = Box::pin(Command::new(state, api, namespace, request)).await?;
    let is_dry_run = command.request.dry_run;
    let uris = command.uris();
    let load = || Box::pin(known::load(state, api, namespace, &command.request, &uris));
    let known_before = load().await?;
    let found = Box::pin(open(state, &command, &known_before, given)).await?;

    // Opening can take minutes, so the namespace's other commands wait only from here.
    let namespace_lock = if is_dry_run { None } else { Some(state.locations.take(namespace).await) };
    let known_objects = if is_dry_run { known_before } else { load().await? };
    let Planned { plan, operation, snapshots } =
        decide::plan(&command.inputs(&known_objects), given, &found).map_err(error_of)?;
    let mut answer = LocationAnswer { snapshots, ..command.answer(&plan) };
    if only_lists {
        return Ok(LocationAnswer { notes: Vec::new(), minor_notes: Vec::new(), ..answer });
    }

    // Check every write with a dry run before anything is stored.
    if let Some(operation) = &operation {
        start(api, namespace, operation, "dryRun=All").await?;
        // Its warnings only say that the operation's dataset and repository do not exist yet.
        api.take_warnings();
    }
    Box::pin(apply::check(api, namespace, &known_objects, &plan)).await?;
    if let Some(repository) = plan.resolved.repository.as_ref().filter(|_| !is_dry_run) {
        Box::pin(apply::store(state, api, &known_objects, &plan)).await?;
        let name = &repository.metadata.name;
        let path = format!("{}/{name}", collection(&BackupRepository::INFO, ""));
        answer.existed = matches!(operation, Some(Operation::Twin(_)));
        answer.created = Some(if let Some(operation) = &operation {
            if repository.spec.create && !known_objects.repositories.contains_key(name) {
                Box::pin(until_created(api, &path)).await?;
            }
            start(api, namespace, operation, "requireReferences=true").await?
        } else {
            api.call(Method::GET, &path, None).await?
        });
    }
    drop(namespace_lock);
    answer.warnings.extend(api.take_warnings());
    Ok(answer)
}

/// Has an agent look for the repository, unless only a stored one has what opens it.
async fn open(
    state: &RoutesState,
    command: &Command,
    known_objects: &Known,
    given: &RepositoryRequest,
) -> Result<Found, ApiError> {
    let inputs = command.inputs(known_objects);
    let Some(location) = repositories::to_open(&inputs, given).map_err(error_of)? else { return Ok(Found::Unknown) };
    let Prepared { endpoint, secrets } =
        Box::pin(as_storage(state, &location.cluster, &command.caller, &location.end)).await?;
    let inspection = Inspection::Repository { repository: endpoint, lists: !given.command.writes() };
    let listing: Option<FoundSnapshots> = inspect(state, &location.cluster, inspection, secrets).await?;
    let found = listing.map_or(Found::Nothing, |listing| Found::Repository(listing.newest));
    repositories::check_found(&inputs, given, &found).map_err(error_of)?;
    Ok(found)
}

/// Creates the operation with this query, and returns it. A twin exists already.
async fn start(api: &Api, namespace: &str, operation: &Operation, query: &str) -> Result<Value, ApiError> {
    let (info, object) = match operation {
        Operation::Twin(twin) => return twin.to_value().map_err(ApiError::internal),
        Operation::Backup(backup) => (DataBackup::INFO, backup.to_value()),
        Operation::Restore(restore) => (DataRestore::INFO, restore.to_value()),
    };
    let object = object.map_err(ApiError::internal)?;
    api.call(Method::POST, &format!("{}?{query}", collection(&info, namespace)), Some(&object)).await
}

/// Waits until an agent has created the new repository at `path`. If that fails, deletes the object again, so that the
/// corrected command starts afresh.
async fn until_created(api: &Api, path: &str) -> Result<(), ApiError> {
    let deadline = Instant::now() + CREATION_TIMEOUT;
    while Instant::now() < deadline {
        let stored = api.call(Method::GET, path, None).await?;
        let status = BackupRepository::from_value(&stored).map_err(ApiError::internal)?.status.unwrap_or_default();
        match status.conditions.into_iter().find(|condition| condition.kind == "Ready") {
            Some(ready) if ready.status == ConditionStatus::True => break,
            Some(ready) if ready.status == ConditionStatus::False && ready.reason != "Locked" => {
                api.call(Method::DELETE, path, None).await?;
                return Err(refused(format!("the repository was not created: {}", ready.message)));
            }
            _ => tokio::time::sleep(CREATION_PAUSE).await,
        }
    }
    Ok(())
}
