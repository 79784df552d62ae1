//! Chooses, changes or registers the BackupRepository for a location.
//!
//! Invariants: a stored password is replaced only by one that has just opened the repository; a repository that was
//! there once is never created again, because its volume may just not be mounted.

use fluvial_base::helpers::text::printable;
use fluvial_kinds::answers::locations::{
    LocationRequest, PASSWORD, REGISTERED, RepositoryCommand, RepositoryRequest, SecretValues, is_registered,
};
use fluvial_kinds::kinds::core::SYSTEM_NAMESPACE;
use fluvial_kinds::kinds::data::backuprepository::{BackupRepository, BackupRepositorySpec, SnapshotInfo};
use fluvial_kinds::kinds::parts::source::SecretKeySelector;
use fluvial_kinds::resource::Resource as _;

use super::access::{Side, is_identity_option};
use super::context::{Argument, Inputs, Location, Plan, PlannedSecret, Refusal, Topic};
use super::notes::require_usable;
use super::paths;
use super::stored::{Stored, references, server};

/// What an agent has found at a repository's location.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Found {
    /// No agent was asked, because only the stored keys or the stored password open the repository.
    Unknown,
    /// The place is empty, or does not exist.
    Nothing,
    /// The password opens a repository. Its snapshots are listed only for a command that reads them.
    Repository(Vec<SnapshotInfo>),
}

/// Whether this side of a request is a backup repository.
pub fn is_at(request: &LocationRequest, side: Side) -> bool {
    request.repository.as_ref().is_some_and(|given| given.command.writes() == (side == Side::Target))
}

/// The argument that names the repository.
fn argument<'a>(inputs: &Inputs<'a>, given: &RepositoryRequest) -> Result<&'a Argument, Refusal> {
    let arguments = if given.command.writes() { inputs.targets } else { inputs.sources };
    arguments.first().ok_or_else(|| "the request names no repository".to_owned().into())
}

/// The stored repository at a location, preferably one that a user has created. A command that creates one uses none.
fn stored_at<'a>(
    inputs: &Inputs<'a>,
    given: &RepositoryRequest,
    location: &Location,
) -> Option<(&'a BackupRepository, Stored<'a>)> {
    if matches!(given.command, RepositoryCommand::Create(_)) {
        return None;
    }
    let all = inputs.known.repositories.values().filter(|repository| repository.metadata.deletion_timestamp.is_none());
    all.filter_map(|repository| Some((repository, Stored::repository(inputs, repository)?)))
        .filter(|(_, stored)| stored.uri == location.end.uri && stored.is_on_server_of(inputs, location))
        .min_by_key(|(repository, _)| is_registered(&repository.metadata))
}

/// A repository's password and the untrimmed text of its file. It is empty if the caller may not read them.
fn stored_password(inputs: &Inputs<'_>, repository: &BackupRepository) -> SecretValues {
    let mut values = inputs.known.secrets.get(&repository.metadata.uid).cloned().unwrap_or_default();
    values.0.retain(|key, _| key.starts_with(PASSWORD));
    values
}

/// Whether the command's own options lead to another server. On a shared fleet, a command need not name the endpoint.
fn is_elsewhere(stored: &Stored<'_>, location: &Location) -> bool {
    let end = &location.end;
    stored.options().contains_key("endpoint") && server(&stored.uri, stored.options()) != server(&end.uri, &end.options)
}

/// Whether the command leaves a stored repository's options and keys as they are.
///
/// A restore may have keys that only read, so it does not replace those on which backups depend.
fn stays(
    inputs: &Inputs<'_>,
    given: &RepositoryRequest,
    (repository, stored): &(&BackupRepository, Stored<'_>),
    location: &Location,
) -> bool {
    let is_changeable = is_registered(&repository.metadata) && inputs.known.may_register_repositories;
    let is_used = inputs.known.backups.iter().any(|backup| backup.spec.repository == repository.metadata.name);
    !is_changeable
        || is_elsewhere(stored, location)
        || stored.serves(inputs, location, is_changeable)
        || (is_used && (!given.command.writes() || stored.outlasts(&location.end)))
}

/// The location with the command's password among its secrets, or else with that of `stored`.
fn with_password(
    inputs: &Inputs<'_>,
    given: &RepositoryRequest,
    stored: Option<&BackupRepository>,
    location: &Location,
) -> Location {
    let password = match stored {
        Some(repository) if given.password.0.is_empty() => stored_password(inputs, repository),
        _ => given.password.clone(),
    };
    let mut location = location.clone();
    location.end.secrets.0.extend(password.0);
    // The advice that goes with this is for syncs.
    location.probed.cannot_delete = false;
    location
}

/// The location, with the password, at which an agent is to look for the repository before the command is planned.
///
/// # Errors
/// If neither the command nor a stored repository has what is needed to open it.
pub fn to_open(inputs: &Inputs<'_>, given: &RepositoryRequest) -> Result<Option<Location>, Refusal> {
    let Some(location) = argument(inputs, given)?.location() else { return Ok(None) };
    let uri = &location.end.uri;
    let stored = stored_at(inputs, given, location);
    let has_password_option = location.end.secrets.0.contains_key(PASSWORD);
    let keeps_its_keys = stored.as_ref().is_some_and(|stored| stays(inputs, given, stored, location));
    let location = with_password(inputs, given, stored.as_ref().map(|(repository, _)| *repository), location);
    let has_password = location.end.secrets.0.contains_key(PASSWORD);
    let may_open = inputs.known.may_register_repositories;
    let is_there = stored.as_ref().is_none_or(|(_, stored)| !is_elsewhere(stored, &location));
    let can_open = may_open && is_there && has_password && location.probed.problem.is_none();
    if !can_open && keeps_its_keys {
        return Ok(None);
    }
    if !may_open {
        return Err(Refusal::from(format!(
            "{uri} is no repository that you may use: an administrator adds one with `fluvial repository create` and \
             `fluvial namespace allow {} --repository NAME`",
            inputs.caller.namespace
        )));
    }
    require_usable(inputs.request, &location)?;
    let problem = if location.probed.is_file {
        "is a file, and a repository is a directory"
    } else if has_password_option {
        "cannot be opened with the option `password`, which is the repository's own: log in with a key"
    } else if !has_password {
        "needs the password that encrypts its backups: add --password file:PATH or --password env:NAME"
    } else {
        return Ok(Some(location));
    };
    Err(format!("{uri} {problem}").into())
}

/// Refuses to go on without a repository, unless the command may create one. `inputs` must be from before the agent
/// looked, because another command may have created one since.
///
/// # Errors
/// If the command only reads, or a stored repository has gone from its place.
pub fn check_found(inputs: &Inputs<'_>, given: &RepositoryRequest, found: &Found) -> Result<(), Refusal> {
    let Some(location) = argument(inputs, given)?.location().filter(|_| *found == Found::Nothing) else {
        return Ok(());
    };
    let uri = &location.end.uri;
    let was_there = |repository: &&BackupRepository| {
        !repository.spec.create || repository.status.as_ref().is_some_and(|status| status.observed_generation > 0)
    };
    match stored_at(inputs, given, location).map(|(repository, _)| repository).filter(was_there) {
        Some(repository) => Err(Refusal::from(format!(
            "the repository at {uri} is gone: mount its volume, or forget it with `fluvial repository delete {}`",
            repository.metadata.name
        ))),
        None if given.command.writes() => Ok(()),
        None => Err(format!("there is no repository at {uri}").into()),
    }
}

/// Gives a repository the options, keys and password of `location`, and plans its Secret.
fn set_access(repository: &mut BackupRepository, location: &Location, plan: &mut Plan) {
    let owner = format!("repository.{}", repository.metadata.name);
    let name = format!("{}-repository-options", repository.metadata.name);
    let spec = &mut repository.spec;
    spec.options.clone_from(&location.end.options);
    spec.encrypt_options = references(&location.end, SYSTEM_NAMESPACE, &name);
    spec.encrypt_options.retain(|option| option.name != PASSWORD);
    spec.password_secret_ref = SecretKeySelector {
        name: name.clone(),
        key: PASSWORD.to_owned(),
        namespace: SYSTEM_NAMESPACE.to_owned(),
        ..SecretKeySelector::default()
    };
    let values = location.end.secrets.clone();
    plan.resolved.secrets.push(PlannedSecret { namespace: SYSTEM_NAMESPACE.to_owned(), name, owner, values });
}

/// Returns the command's repository: a stored one as it is or with the command's keys, or a new one.
pub(super) fn resolve(
    inputs: &Inputs<'_>,
    given: &RepositoryRequest,
    found: &Found,
    plan: &mut Plan,
) -> Result<BackupRepository, Refusal> {
    let location = match argument(inputs, given)? {
        Argument::Location(location) => location,
        Argument::Name(name) => {
            let shown = printable(name);
            let missing =
                || format!("there is no repository \"{shown}\" that you may use: for a folder, write ./{shown}");
            let repository = inputs.known.repositories.get(name).ok_or_else(missing)?;
            check_password(inputs, given, repository, plan)?;
            return Ok(repository.clone());
        }
    };
    let Some(existing) = stored_at(inputs, given, location) else {
        return register(inputs, given, found, &with_password(inputs, given, None, location), plan);
    };
    let (old, stored) = &existing;
    let name = &old.metadata.name;
    if !matches!(found, Found::Repository(_)) {
        check_password(inputs, given, old, plan)?;
    }
    if stays(inputs, given, &existing, location) {
        let uri = &location.end.uri;
        let difference = stored.explicit_difference(inputs, &location.end);
        if given.command.writes() && !difference.behaviour.is_empty() {
            let options = difference.behaviour.join(", ");
            return Err(format!("{uri} is repository {name}, which has its own options: leave out {options}").into());
        }
        if !difference.is_empty() {
            let unused = [difference.access, difference.behaviour].concat().join(", ");
            plan.warnings
                .push(format!("{uri} is opened with the settings of repository {name}, and not with {unused}"));
        }
        plan.note_server(uri, stored.options(), &format!("the keys of repository {name}"));
        return Ok((*old).clone());
    }

    // Give a registered repository the command's options, keys and password.
    let mut location = location.as_ref().clone();
    if !given.command.writes() {
        stored.keep_behaviour(&mut location.end);
    }
    let difference = stored.difference(&location.end);
    let has_new_password = !given.password.0.is_empty() && given.password != stored_password(inputs, old);
    let location = with_password(inputs, given, Some(*old), &location);
    plan.use_identity(inputs, &location)?;
    let mut repository = (*old).clone();
    if has_new_password || !difference.is_empty() {
        set_access(&mut repository, &location, plan);
        repository.metadata.generation += i64::from(repository.spec != old.spec);
    }
    if !difference.behaviour.is_empty() {
        plan.note_changed(inputs, &format!("repository {name}"), "options");
    } else if difference.access.iter().any(|option| is_identity_option(option)) {
        plan.note_changed(inputs, &format!("repository {name}"), "keys");
    }
    Ok(repository)
}

/// Judges a password that no agent has tried, by comparing it with the stored one, which is used instead.
fn check_password(
    inputs: &Inputs<'_>,
    given: &RepositoryRequest,
    repository: &BackupRepository,
    plan: &mut Plan,
) -> Result<(), Refusal> {
    let name = &repository.metadata.name;
    match (given.password.0.get(PASSWORD), stored_password(inputs, repository).0.get(PASSWORD)) {
        (Some(typed), Some(stored)) if typed != stored => {
            return Err(format!("repository {name} has another password: leave out --password to use that").into());
        }
        (Some(_), None) => plan.warnings.push(format!("repository {name} is opened with its own password")),
        _ => {}
    }
    Ok(())
}

/// Plans a new BackupRepository: the one that the command creates, or one under a free name.
fn register(
    inputs: &Inputs<'_>,
    given: &RepositoryRequest,
    found: &Found,
    location: &Location,
    plan: &mut Plan,
) -> Result<BackupRepository, Refusal> {
    let uri = &location.end.uri;
    if *found == Found::Unknown {
        return Err(format!("the repository at {uri} was deleted meanwhile: run the command again").into());
    }
    plan.use_identity(inputs, location)?;
    let is_taken = |name: &str| inputs.known.repositories.contains_key(name);
    let mut repository = if let RepositoryCommand::Create(manifest) = &given.command {
        let repository = BackupRepository::from_value(manifest)
            .map_err(|error| format!("`create` must be a BackupRepository: {error}"))?;
        if is_taken(&repository.metadata.name) {
            return Err(format!("repository \"{}\" already exists", repository.metadata.name).into());
        }
        repository
    } else {
        let name = paths::free_name(uri, is_taken);
        plan.note_registered(inputs, &format!("repository {name} at {uri}"));
        if *found == Found::Nothing {
            plan.note(Topic::Effect, format!("{uri} is a new repository; without its password, its backups are lost"));
        }
        let mut repository = BackupRepository::new("", &name, BackupRepositorySpec::default());
        repository.metadata.labels.insert(REGISTERED.to_owned(), "true".to_owned());
        repository
    };
    repository.spec.uri = uri.to_string();
    repository.spec.create = *found == Found::Nothing;
    if repository.spec.cluster.is_empty() {
        repository.spec.cluster.clone_from(&location.cluster);
    }
    set_access(&mut repository, location, plan);
    Ok(repository)
}
