//! Plans a command that has a backup repository at one end: a backup, a restore, a listing, or its creation.

use std::collections::BTreeSet;

use fluvial_base::helpers::text::printable;
use fluvial_kinds::answers::locations::{LocationRequest, REGISTERED, RepositoryCommand, RepositoryRequest};
use fluvial_kinds::kinds::data::backuprepository::SnapshotInfo;
use fluvial_kinds::kinds::data::dataset::reference::split_reference;
use fluvial_kinds::kinds::operations::databackup::DataBackup;
use fluvial_kinds::kinds::operations::datarestore::{DataRestore, DataRestoreSpec, MemberDirectory};
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::Resource as _;
use serde_json::Value;

use super::context::{Argument, Inputs, Plan, Refusal};
use super::notes::require_usable;
use super::repositories::{self, Found};
use super::stored::server;
use super::{paths, planning, target};

/// The dataset that a restore names if the snapshot has none, because another program wrote it.
const FOREIGN_DATASET: &str = "restored";
/// How many of a repository's datasets a refusal names.
const MAX_CHOICES: usize = 10;

/// The operation that a command starts once its objects are stored.
#[derive(Debug, Clone)]
pub enum Operation {
    Backup(Box<DataBackup>),
    /// An equal backup is scheduled already.
    Twin(Box<DataBackup>),
    Restore(Box<DataRestore>),
}

/// What the hub must store and start for a command with a repository.
#[derive(Debug, Clone)]
pub struct Planned {
    pub plan: Plan,
    pub operation: Option<Operation>,
    /// The snapshots of a listing, or the one that a restore is expected to take.
    pub snapshots: Vec<SnapshotInfo>,
}

/// Checks that a request has the sources and targets that its command needs, and nothing that it would ignore.
///
/// # Errors
/// What the request must have instead.
pub fn check_request(request: &LocationRequest, command: &RepositoryCommand) -> Result<(), String> {
    let counts = (request.sources.len(), request.targets.len());
    let (fits, needs) = match command {
        RepositoryCommand::List => (counts == (1, 0), "one source"),
        RepositoryCommand::Create(_) => {
            (counts == (0, 1) && request.targets[0].contains("://"), "one URI as its target")
        }
        RepositoryCommand::Backup(_) => (counts == (1, 1), "one source and one target"),
        RepositoryCommand::Restore(_) => (matches!(counts, (1, 0 | 1)), "one source, and at most one target"),
    };
    let has_other_work = request.sync.is_some() || request.rule.is_some() || request.list.is_some() || request.compare;
    if !fits || has_other_work || !request.path.is_empty() {
        return Err(format!("this request with `repository` takes {needs}, and no other command"));
    }
    if request.has_filter() && !matches!(command, RepositoryCommand::Backup(_)) {
        return Err("only a backup takes a filter; a restore takes `spec.paths`".to_owned());
    }
    Ok(())
}

/// Decides which objects a command uses, and completes its operation. A dry run gets the same plan.
///
/// # Errors
/// Why the command cannot be carried out, with what to do instead.
pub fn plan(inputs: &Inputs<'_>, given: &RepositoryRequest, found: &Found) -> Result<Planned, Refusal> {
    // The source of a backup is planned like that of a command without targets, since it gets no copy.
    let is_backup = matches!(given.command, RepositoryCommand::Backup(_));
    let mut plan = if is_backup { planning::plan(&Inputs { targets: &[], ..*inputs })? } else { Plan::default() };
    let repository = repositories::resolve(inputs, given, found, &mut plan)?;
    let name = &repository.metadata.name;
    let listed = match found {
        Found::Repository(snapshots) => &snapshots[..],
        _ => repository.status.as_ref().map_or(&[][..], |status| &status.snapshots[..]),
    };
    let (operation, snapshots) = match &given.command {
        RepositoryCommand::List => (None, listed.to_vec()),
        RepositoryCommand::Create(_) => (None, Vec::new()),
        RepositoryCommand::Backup(manifest) => (Some(backup(inputs, manifest, name, &plan)?), Vec::new()),
        RepositoryCommand::Restore(manifest) => {
            let given = DataRestore::from_value(manifest)
                .map_err(|error| format!("`restore` must be a DataRestore: {error}"))?;
            let mut restore = DataRestore { status: None, ..given };
            restore.spec.repository.clone_from(name);
            restore.metadata.labels.insert(REGISTERED.to_owned(), "true".to_owned());
            set_target(inputs, &mut restore.spec, &mut plan)?;
            let snapshot = set_origin(&mut restore.spec, &inputs.caller.namespace, listed)?;
            complete_metadata(inputs, &mut restore.metadata, &restore.spec.dataset);
            (Some(Operation::Restore(Box::new(restore))), snapshot.into_iter().cloned().collect())
        }
    };
    plan.resolved.repository = Some(repository);
    Ok(Planned { plan, operation, snapshots })
}

fn complete_metadata(inputs: &Inputs<'_>, metadata: &mut ObjectMeta, dataset: &str) {
    metadata.namespace.clone_from(&inputs.caller.namespace);
    if metadata.name.is_empty() {
        metadata.generate_name = format!("{dataset}-");
    }
}

/// Completes the command's DataBackup, or finds the scheduled one that does the same.
fn backup(inputs: &Inputs<'_>, manifest: &Value, repository: &str, plan: &Plan) -> Result<Operation, Refusal> {
    let source = inputs.sources.first();
    if let Some((source, target)) = source.and_then(Argument::location).zip(inputs.target_locations().next()) {
        let (from, to) = (&source.end, &target.end);
        if paths::are_nested(&from.uri, &to.uri) && server(&from.uri, &from.options) == server(&to.uri, &to.options) {
            return Err(format!("{} overlaps the source {}: choose a place outside it", to.uri, from.uri).into());
        }
    }
    let given = DataBackup::from_value(manifest).map_err(|error| format!("`backup` must be a DataBackup: {error}"))?;
    let mut backup = DataBackup { status: None, ..given };
    let spec = &mut backup.spec;
    spec.dataset = plan.resolved.datasets.first().map(|dataset| dataset.metadata.name.clone()).unwrap_or_default();
    repository.clone_into(&mut spec.repository);
    if let Some(Argument::Name(reference)) = source
        && let (_, Some(version)) = split_reference(reference)
    {
        version.clone_into(&mut spec.version);
    }
    complete_metadata(inputs, &mut backup.metadata, &backup.spec.dataset);
    let is_twin = |other: &&DataBackup| {
        let ObjectMeta { namespace, name, .. } = &backup.metadata;
        other.spec == backup.spec
            && other.spec.common.repetition().is_some()
            && other.metadata.deletion_timestamp.is_none()
            && other.metadata.namespace == *namespace
            && (name.is_empty() || other.metadata.name == *name)
    };
    Ok(match inputs.known.backups.iter().find(is_twin) {
        Some(twin) => Operation::Twin(Box::new(twin.clone())),
        None => Operation::Backup(Box::new(backup)),
    })
}

/// Makes a restore write to the command's target: exactly into a folder or URI, or as a copy into a named Storage.
fn set_target(inputs: &Inputs<'_>, spec: &mut DataRestoreSpec, plan: &mut Plan) -> Result<(), Refusal> {
    match inputs.targets.first() {
        None => {}
        // The snapshot's name may be that of an unrelated dataset here, whose version the restore would replace.
        Some(Argument::Name(name)) if spec.dataset.is_empty() => {
            let name = printable(name);
            return Err(Refusal::from(format!(
                "for a folder, write --to ./{name}; for a Storage, name the dataset that gets the copy: `fluvial \
                 restore DATASET --repository URI --to {name}`"
            )));
        }
        Some(Argument::Name(name)) => spec.storage.clone_from(name),
        Some(Argument::Location(location)) if location.end.uri.is_folder() => {
            require_usable(inputs.request, location)?;
            let path = location.end.uri.path().to_owned();
            spec.directory = Some(MemberDirectory { cluster: location.cluster.clone(), path });
        }
        Some(Argument::Location(location)) => {
            let storage = target::for_new_copy(inputs, location, plan)?;
            let path = paths::path_in(&storage, &location.end.uri);
            spec.directory = Some(MemberDirectory { cluster: String::new(), path: format!("/{path}") });
            spec.storage.clone_from(&storage.metadata.name);
            plan.resolved.storages.push((storage, path));
        }
    }
    Ok(())
}

/// Fills in whose snapshots a restore reads, and returns the one that it will take if that is among `snapshots`.
///
/// A restore that names neither a snapshot nor a dataset needs a repository whose snapshots all have one origin.
fn set_origin<'a>(
    spec: &mut DataRestoreSpec,
    namespace: &str,
    snapshots: &'a [SnapshotInfo],
) -> Result<Option<&'a SnapshotInfo>, Refusal> {
    if !spec.from_dataset.is_empty() && !spec.from_dataset.contains('/') {
        spec.from_dataset = format!("{namespace}/{}", spec.from_dataset);
    }
    let chosen = if !matches!(spec.snapshot.as_str(), "" | "latest") {
        snapshots.iter().find(|snapshot| snapshot.id.starts_with(&spec.snapshot))
    } else if spec.dataset.is_empty() && spec.from_dataset.is_empty() {
        Some(newest_of_only_origin(snapshots)?)
    } else {
        let (namespace, name) = spec.origin(namespace);
        snapshots.iter().find(|snapshot| snapshot.dataset.split_once('/') == Some((namespace, name)))
    };
    if spec.dataset.is_empty() {
        if let Some(snapshot) = chosen.filter(|_| spec.from_dataset.is_empty()) {
            spec.from_dataset.clone_from(&snapshot.dataset);
        }
        let name = spec.from_dataset.split_once('/').map_or(FOREIGN_DATASET, |(_, name)| name);
        name.clone_into(&mut spec.dataset);
    }
    Ok(chosen)
}

fn newest_of_only_origin(snapshots: &[SnapshotInfo]) -> Result<&SnapshotInfo, Refusal> {
    let Some(newest) = snapshots.first() else {
        return Err("the repository has no snapshot that you may restore".to_owned().into());
    };
    let mut origins = BTreeSet::new();
    let choices: Vec<String> = snapshots
        .iter()
        .filter(|snapshot| origins.insert((snapshot.dataset.clone(), snapshot.host.clone(), snapshot.paths.clone())))
        .map(|snapshot| match snapshot.dataset.as_str() {
            "" => format!("--snapshot {:.8} ({})", snapshot.id, printable(&snapshot.paths.join(", "))),
            dataset => format!("--from {}", printable(dataset)),
        })
        .collect();
    if choices.len() == 1 {
        return Ok(newest);
    }
    let more = if choices.len() > MAX_CHOICES { ", or see `fluvial repository snapshots`" } else { "" };
    let shown = choices[..choices.len().min(MAX_CHOICES)].join(", ");
    Err(format!("the repository has backups of {} sources: choose with one of {shown}{more}", choices.len()).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn snapshot(id: &str, dataset: &str) -> SnapshotInfo {
        SnapshotInfo { id: id.into(), dataset: dataset.into(), paths: vec!["/p".into()], ..SnapshotInfo::default() }
    }

    #[test]
    fn a_restore_guesses_its_dataset_only_if_there_is_one() {
        let one = [snapshot("bb", "lab/doc"), snapshot("aa", "lab/doc")];
        let mixed = [snapshot("cc", "default/doc"), snapshot("bb", "lab/doc"), snapshot("aa", "")];
        let choose = |snapshots: &[SnapshotInfo], id: &str, from: &str| {
            let mut spec = DataRestoreSpec { snapshot: id.into(), from_dataset: from.into(), ..Default::default() };
            match set_origin(&mut spec, "default", snapshots) {
                Ok(chosen) => format!("{} {} {}", chosen.map_or("?", |it| &it.id), spec.dataset, spec.from_dataset),
                Err(refusal) => refusal.message,
            }
        };
        assert_eq!(choose(&one, "", ""), "bb doc lab/doc");
        assert_eq!(choose(&one, "a", ""), "aa doc lab/doc");
        assert_eq!(choose(&mixed, "", "doc"), "cc doc default/doc");
        assert_eq!(choose(&mixed[2..], "latest", ""), "aa restored ");
        assert_eq!(choose(&mixed, "ff", ""), "? restored ");
        assert!(choose(&mixed, "", "").ends_with("--from default/doc, --from lab/doc, --snapshot aa (/p)"));
        assert!(choose(&[], "", "").contains("no snapshot"));
    }
}
