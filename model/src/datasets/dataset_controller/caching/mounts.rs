//! ③⑧ Assignments and status for the mounts of a dataset.

use fluvial_base::cache::DatasetKey;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountPhase, DatasetMountStatus};
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::uri::{Uri, redacted};

use super::mountable::{can_mount, is_of_earlier_dataset, live, takes_precedence};
use super::pins::{self, Pins};
use super::routes::{Route, Routes};
use super::writes::{self, Refusal, WriteTargets};
use super::{early_mounts, followed, runtimes};
use crate::datasets::dataset_controller::context::{Inputs, Plan, WorkById, report};
use crate::datasets::unlisted;
use crate::engines::definition::Access;
use crate::protocol::desired::{Endpoint, MountWork, PausedWork, Work};
use crate::protocol::report::{MountReport, Report};
use crate::routing::route;
use crate::tenancy::residency::Boundary;

/// Assigns each live mount with its version, and computes the status of every mount.
pub(crate) fn plan(inputs: &Inputs<'_>, routes: &Routes<'_>, pins: &Pins<'_>, next: &mut Plan) {
    if inputs.mounts.is_empty() {
        return;
    }
    let sources = route::sources(&routes.dataset, inputs.storages);
    for mount in inputs.mounts {
        let cluster = &mount.spec.cluster;
        let mut status = DatasetMountStatus {
            observed_generation: mount.metadata.generation,
            reason: Reason::Unset,
            ..mount.status.clone().unwrap_or_default()
        };
        let waits = |message: String| (DatasetMountPhase::Pending, message);
        let fails = |message: String| (DatasetMountPhase::Failed, message);
        let followed = followed::find(inputs, routes, &sources, cluster);
        let conflict = conflicting_mount(inputs, mount);
        let engine = runtimes::assigned(next, cluster);
        status.read_only_reason = writes::read_only_reason(inputs, mount, engine).unwrap_or_default();
        // A mount normally shows one version from the native cache, and `targets` is `None`. It instead works directly
        // on targets if it is writable, or if its engine has its own cache.
        let targets = match engine {
            Some((engine, access)) if access != Access::Cached || writes::wants_to_write(inputs, mount) => {
                Some(writes::through_engine(inputs, engine, mount))
            }
            _ => writes::wants_to_write(inputs, mount).then(|| writes::write_targets(inputs, &next.status, mount)),
        };
        // The first arm that applies decides. Obstacles that affect any mount come first. Then come the three kinds of
        // mount: one of a named version, one with write targets, and a read-only one that tracks the current version.
        let phase_and_message = match (inputs.clusters.get(cluster), &followed) {
            _ if is_of_earlier_dataset(mount, inputs.dataset) => fails("its dataset was deleted".to_owned()),
            (None, ..) => waits(format!("cluster \"{cluster}\" is not registered")),
            (Some(member), ..) if !can_mount(member) => {
                fails(format!("cluster \"{cluster}\" is leaving, or mounts datasets only into pods"))
            }
            _ if let Some(other) = conflict => {
                fails(format!("mount \"{}\" already uses this directory", other.metadata.name))
            }
            _ if !mount.spec.version.is_empty() => assign_pinned(inputs, pins, next, mount, &mut status),
            _ if (targets.is_some() || matches!(followed, Some(Err(_))))
                && let Some(advice) = missing_engine(inputs, next, cluster) =>
            {
                fails(advice)
            }
            _ if let Some(targets) = targets => match targets {
                Err(Refusal::Waits(message)) => waits(message),
                Err(Refusal::Fails(message) | Refusal::NoVersion(_, message)) => fails(message),
                Ok(targets) if mount.spec.owner.is_some() && targets.endpoints.iter().all(has_owners) => fails(
                    "an owner applies only to buckets and to read-only mounts of the native cache; in a folder, use chown"
                        .to_owned(),
                ),
                Ok(targets) => {
                    let work = Work::Mount(with_targets(inputs, next, mount, targets, engine.is_some()));
                    assign(inputs, next, mount, work, &mut status)
                }
            },
            (_, None) => assign_early(inputs, next, mount, &mut status),
            (_, Some(Err(why))) => fails(why.clone()),
            (_, Some(Ok(followed))) => {
                let work = Work::Mount(read_only(inputs, next, mount, &followed.root));
                let reported_state = assign(inputs, next, mount, work, &mut status);
                // A working mount of an outdated version says why it does not show the current one.
                match (once_readable(mount, Some(&followed.route), reported_state), &followed.outdated) {
                    ((DatasetMountPhase::Mounted, _), Some(why)) => (DatasetMountPhase::Mounted, why.clone()),
                    (reported_state, _) => reported_state,
                }
            }
        };
        (status.phase, status.message) = phase_and_message;
        next.mounts.insert(mount.metadata.name.clone(), status);
    }
}

/// Assigns a mount of a dataset without a version, if it may begin before the scan ends. Returns the mount's phase and
/// message.
fn assign_early(
    inputs: &Inputs<'_>,
    next: &mut Plan,
    mount: &DatasetMount,
    status: &mut DatasetMountStatus,
) -> (DatasetMountPhase, String) {
    let waiting = unlisted::waiting_message(&next.status);
    let Some(sources) = early_mounts::sources(inputs, next, mount) else {
        return (DatasetMountPhase::Pending, waiting);
    };
    let work = Work::Mount(MountWork { sources, ..from_spec(inputs.dataset.work_key(), mount) });
    match assign(inputs, next, mount, work, status) {
        (DatasetMountPhase::Mounted, _) => {
            (DatasetMountPhase::Mounted, format!("files can be opened, but listings are {waiting}"))
        }
        // The agent lets the mount of a small dataset wait.
        (DatasetMountPhase::Mounting, message) if message.is_empty() => (DatasetMountPhase::Pending, waiting),
        reported => reported,
    }
}

/// Assigns a mount that names a version, unless that version cannot be served. Returns the mount's phase and message.
fn assign_pinned(
    inputs: &Inputs<'_>,
    pins: &Pins<'_>,
    next: &mut Plan,
    mount: &DatasetMount,
    status: &mut DatasetMountStatus,
) -> (DatasetMountPhase, String) {
    match pins.mounts.get(mount.metadata.name.as_str()) {
        None => (DatasetMountPhase::Pending, "it is being deleted".to_owned()),
        Some(Err(Refusal::Waits(message))) => (DatasetMountPhase::Pending, message.clone()),
        Some(Err(Refusal::Fails(message))) => (DatasetMountPhase::Failed, message.clone()),
        Some(Err(Refusal::NoVersion(reason, message))) => {
            status.reason = reason.clone();
            (DatasetMountPhase::Failed, message.clone())
        }
        Some(Ok(pin)) => {
            let root = pins::mounted_root(mount, pin);
            let work = Work::Mount(MountWork { pinned: true, ..read_only(inputs, next, mount, root) });
            let reported = assign(inputs, next, mount, work, status);
            status.version = Some(pin.number);
            status.root = Some(root.clone());
            once_readable(mount, pins.route(&mount.spec.cluster, pin.number), reported)
        }
    }
}

/// Whether the files at a write target have owners of their own, unlike the objects in a bucket.
fn has_owners(target: &Endpoint) -> bool {
    target.uri.is_folder() || target.uri.is_engine()
}

/// Adjusts the `reported` phase and message of a mount whose route has an obstacle. A new mount counts as mounted only
/// once its route works, so that no job starts on files that it cannot read.
fn once_readable(
    mount: &DatasetMount,
    route: Option<&Route>,
    reported: (DatasetMountPhase, String),
) -> (DatasetMountPhase, String) {
    let was_mounted = mount.status.as_ref().is_some_and(|status| status.phase == DatasetMountPhase::Mounted);
    match (reported.0, route.and_then(|route| route.obstacle.clone())) {
        (DatasetMountPhase::Mounted, Some(why)) if was_mounted => (DatasetMountPhase::Mounted, why),
        (DatasetMountPhase::Mounted, Some(why)) => (DatasetMountPhase::Mounting, why),
        _ => reported,
    }
}

/// The part of a mount's assignment that follows from its spec alone.
fn from_spec(dataset: DatasetKey, mount: &DatasetMount) -> MountWork {
    MountWork {
        dataset,
        mount: mount.metadata.uid.clone(),
        reader: mount.metadata.creator().unwrap_or_default().to_owned(),
        directory: mount.spec.directory.clone(),
        node: mount.spec.node.clone(),
        owner: mount.spec.owner,
        caller: mount.spec.caller,
        allow_other: mount.spec.allow_other,
        ..MountWork::default()
    }
}

/// The assignment of a mount that is writable, or that forwards to the mount of an external engine.
fn with_targets(
    inputs: &Inputs<'_>,
    next: &Plan,
    mount: &DatasetMount,
    targets: WriteTargets,
    has_engine: bool,
) -> MountWork {
    MountWork {
        write_targets: targets.endpoints,
        read_only_paths: targets.read_only_paths,
        hold: if has_engine { None } else { next.status.write_hold.as_ref().map(|hold| hold.id.clone()) },
        ..from_spec(inputs.dataset.work_key(), mount)
    }
}

/// The assignment of a read-only mount that shows the version `root` from the native cache.
fn read_only(inputs: &Inputs<'_>, next: &Plan, mount: &DatasetMount, root: &str) -> MountWork {
    MountWork { root: root.to_owned(), top_mode: next.status.top_mode, ..from_spec(inputs.dataset.work_key(), mount) }
}

/// Advice for the user if only an external engine can read the dataset's sources, and no engine serves the dataset in
/// this cluster.
fn missing_engine(inputs: &Inputs<'_>, next: &Plan, cluster: &str) -> Option<String> {
    let source = inputs.dataset.sources().iter().find(|source| Uri::parse(&source.mount_point).is_err())?;
    next.status.engine_in(cluster).is_none().then(|| {
        let remedy = if inputs.runtimes.is_empty() && next.status.engines.is_empty() {
            "create a runtime with the dataset's name"
        } else {
            "enable the runtime's engine there; the dataset's Engine condition has details"
        };
        let source = redacted(&source.mount_point);
        format!("{source} needs an engine, and none serves the dataset in cluster \"{cluster}\": {remedy}")
    })
}

/// Builds a paused assignment for a mount that still exists but cannot be served, so that the agent keeps programs from
/// using the empty mount point.
///
/// Returns `None` if the directory is to be released instead: the mount is being deleted, the cluster cannot mount, or
/// the namespace's grants refuse the mount.
pub fn paused_mount(mount: &DatasetMount, cluster: &Cluster, boundary: &Boundary<'_>) -> Option<Work> {
    // The key has no uid, because the dataset may have been deleted.
    let dataset = DatasetKey {
        namespace: mount.metadata.namespace.clone(),
        name: mount.spec.dataset.clone(),
        uid: String::new(),
    };
    let mount_work = Box::new(Work::Mount(MountWork {
        reader: String::new(),
        folder_access: boundary.folder_access(&mount.spec.cluster),
        ..from_spec(dataset, mount)
    }));
    if mount.metadata.deletion_timestamp.is_some()
        || !can_mount(cluster)
        || boundary.refusal(&mount.spec.cluster, &mount_work).is_some()
    {
        return None;
    }
    Some(Work::Paused(PausedWork { paused: mount_work, without_secrets: false }))
}

/// Assigns the mount to its cluster, and returns its reported phase and message.
fn assign(
    inputs: &Inputs<'_>,
    next: &mut Plan,
    mount: &DatasetMount,
    work: Work,
    status: &mut DatasetMountStatus,
) -> (DatasetMountPhase, String) {
    let mount_report = match report(inputs, &mount.spec.cluster, &work) {
        Some(Report::Mount(mount_report)) => Some(mount_report.clone()),
        _ => None,
    };
    if mount.metadata.deletion_timestamp.is_none() {
        next.assignments.insert((mount.spec.cluster.clone(), WorkById(work)));
    }
    let (phase, message) = mount_report
        .map_or((DatasetMountPhase::Mounting, String::new()), |mount_report| apply_report(status, mount_report));
    (phase, inputs.clusters.get(&mount.spec.cluster).and_then(Cluster::upgrade_advice).unwrap_or(message))
}

/// Another mount of the dataset on the same directory that takes precedence, if any.
fn conflicting_mount<'a>(inputs: &Inputs<'a>, mount: &DatasetMount) -> Option<&'a DatasetMount> {
    let directory = |mount: &DatasetMount| mount.spec.directory.trim_end_matches('/').to_owned();
    live(inputs).find(|other| {
        let machine = |mount: &DatasetMount| (mount.spec.cluster.clone(), mount.spec.node.clone());
        machine(other) == machine(mount) && directory(other) == directory(mount) && takes_precedence(other, mount)
    })
}

/// Copies an agent's report into a mount's status, and returns the phase and message that follow from the report.
fn apply_report(status: &mut DatasetMountStatus, report: MountReport) -> (DatasetMountPhase, String) {
    status.root = Some(report.root).filter(|root| !root.is_empty());
    if status.version.is_some() && status.unreadable.is_empty() {
        status.unreadable = report.unreadable;
    }
    status.process = report.process;
    status.mode = match (report.mounted, report.passthrough) {
        (false, _) => String::new(),
        (true, _) if report.writable => "read-write".to_owned(),
        (true, true) => "passthrough".to_owned(),
        (true, false) => "daemon".to_owned(),
    };
    match report.problem {
        Some(problem) => {
            let phase = if problem.retrying { DatasetMountPhase::Mounting } else { DatasetMountPhase::Failed };
            let message = format!("{}: {}", problem.reason, problem.message);
            status.reason = problem.reason;
            (phase, message)
        }
        None if report.mounted => (DatasetMountPhase::Mounted, report.remark),
        None => (DatasetMountPhase::Mounting, String::new()),
    }
}
