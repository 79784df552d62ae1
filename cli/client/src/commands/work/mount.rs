//! `fluvial mount`, `fluvial unmount`: mount datasets on this machine.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use fluvial_base::helpers::text;
use fluvial_base::manifest::hash::Digest;
use fluvial_base::owner::Owner;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::models::Snapshot;
use fluvial_kinds::kinds::data::dataset::{Dataset, annotations};
use fluvial_kinds::kinds::data::datasetmount::{DatasetMount, DatasetMountPhase, DatasetMountSpec, DatasetMountStatus};
use fluvial_kinds::kinds::fleet::cachelocation::CacheLocation;
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterState};
use fluvial_kinds::resource::Resource as _;
use fluvial_mount::device::{FS_TYPE, mount_point, mounted_at};
use fluvial_mount::machine;
use fluvial_mount::placeholder::is_placeholder;
use fluvial_stores::access::mount_table::{MountLine, mounted_below};
use kube::Client;
use nix::unistd::{AccessFlags, Gid, Group, Uid, User, access};

use super::mount_models;
use crate::args::{Namespace, duration};
use crate::client::{self, JSON};
use crate::commands::data::dataset::{name_and_version, scanned};
use crate::kinds::in_path;
use crate::scans::scan_problem;
use crate::signals::shutdown_signal;
use crate::wait::{self, Check};
use crate::{objects, output};

/// The poll interval for checking that a mount still exists.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long the same problem may last before the command gives up. The agent itself would retry the mount forever.
const GIVE_UP_AFTER: Duration = Duration::from_secs(15);
/// How many digits of a hash a mount's name has: enough to tell the mounts of one dataset apart.
const NAME_DIGITS: usize = 8;
/// In place of the uid of a `DatasetMount`, matches every Fluvial mount.
const ANY_UID: &str = "";

#[derive(Debug, Args)]
pub struct Mount {
    /// With a number, tag or root after the @, the mount is read-only and stays at that version.
    #[arg(value_name = "DATASET[@REF]")]
    dataset: String,
    /// An empty or new directory.
    directory: PathBuf,
    /// Mount models by name, as a Hugging Face cache. DATASET is then a list such as org/name@v3,org/other.
    #[arg(long)]
    models: bool,
    /// The member that mounts it. Default: one on this machine, preferably with the dataset cached.
    #[arg(long)]
    cluster: Option<String>,
    /// The node to mount on. Default: the machine of the cluster's agent.
    #[arg(long)]
    node: Option<String>,
    /// Mount read-only even if the dataset is writable.
    #[arg(long)]
    read_only: bool,
    /// Who may enter and owns the files, by name or id. In writable folders, they keep their own owners.
    #[arg(long, value_name = "USER[:GROUP]", value_parser = owner)]
    owner: Option<Owner>,
    /// Let every user of the machine enter. Default: only you, or the --owner.
    #[arg(long)]
    allow_other: bool,
    #[command(flatten)]
    namespace: Namespace,
    /// Return once it is mounted. Otherwise the command waits, and unmounts on SIGINT or SIGTERM.
    #[arg(short, long)]
    detach: bool,
    /// How long to wait until it is mounted.
    #[arg(long, default_value = "2m", value_parser = duration)]
    timeout: Duration,
}

#[derive(Debug, Args)]
pub struct Unmount {
    /// The directory of a mount or of models, or the name of the DatasetMount.
    #[arg(value_name = "DIRECTORY|NAME")]
    what: String,
    #[command(flatten)]
    namespace: Namespace,
    /// Do not wait until what was written can be read as a version of the dataset.
    #[arg(long)]
    no_wait: bool,
    /// How long to wait until it is gone, and then for that version.
    #[arg(long, default_value = "1m", value_parser = duration)]
    timeout: Duration,
}

/// Parses `USER[:GROUP]`, each a numeric id or a name that this machine knows. The group defaults to the user's primary
/// group, or to the user id if the user is unknown here.
fn owner(text: &str) -> Result<Owner, String> {
    let (user, group) = text.split_once(':').unwrap_or((text, ""));
    // `u32::MAX` is -1 in system calls, where it means no owner.
    let parse_id = |text: &str| text.parse().ok().filter(|id| *id != u32::MAX);
    let account =
        parse_id(user).map_or_else(|| User::from_name(user), |uid| User::from_uid(Uid::from_raw(uid))).ok().flatten();
    let uid = parse_id(user).or(account.as_ref().map(|account| account.uid.as_raw()));
    let uid = uid.ok_or_else(|| format!("this machine has no user {user:?}: give a name, or ids as in 1000:1000"))?;
    if group.is_empty() {
        return Ok(Owner { uid, gid: account.map_or(uid, |account| account.gid.as_raw()) });
    }
    let gid = parse_id(group).or_else(|| Some(Group::from_name(group).ok()??.gid.as_raw()));
    Ok(Owner { uid, gid: gid.ok_or_else(|| format!("this machine has no group {group:?}"))? })
}

/// A dataset that the command is to mount.
struct Target {
    /// What messages call it.
    label: String,
    dataset: String,
    version: Option<String>,
    directory: PathBuf,
    /// Set if it is mounted as a model.
    snapshot: Option<Snapshot>,
}

/// A target whose `DatasetMount` exists.
struct Requested {
    target: Target,
    name: String,
    spec: DatasetMountSpec,
    /// Whether this command has created the `DatasetMount`.
    is_new: bool,
    is_forced_read_only: bool,
    /// Its status once it is mounted.
    status: DatasetMountStatus,
}

/// Creates a `DatasetMount`, or one for each model, and waits until all are mounted. Without `--detach`, then stays in
/// the foreground and unmounts on a signal.
pub(crate) async fn run(kubeconfig: Option<PathBuf>, arguments: Mount) -> Result<()> {
    // Catch signals from the start, so that an interrupt cannot end the process and leave a DatasetMount behind.
    let mut stop = std::pin::pin!(shutdown_signal()?);
    let client = client::connect(kubeconfig).await?;
    let namespace = in_path("namespace", arguments.namespace.of(&client))?.to_owned();
    let directory = std::path::absolute(&arguments.directory).context("reading the directory")?;
    let targets = Box::pin(find_targets(&client, &namespace, &arguments, &directory)).await?;

    let mut mounts = Vec::new();
    let mount_result = Box::pin(async {
        for target in targets {
            mounts.push(request(&client, &namespace, &arguments, &directory, target).await?);
        }
        for mount in &mut mounts {
            let status = tokio::select! {
                status = until_mounted(&client, &namespace, &mount.name, arguments.timeout) => status,
                () = &mut stop => Err(anyhow!("stopped before it was mounted")),
            };
            mount.status = status?;
        }
        for Requested { target, spec, .. } in &mounts {
            let Some(snapshot) = &target.snapshot else { continue };
            ensure!(
                spec.node.is_empty() || is_occupied(&target.directory, ANY_UID)?,
                "node {} is another machine: run --models on the machine that needs the models",
                spec.node
            );
            mount_models::publish(&directory, snapshot)?;
        }
        Ok(())
    })
    .await;
    if let Err(error) = mount_result {
        // Delete the DatasetMounts, or the agent would keep trying to mount after this command has failed. The models
        // of an earlier command stay.
        mounts.retain(|mount| mount.is_new || !arguments.models);
        delete_all(&client, &namespace, &mounts).await?;
        for mount in mounts.iter().filter(|_| arguments.models) {
            if until_gone(&mount.target.directory, ANY_UID, GIVE_UP_AFTER).await.is_ok() {
                mount_models::remove(&mount.target.directory);
            }
        }
        return Err(error);
    }
    for mount in &mounts {
        report_mounted(&mount.target.label, &mount.spec, &mount.status, mount.is_forced_read_only)?;
    }
    if arguments.models {
        eprintln!("programs find the models with HF_HUB_CACHE={} and HF_HUB_OFFLINE=1", directory.display());
    }
    if arguments.detach {
        return Ok(());
    }
    Box::pin(stay(&client, &namespace, mounts, stop, arguments.timeout)).await
}

/// The dataset or the models that the arguments name.
async fn find_targets(client: &Client, namespace: &str, arguments: &Mount, directory: &Path) -> Result<Vec<Target>> {
    if arguments.models {
        let target = |model: mount_models::Model| Target {
            label: format!("{} ({}@{})", model.name, model.dataset, model.version),
            dataset: model.dataset,
            version: Some(model.version.to_string()),
            directory: directory.join(model.snapshot.files_path()),
            snapshot: Some(model.snapshot),
        };
        return Ok(mount_models::find(client, namespace, &arguments.dataset).await?.into_iter().map(target).collect());
    }
    let (dataset, version) = name_and_version(&arguments.dataset, None)?;
    objects::check_exists::<Dataset>(client, namespace, dataset).await?;
    crate::commands::common::times::explain_time(client, namespace, (dataset, version)).await;
    Ok(vec![Target {
        label: arguments.dataset.clone(),
        dataset: dataset.to_owned(),
        version: version.map(str::to_owned),
        directory: directory.to_owned(),
        snapshot: None,
    }])
}

/// Chooses the cluster for a target, and creates its `DatasetMount`. `top` is the directory of the arguments.
async fn request(client: &Client, namespace: &str, arguments: &Mount, top: &Path, target: Target) -> Result<Requested> {
    let Target { label, dataset, version, directory, snapshot } = &target;
    let Some(directory_text) = directory.to_str() else { bail!("directory {}: it is not UTF-8", directory.display()) };

    // Choose the cluster that mounts: the one given, or else the best of those whose agents run on this machine.
    let clusters_here = match local_clusters(client, namespace, dataset, States::Ready).await {
        // With --cluster or --node, the local clusters are needed only for the early check of the directory below.
        Err(_) if arguments.node.is_some() || (arguments.cluster.is_some() && snapshot.is_none()) => Vec::new(),
        clusters_here => clusters_here?,
    };
    let cluster = match &arguments.cluster {
        Some(cluster) => objects::check_exists::<Cluster>(client, "", cluster).await.map(|()| cluster.clone())?,
        None if arguments.node.is_some() => only_cluster(client).await?,
        None => {
            let allowed_clusters =
                clusters_allowing_directory(client, namespace, dataset, directory_text, &clusters_here).await;
            best_cluster(client, namespace, dataset, allowed_clusters).await?
        }
    };
    // The directory can be checked only if the mount will be on this machine.
    let is_here = clusters_here.contains(&cluster) && arguments.node.is_none();
    if let Some(snapshot) = snapshot {
        ensure!(
            is_here || arguments.node.is_some(),
            "no Ready agent of {cluster} runs here: run --models on the machine that needs the models, on a node with --node"
        );
        mount_models::prepare(top, snapshot)?;
    }
    if is_here {
        check_directory(directory)?;
    }
    if let Some(problem) = scan_problem(client, namespace, dataset).await
        && version.is_none()
    {
        eprintln!("dataset \"{label}\": {}", text::plain(&problem));
    }

    let spec = DatasetMountSpec {
        dataset: dataset.clone(),
        version: version.clone().unwrap_or_default(),
        cluster,
        directory: directory_text.to_owned(),
        node: arguments.node.clone().unwrap_or_default(),
        read_only: arguments.read_only || version.is_some(),
        owner: arguments.owner,
        caller: is_here.then(|| Owner { uid: Uid::current().as_raw(), gid: Gid::current().as_raw() }),
        allow_other: arguments.allow_other,
    };
    let name = mount_name(&spec);
    let (is_new, is_forced_read_only) = match create(client, namespace, &name, &spec).await {
        // A user with whom the dataset is only shared may not write to it, so try again read-only.
        Err(error) if client::is_forbidden(&error) && !spec.read_only => {
            (create(client, namespace, &name, &DatasetMountSpec { read_only: true, ..spec.clone() }).await?, true)
        }
        created => (created?, false),
    };
    Ok(Requested { target, name, spec, is_new, is_forced_read_only, status: DatasetMountStatus::default() })
}

/// Lasts as long as the mounts: until `stop`, which unmounts them, or until someone else has unmounted them all.
async fn stay(
    client: &Client,
    namespace: &str,
    mut mounts: Vec<Requested>,
    mut stop: impl Future<Output = ()> + Unpin,
    limit: Duration,
) -> Result<()> {
    while !mounts.is_empty() {
        tokio::select! {
            () = &mut stop => break,
            () = tokio::time::sleep(POLL_INTERVAL) => {}
        }
        for mount in std::mem::take(&mut mounts) {
            // Ignore errors: the mount keeps working while the hub is unavailable.
            if let Ok(None) = objects::get::<DatasetMount>(client, namespace, &mount.name).await {
                output::print(&format!("{} was unmounted from {}", mount.spec.dataset, mount.spec.directory))?;
            } else {
                mounts.push(mount);
            }
        }
    }
    delete_all(client, namespace, &mounts).await?;
    for Requested { target, name, spec, status, .. } in mounts {
        until_gone(&target.directory, ANY_UID, limit).await?;
        if target.snapshot.is_some() {
            mount_models::remove(&target.directory);
        }
        let mount = DatasetMount { status: Some(status), ..DatasetMount::new(namespace, &name, spec) };
        wait_for_writes_in_version(client, &mount, limit).await;
    }
    Ok(())
}

async fn delete_all(client: &Client, namespace: &str, mounts: &[Requested]) -> Result<()> {
    for mount in mounts {
        delete(client, namespace, &mount.name).await?;
    }
    Ok(())
}

/// Says where the dataset is mounted and, if the user cannot write there, why not.
fn report_mounted(
    dataset: &str,
    spec: &DatasetMountSpec,
    status: &DatasetMountStatus,
    is_forced_read_only: bool,
) -> Result<()> {
    let remark = if status.message.is_empty() { String::new() } else { format!(" ({})", status.message) };
    let by =
        if spec.node.is_empty() { spec.cluster.clone() } else { format!("node {} of {}", spec.node, spec.cluster) };
    output::print(&format!("{dataset} is mounted at {} by {by}: {}{remark}", spec.directory, status.mode))?;
    if is_forced_read_only {
        eprintln!("it is read-only: you are not allowed to write to this dataset");
    } else if !spec.read_only && !status.read_only_reason.is_empty() {
        eprintln!("it is read-only: {}", text::plain(&status.read_only_reason));
    }
    let directory = Path::new(&spec.directory);
    if status.mode == "read-write" && access(directory, AccessFlags::W_OK) == Err(nix::errno::Errno::EACCES) {
        let uid = nix::unistd::getuid();
        eprintln!("you may not write to its top directory; to own the files of a bucket, mount it with --owner {uid}");
    }
    Ok(())
}

/// Deletes the `DatasetMount` with the given name or directory, or those of the models in that directory. Waits until
/// they are unmounted and their writes are in a version.
pub(crate) async fn unmount(client: &Client, arguments: Unmount) -> Result<()> {
    let namespace = in_path("namespace", arguments.namespace.of(client))?.to_owned();
    let directory = std::path::absolute(&arguments.what).context("reading the directory")?;
    let mut mounts = Vec::from_iter(find_mount(client, &namespace, &arguments.what, &directory).await?);
    // Listing a mount of another namespace could block.
    let may_have_models = mounts.is_empty() && !is_occupied(&directory, ANY_UID)?;
    let snapshots = if may_have_models { mount_models::snapshots_in(&directory) } else { Vec::new() };
    for snapshot in &snapshots {
        mounts.extend(find_mount(client, &namespace, &snapshot.to_string_lossy(), snapshot).await?);
    }
    ensure!(
        !mounts.is_empty(),
        "nothing is mounted at \"{}\", and no DatasetMount of namespace {namespace} has this name",
        arguments.what
    );

    for (mount, _) in &mounts {
        delete(client, &namespace, &mount.metadata.name).await?;
    }
    for (mount, is_local) in &mounts {
        if *is_local {
            until_gone(Path::new(&mount.spec.directory), &mount.metadata.uid, arguments.timeout).await?;
        }
        if !arguments.no_wait {
            wait_for_writes_in_version(client, mount, arguments.timeout).await;
        }
        output::print(&format!("{} is unmounted from {}", mount.spec.dataset, mount.spec.directory))?;
    }
    for snapshot in &snapshots {
        mount_models::remove(snapshot);
    }
    Ok(())
}

/// Finds the mount with this name, or the one at this directory on this machine. Also returns whether it is on this
/// machine.
async fn find_mount(
    client: &Client,
    namespace: &str,
    name_or_directory: &str,
    directory: &Path,
) -> Result<Option<(DatasetMount, bool)>> {
    let mounts = match objects::list::<DatasetMount>(client, namespace).await {
        Err(error) if client::is_forbidden(&error) => {
            find_mounts_without_listing(client, namespace, name_or_directory, directory).await?
        }
        mounts => mounts?,
    };
    let mut chosen_mount = None;
    for mount in mounts {
        let has_name = mount.metadata.name == name_or_directory;
        if !has_name && Path::new(&mount.spec.directory) != directory {
            continue;
        }
        let clusters_here = local_clusters(client, namespace, &mount.spec.dataset, States::Any).await?;
        // This may also be a node, where the cluster's agent does not run.
        let is_mounted_here = is_occupied(Path::new(&mount.spec.directory), &mount.metadata.uid)?;
        let is_local = is_mounted_here || clusters_here.contains(&mount.spec.cluster);
        // If several DatasetMounts name this directory, choose the one that is actually mounted there.
        if has_name || is_mounted_here || (is_local && chosen_mount.is_none()) {
            chosen_mount = Some((mount, is_local));
        }
    }
    Ok(chosen_mount)
}

/// Waits until the writes of an unmounted mount are in a version of the dataset. A failure is only a warning, since the
/// unmount itself has succeeded.
async fn wait_for_writes_in_version(client: &Client, mount: &DatasetMount, limit: Duration) {
    let could_write = |status: &DatasetMountStatus| {
        matches!(status.phase, DatasetMountPhase::Mounted | DatasetMountPhase::Unreachable)
            && status.mode == "read-write"
            && status.read_only_reason.is_empty()
    };
    if mount.status.as_ref().is_some_and(could_write)
        && let Err(error) = Box::pin(scan_writes(client, &mount.metadata.namespace, &mount.spec.dataset, limit)).await
    {
        eprintln!("warning: what was written is at the sources, but may not be in a version yet: {error:#}");
    }
}

/// Requests a scan and waits for it, because the mount's last writes may never have been reported to the hub.
async fn scan_writes(client: &Client, namespace: &str, dataset: &str, limit: Duration) -> Result<()> {
    let status = objects::get::<Dataset>(client, namespace, dataset).await?.and_then(|dataset| dataset.status);
    // A scan would replace a version that came from elsewhere, such as a restore. So skip the scan for such a version,
    // unless a change to the sources has been reported since.
    if status
        .is_none_or(|status| status.scanned_root.is_none() && status.scan.source_changes == status.scan.listed_changes)
    {
        return Ok(());
    }
    let request = jiff::Timestamp::now().to_string();
    let patch = serde_json::json!({ "metadata": { "annotations": { annotations::REQUESTED: request } } });
    client::patch(client, &crate::commands::data::dataset::path(namespace, dataset)?, &patch).await?;
    scanned(client, namespace, dataset, limit, &request).await.map(drop)
}

/// A deterministic name for a dataset's mount at one directory of one machine.
fn mount_name(spec: &DatasetMountSpec) -> String {
    let node = if spec.node.is_empty() { String::new() } else { format!("\0{}", spec.node) };
    let text = format!("{}\0{}{node}", spec.cluster, spec.directory);
    let hash = Digest::of(text.as_bytes()).to_string();
    format!("{}-{}", spec.dataset, &hash[..NAME_DIGITS])
}

/// Finds mounts by name or directory, for a user who may not list DatasetMounts. For a directory, the kernel's mount
/// table names the dataset, from which the mount's name is derived.
async fn find_mounts_without_listing(
    client: &Client,
    namespace: &str,
    name_or_directory: &str,
    directory: &Path,
) -> Result<Vec<DatasetMount>> {
    let resolved_directory = mount_point(directory).unwrap_or_else(|_| directory.to_owned());
    let table_entry = mounted_at(&resolved_directory).context("reading the mount table")?.filter(is_ours);
    let mut names = Vec::new();
    // In the mount table, the source of a mount is `NAMESPACE/DATASET@UID`.
    if let Some(dataset) = table_entry.as_ref().and_then(|table_entry| table_entry.source.split(['/', '@']).nth(1)) {
        // The name depends on whether the user wrote the directory with a trailing slash, so try both.
        let without_slash = directory.to_string_lossy().trim_end_matches('/').to_owned();
        for cluster in local_clusters(client, namespace, dataset, States::Any).await? {
            let spec = DatasetMountSpec { dataset: dataset.to_owned(), cluster, ..DatasetMountSpec::default() };
            names.extend(
                [without_slash.clone(), format!("{without_slash}/")]
                    .map(|directory| mount_name(&DatasetMountSpec { directory, ..spec.clone() })),
            );
        }
    } else if in_path("mount", name_or_directory).is_ok() {
        names.push(name_or_directory.to_owned());
    }
    let mut mounts = Vec::new();
    for name in names {
        mounts.extend(objects::get::<DatasetMount>(client, namespace, &name).await?);
    }
    Ok(mounts)
}

/// Fails if `directory` is a file or is not empty, which this machine's agent would reject later. A missing directory
/// or an existing Fluvial mount passes.
fn check_directory(directory: &Path) -> Result<()> {
    let resolved = mount_point(directory).unwrap_or_else(|_| directory.to_owned());
    if mounted_at(&resolved).context("reading the mount table")?.is_some_and(|line| line.fs_type == FS_TYPE) {
        return Ok(());
    }
    let shown = directory.display();
    match std::fs::read_dir(directory).map(|mut entries| entries.next()) {
        Ok(Some(_)) => {
            bail!("{shown} is not empty, and a mount would hide its files: choose an empty or new directory")
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => bail!("{shown} is not a directory"),
        _ => Ok(()),
    }
}

/// Which clusters to look for. New mounts need a Ready one; existing mounts outlive their agent's session.
#[derive(Clone, Copy, PartialEq, Eq)]
enum States {
    Ready,
    Any,
}

/// The names of the clusters whose agents run on this machine and see the same mounts as this process. `namespace` and
/// `dataset` serve only for a user who may not list clusters.
async fn local_clusters(client: &Client, namespace: &str, dataset: &str, states: States) -> Result<Vec<String>> {
    let machine = machine::id();
    let any_state = states == States::Any;
    let mut here = match objects::list::<Cluster>(client, "").await {
        // A user who may not list clusters can still get these names through a dataset that they may read.
        Err(error) if client::is_forbidden(&error) => {
            let path = format!("{}/clusters", crate::commands::data::dataset::path(namespace, dataset)?);
            let query = [("machine", machine.as_str()), ("anyState", if any_state { "true" } else { "false" })];
            let answer = client::get(client, &client::with_query(&path, query), JSON).await;
            return serde_json::from_value(answer?["items"].take()).context("reading the hub's response");
        }
        clusters => clusters?,
    };
    here.retain(|cluster| {
        cluster.machine() == Some(machine.as_str()) && (any_state || cluster.state() == ClusterState::Ready)
    });
    Ok(here.into_iter().map(|cluster| cluster.metadata.name).collect())
}

/// Narrows `clusters` to those on which the user may mount in `directory`, by dry runs. If none allows it, returns all,
/// so that the real request reports the refusal.
async fn clusters_allowing_directory(
    client: &Client,
    namespace: &str,
    dataset: &str,
    directory: &str,
    clusters: &[String],
) -> Vec<String> {
    if clusters.len() <= 1 {
        return clusters.to_vec();
    }
    let path = client::with_query(&objects::path(&DatasetMount::INFO, namespace, None), [("dryRun", "All")]);
    let mut granted = Vec::new();
    for cluster in clusters {
        let dataset = dataset.to_owned();
        let directory = directory.to_owned();
        let spec =
            DatasetMountSpec { dataset, cluster: cluster.clone(), directory, read_only: true, ..Default::default() };
        let trial = serde_json::json!(DatasetMount::new(namespace, &mount_name(&spec), spec));
        if !client::post(client, &path, &trial).await.is_err_and(|error| client::is_forbidden(&error)) {
            granted.push(cluster.clone());
        }
    }
    if granted.is_empty() { clusters.to_vec() } else { granted }
}

/// Returns the cluster among `names` that has cached the most bytes of the dataset. A tie goes to the first by name.
/// Fails if `names` is empty.
async fn best_cluster(client: &Client, namespace: &str, dataset: &str, mut names: Vec<String>) -> Result<String> {
    names.sort();
    let mut best: Option<(u64, String)> = None;
    for name in names {
        let location = match objects::get::<CacheLocation>(client, namespace, &format!("{dataset}.{name}")).await {
            Err(error) if client::is_forbidden(&error) => None,
            location => location?,
        };
        let cached_bytes = location.and_then(|location| location.status).map_or(0, |status| status.cached_bytes);
        if best.as_ref().is_none_or(|(most_bytes, _)| cached_bytes > *most_bytes) {
            best = Some((cached_bytes, name));
        }
    }
    match best {
        Some((_, name)) => Ok(name),
        None => bail!(
            "no member agent runs on this machine: start one with `fluvial member join` and `fluvial member run`, \
             or use --cluster to name the member to mount on"
        ),
    }
}

/// The only cluster that the user can see, to which a `--node` must then belong.
async fn only_cluster(client: &Client) -> Result<String> {
    match objects::list_visible::<Cluster>(client).await?.as_slice() {
        [cluster] => Ok(cluster.metadata.name.clone()),
        clusters => bail!("there are {} clusters: use --cluster to name the one that has the node", clusters.len()),
    }
}

/// Creates the `DatasetMount`. Returns false if one with the same spec exists already.
async fn create(client: &Client, namespace: &str, name: &str, spec: &DatasetMountSpec) -> Result<bool> {
    if let Some(existing) = objects::get::<DatasetMount>(client, namespace, name).await? {
        // This annotation marks the mount of a guest, who may only mount a shared dataset read-only.
        let is_guest_mount = existing.metadata.annotations.contains_key("fluvial.io/mounted-by");
        // A mount that names no caller is that of the agent's user, who is root.
        let caller = spec.caller.filter(|caller| caller.uid != 0 || existing.spec.caller.is_some());
        let spec = DatasetMountSpec { read_only: spec.read_only || is_guest_mount, caller, ..spec.clone() };
        if existing.spec == spec && existing.metadata.deletion_timestamp.is_none() {
            return Ok(false);
        }
        bail!("DatasetMount {name} already exists for another mount: delete it with `fluvial unmount {name}`");
    }
    let object =
        serde_json::to_value(DatasetMount::new(namespace, name, spec.clone())).context("writing it as JSON")?;
    let path = objects::path(&DatasetMount::INFO, namespace, None);
    client::create(client, &path, &object).await?;
    Ok(true)
}

/// Deletes the `DatasetMount`. One that is already gone counts as success.
async fn delete(client: &Client, namespace: &str, name: &str) -> Result<()> {
    let path = objects::path(&DatasetMount::INFO, namespace, Some(name));
    match client::delete(client, &path).await {
        Err(failure) if !failure.is_not_found() => Err(failure.into()),
        _ => Ok(()),
    }
}

/// Waits until the mount is ready, and returns its status.
///
/// Fails if the mount fails or is deleted, if one problem lasts longer than `GIVE_UP_AFTER`, or after `limit`.
async fn until_mounted(client: &Client, namespace: &str, name: &str, limit: Duration) -> Result<DatasetMountStatus> {
    let mut last_message = String::new();
    let wait_result = wait::until(limit, async |wait| {
        let Some(mount) = objects::get::<DatasetMount>(client, namespace, name).await? else {
            bail!("DatasetMount {name} was deleted")
        };
        let status = mount.status.unwrap_or_default();
        last_message.clone_from(&status.message);
        match status.phase {
            DatasetMountPhase::Mounted => Ok(Check::Done(status)),
            DatasetMountPhase::Failed => bail!("{}", std::mem::take(&mut last_message)),
            phase => {
                // An engine can take minutes to start. That counts as a failure only once one of its components has
                // exited.
                let is_starting = last_message.is_empty()
                    || (status.reason == Reason::EngineNotReady && !last_message.contains(" exited"));
                if phase == DatasetMountPhase::Mounting && !is_starting && wait.lasted(&last_message) > GIVE_UP_AFTER {
                    bail!("it has been failing for {GIVE_UP_AFTER:?}");
                }
                Ok(Check::Waiting(last_message.clone()))
            }
        }
    })
    .await;
    let timeout_error =
        |_| anyhow!("the mount is not done after {limit:?}, and is given up; --timeout allows more time");
    let mount_result = wait_result.and_then(|outcome| outcome.map_err(timeout_error));
    if last_message.is_empty() {
        mount_result
    } else {
        mount_result.with_context(|| format!("mounting: {last_message}"))
    }
}

/// Whether an entry of the mount table is a Fluvial mount or its placeholder.
fn is_ours(line: &MountLine) -> bool {
    line.fs_type == FS_TYPE || is_placeholder(line)
}

/// Whether the mount with this uid, or its placeholder, is at the directory. An empty uid stands for any mount.
fn is_occupied(directory: &Path, uid: &str) -> Result<bool> {
    let resolved = mount_point(directory).unwrap_or_else(|_| directory.to_owned());
    let lines = mounted_below(&resolved).context("reading the mount table")?;
    Ok(lines.iter().any(|line| line.directory == resolved && is_ours(line) && line.source.ends_with(uid)))
}

/// Waits until the mount table no longer shows the mount with this `uid` at `directory`. Fails after `limit`.
async fn until_gone(directory: &Path, uid: &str, limit: Duration) -> Result<()> {
    let gone =
        wait::until(limit, async |_| Ok(if is_occupied(directory, uid)? { Check::QUIET } else { Check::Done(()) }));
    gone.await?
        .map_err(|_| anyhow!("{} is still mounted after {limit:?}: its agent may be disconnected", directory.display()))
}
