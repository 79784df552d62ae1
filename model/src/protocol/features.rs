//! ④ Feature negotiation. Agents ignore fields that they do not know, so without it an old agent would do only part of
//! newer work.
//!
//! A field or kind of work that an agent must not ignore gets a constant here, a place in `SUPPORTED` and a case in
//! [`needed`]. Sessions, the ledger and the planner do the rest. A name is never reused or given a wider meaning.

use std::collections::BTreeSet;

use crate::backends;
use crate::copy_options::CopyOptions;
use crate::kinds::Cluster;
use crate::protocol::desired::{Endpoint, Pass, Relocation, RestoreWork, Task, Work};
use crate::transfer::MirrorRules;

/// Writes that the hub forwards from a client to an agent, without a mount.
pub const DIRECT_WRITES: &str = "direct-writes";
/// Copies that are updated in place, and their verification.
pub const SYNC: &str = "sync";
/// The option `deleteForeign` of a sync.
pub const DELETE_FOREIGN: &str = "delete-foreign";
/// The agent applies `deleteForeign` only outside tables and claims, and within the limit on deletions.
///
/// An agent or exporter with this feature also copies links that point outside their folder. One without it skips such
/// links and reports them.
pub const EXACT_MIRRORS: &str = "exact-mirrors";
/// The option `serverSide` of a sync.
pub const SERVER_SIDE: &str = "server-side";
/// The option `keepOwners` of a sync.
pub const KEEP_OWNERS: &str = "keep-owners";
/// The option `keepLocks` of a sync.
pub const KEEP_LOCKS: &str = "keep-locks";
/// Syncs between locations, and the options `noDelete` and `bytesPerSecond`.
pub const LOCATION_SYNCS: &str = "location-syncs";
/// A PersistentVolumeClaim as the target of a sync.
pub const CLAIM_TARGETS: &str = "claim-targets";
/// The options `allowEmpty`, `keepForeign` and `deleteBefore` of a sync.
pub const MIRROR_RULES: &str = "mirror-rules";
/// The agent can set files aside for a copy's earlier versions, and can copy a chosen version.
pub const KEPT_VERSIONS: &str = "kept-versions";
/// Kept versions are imported directly into a copy's directory for set-aside files, and a copy's files are searched for
/// tagged versions.
pub const KEPT_IMPORTS: &str = "kept-imports";
/// The agent counts and reports reads. No work needs this feature, but without it a cluster never counts as idle.
pub const USAGE: &str = "usage";
/// The agent supports the fields `include`, `exclude` and `followLinks` of a source.
pub const SOURCE_FILTERS: &str = "source-filters";
/// The agent can read a dataset that has one source at its root and further sources in subdirectories.
pub const NESTED_SOURCES: &str = "nested-sources";
/// Caches, mounts and volumes that are pinned to a version.
pub const VERSIONS: &str = "versions";
/// A node copies files and parts for the agent of its cluster.
pub const SHARED_COPIES: &str = "shared-copies";
/// The agent checks and writes the ownership records (claims) of copies. An agent without this feature ignores the
/// preconditions of other work.
pub const CLAIMS: &str = "claims";
/// The agent can store a copy's description in its Storage, and read it back so that the copy can be adopted.
pub const DESCRIPTIONS: &str = "descriptions";

/// Relays through a hub. No work needs this feature: an agent without it is given only direct routes.
pub const HUB_RELAY: &str = "hub-relay";

/// Health checks of whether a Storage answers and still has its copies.
pub const HEALTH_CHECKS: &str = "looks";
/// The option `maxReplace` of a sync.
pub const REPLACE_LIMIT: &str = "replace-limit";

/// Passes that read every file of the sources, or compare them with a version.
pub const SOURCE_COMPARISON: &str = "source-comparison";

/// Reads switch to other copies when one fails. No work needs this feature: an agent without it is given no fallbacks.
pub const READ_FALLBACKS: &str = "read-fallbacks";

/// The agent can serve or read a relay for a cache. It also knows a cache's fields `probes`, `outdated` and
/// `read_only_reason`, which are left empty for an agent without this feature.
pub const RELAYED_CACHES: &str = "relayed-caches";

/// The agent supports `credentials=agent`: it opens a store with its own cloud identity if the hub permits that.
pub const AGENT_IDENTITY: &str = "agent-identity";

/// The agent confines work to the folders that its namespace is granted.
pub const GRANTED_FOLDERS: &str = "granted-folders";

/// Copies and restores stay within the size that a Quota allows.
pub const STORAGE_QUOTA: &str = "storage-quota";

/// The option `restoreArchived` of a copy, and storage classes in other stores than S3.
pub const ARCHIVES: &str = "archives";
/// The option `relocateTables` of a cutover.
pub const TABLE_RELOCATION: &str = "table-relocation";

/// Watched folders, polls, and the option `sqs_queue`. If an agent lacks this feature, followers run without watches
/// and polls.
pub const WATCHES: &str = "watches";

/// A cache's fields `owner` and `unreadable`. They are left empty for an agent without this feature.
pub const VOLUME_OWNERS: &str = "volume-owners";

/// A cache's field `verification`, which is left empty for an agent without this feature.
pub const CACHE_VERIFICATION: &str = "cache-verification";

/// The agent supports a mount's field `owner`.
pub const MOUNT_OWNERS: &str = "mount-owners";

/// The option `file_name` of a source, and `#` in the prefix of a bucket.
pub const FILE_NAMES: &str = "file-names";

/// The agent reports the version numbers of its PersistentVolumeClaims, and knows a cache's fields `released` and
/// `notices`. These fields are left empty for an agent without this feature.
pub const RELEASED_CACHES: &str = "released-caches";

/// A cluster's cache as the source of a copy or a read.
pub const CACHE_SOURCES: &str = "cache-sources";

/// Describing the tables of a version, and computing its digests in place.
pub const CONTENTS: &str = "contents";

/// The features of this build, except those of storage backends, which `backends::ALL` lists.
const SUPPORTED: &[&str] = &[
    AGENT_IDENTITY,
    ARCHIVES,
    CACHE_SOURCES,
    CACHE_VERIFICATION,
    CLAIMS,
    CONTENTS,
    DESCRIPTIONS,
    DIRECT_WRITES,
    FILE_NAMES,
    EXACT_MIRRORS,
    GRANTED_FOLDERS,
    CLAIM_TARGETS,
    KEEP_LOCKS,
    KEEP_OWNERS,
    KEPT_IMPORTS,
    LOCATION_SYNCS,
    KEPT_VERSIONS,
    HEALTH_CHECKS,
    HUB_RELAY,
    MIRROR_RULES,
    MOUNT_OWNERS,
    NESTED_SOURCES,
    READ_FALLBACKS,
    RELAYED_CACHES,
    RELEASED_CACHES,
    REPLACE_LIMIT,
    SHARED_COPIES,
    SOURCE_COMPARISON,
    SOURCE_FILTERS,
    STORAGE_QUOTA,
    SYNC,
    TABLE_RELOCATION,
    USAGE,
    VERSIONS,
    VOLUME_OWNERS,
    DELETE_FOREIGN,
    SERVER_SIDE,
    WATCHES,
];

/// The features that an agent needs for this work.
pub fn needed(work: &Work) -> Vec<String> {
    // Collect the features for the locations that the work names.
    let mut features = BTreeSet::from_iter(needed_to_read(work.sources()));
    // An agent cannot parse work with an unknown scheme, even if another agent is to open it.
    let migrate_sources = if let Work::Migrate(migrate) = work.underlying() { &migrate.sources[..] } else { &[] };
    features.extend(work.endpoints().chain(migrate_sources).flat_map(of_location).map(str::to_owned));

    // Add those for the settings of mounts, of caches with pinned versions, and of copies.
    if let Work::Mount(mount) = work.underlying() {
        features.extend(mount.cache_features.iter().cloned());
        features.extend(mount.owner.map(|_| MOUNT_OWNERS.to_owned()));
        features.extend(mount.pinned.then(|| VERSIONS.to_owned()));
    }
    if let Work::Cache(cache) = work
        && (cache.only_pinned || cache.roots().any(|root| *root != cache.root))
    {
        features.insert(VERSIONS.to_owned());
        features.extend(cache.versions.iter().flat_map(|version| needed_to_read(&version.sources)));
    }
    if let Work::Migrate(migrate) = work.underlying() {
        features.extend(migrate.pass.iter().flat_map(|pass| of_pass(pass)).map(str::to_owned));
        let target = &migrate.target;
        features.extend(target.uri.is_claim().then(|| CLAIM_TARGETS.to_owned()));
        let uses_recent_storage_class = target.options.contains_key("storage_class")
            && backends::store(target.uri.scheme()).is_some_and(|store| store.has_recent_classes);
        features.extend(uses_recent_storage_class.then(|| ARCHIVES.to_owned()));
    }
    if let Work::Migrate(copy) | Work::Restore(RestoreWork { copy, .. }) = work.underlying() {
        features.extend(copy.allowance.as_ref().map(|_| STORAGE_QUOTA.to_owned()));
    }

    // Find out whether the work relays data for a cache, and whether it relies on the handling of mirrors.
    let relays_cache = match work {
        Work::Cache(cache) => cache.relays().next().is_some(),
        Work::Serve(serve) => serve.cache.is_some(),
        _ => false,
    };
    features.extend(relays_cache.then(|| RELAYED_CACHES.to_owned()));
    let needs_sync = match work.underlying() {
        Work::Migrate(migrate) => migrate.pass.is_some(),
        // An older agent would remove other people's files with the mirror's.
        Work::Remove(remove) => remove.mirror_root.is_some(),
        Work::Serve(serve) => serve.for_mirror,
        Work::Mount(mount) => mount.hold.is_some() || hides_files(&mount.write_targets),
        Work::Cache(cache) => cache.hold.is_some() || hides_files(&cache.write_targets),
        _ => false,
    };

    // Each remaining feature follows from the kind of work or from a single field.
    features.extend(matches!(work, Work::Cache(details) if details.owner.is_some()).then(|| VOLUME_OWNERS.to_owned()));
    features.extend(matches!(work, Work::Contents(_)).then(|| CONTENTS.to_owned()));
    features.extend(matches!(work, Work::Watch(_)).then(|| WATCHES.to_owned()));
    features.extend(matches!(work, Work::Claim(_)).then(|| CLAIMS.to_owned()));
    features
        .extend(matches!(work, Work::Claim(details) if details.describe.is_some()).then(|| DESCRIPTIONS.to_owned()));
    features
        .extend(matches!(work, Work::Keep(details) if !details.candidates.is_empty()).then(|| KEPT_IMPORTS.to_owned()));
    features.extend(work.target_area().map(|_| KEPT_VERSIONS.to_owned()));
    features.extend(work.endpoints().any(|endpoint| endpoint.identity.is_some()).then(|| AGENT_IDENTITY.to_owned()));
    features.extend(has_granted_folders(work).then(|| GRANTED_FOLDERS.to_owned()));
    features.extend(needs_sync.then(|| SYNC.to_owned()));
    features.into_iter().collect()
}

/// The features that an agent needs for the task and the options of a pass.
fn of_pass(pass: &Pass) -> Vec<&'static str> {
    // All fields are named, so that whoever adds a field must decide whether it needs a feature or older agents may
    // ignore it.
    let Pass {
        task,
        replace_limit,
        imports_kept,
        reads_source,
        comparison,
        relocation,
        options,
        bytes_per_second,
        location,
        number: _,
        dry_run: _,
        max_bytes: _,
        assigned: _,
        keep: _,
        undo: _,
        replace_base: _,
        spare_bytes: _,
        follows: _,
        has_fallback: _,
        probes: _,
        describes_buckets: _,
        samples: _,
        names_changes: _,
        awaits_consent: _,
        compared_versions: _,
        copies_while_listing: _,
        takes_all_keys: _,
        without_lost: _,
    } = pass;
    let CopyOptions { server_side, keep_locks, keep_owners, restore_archived } = *options;
    let MirrorRules {
        allow_empty,
        keep_foreign,
        delete_before,
        delete_foreign,
        is_exact,
        no_delete,
        max_delete: _,
        recently_removed: _,
        takes_equal: _,
        cannot_keep: _,
        accepts_later_commits: _,
        defers_doubtful: _,
        skips_busy: _,
        reports_lost: _,
    } = if let Task::Mirror { rules, .. } = task { *rules } else { MirrorRules::default() };
    let needs = [
        (allow_empty || keep_foreign || delete_before, MIRROR_RULES),
        (delete_foreign, DELETE_FOREIGN),
        (is_exact, EXACT_MIRRORS),
        (replace_limit.is_some(), REPLACE_LIMIT),
        (*reads_source || comparison.is_some(), SOURCE_COMPARISON),
        (server_side, SERVER_SIDE),
        (keep_owners, KEEP_OWNERS),
        (keep_locks, KEEP_LOCKS),
        (no_delete, LOCATION_SYNCS),
        (bytes_per_second.is_some() || location.is_some(), LOCATION_SYNCS),
        (*imports_kept, KEPT_IMPORTS),
        (restore_archived.is_some(), ARCHIVES),
        (relocation.as_ref().is_some_and(|step| *step != Relocation::Warn), TABLE_RELOCATION),
    ];
    needs.into_iter().filter_map(|(is_needed, feature)| is_needed.then_some(feature)).collect()
}

/// Whether the work, or any of its endpoints, is limited to a list of granted folders.
fn has_granted_folders(work: &Work) -> bool {
    let own = match work.underlying() {
        Work::Mount(mount) => Some(&mount.folder_access),
        Work::Process(process) => Some(&process.folder_access),
        _ => None,
    };
    let endpoints = work.endpoints().chain(work.fallback_endpoints());
    endpoints.map(|endpoint| &endpoint.folder_access).chain(own).any(|access| access.granted().is_some())
}

/// Whether any write target has a filter. Such a target is a mirror, and the filter hides other people's files in it.
fn hides_files(write_targets: &[Endpoint]) -> bool {
    write_targets.iter().any(|target| !target.filter.is_empty())
}

/// The features that an agent needs to read a dataset from these sources.
pub fn needed_to_read(sources: &[Endpoint]) -> Vec<String> {
    let nested = Endpoint::are_nested(sources.iter()).then_some(NESTED_SOURCES);
    let filtered = sources.iter().any(|source| !source.filter.is_empty()).then_some(SOURCE_FILTERS);
    let kept = reads_area(sources).then_some(KEPT_VERSIONS);
    let schemes: BTreeSet<_> = sources.iter().flat_map(of_location).collect();
    let identity = sources.iter().any(|source| source.identity.is_some()).then_some(AGENT_IDENTITY);
    let queue = sources.iter().any(Endpoint::has_queue).then_some(WATCHES);
    identity
        .into_iter()
        .chain(kept)
        .chain(nested)
        .chain(schemes)
        .chain(filtered)
        .chain(queue)
        .map(str::to_owned)
        .collect()
}

/// The features that an agent needs for an endpoint's scheme, and for its file name or a `#` in its prefix.
fn of_location(endpoint: &Endpoint) -> impl Iterator<Item = &'static str> {
    let has_names = endpoint.options.contains_key(backends::FILE_NAME_OPTION)
        || (endpoint.uri.is_object_store() && endpoint.uri.path().contains('#'));
    let of_scheme = if endpoint.uri.is_cache() {
        Some(CACHE_SOURCES)
    } else {
        endpoint.uri.backend().and_then(|backend| backend.feature)
    };
    of_scheme.into_iter().chain(has_names.then_some(FILE_NAMES))
}

/// Whether any of these sources reads an earlier version from a copy's directory for set-aside files (its "area").
///
/// An agent without [`KEPT_VERSIONS`] would read the copy's current files instead, which are another version.
pub(crate) fn reads_area(sources: &[Endpoint]) -> bool {
    sources.iter().flat_map(|source| &source.version).any(|version| !version.is_present)
}

/// The features of this build, as an agent reports them.
pub fn supported() -> Vec<String> {
    let schemes = backends::ALL.iter().filter_map(|backend| backend.feature);
    SUPPORTED.iter().copied().chain(schemes).map(str::to_owned).collect()
}

/// Whether the cluster's agent has reported this feature.
pub fn supports(cluster: &Cluster, feature: &str) -> bool {
    cluster.status.as_ref().is_some_and(|status| status.features.iter().any(|known| known == feature))
}

/// Returns a message that `agent` is too old if it lacks some of the `needed` features. Returns `None` if all of them
/// are among the `offered` ones.
pub fn too_old(agent: impl std::fmt::Display, offered: &[impl AsRef<str>], needed: &[String]) -> Option<String> {
    let is_missing = |feature: &&str| !offered.iter().any(|known| known.as_ref() == *feature);
    let missing: Vec<&str> = needed.iter().map(String::as_str).filter(is_missing).collect();
    (!missing.is_empty())
        .then(|| format!("{agent} is too old: it lacks support for {}; upgrade it", missing.join(", ")))
}

/// Like [`too_old`], for a cluster's agent. `None` also for an agent that has never connected, because its features are
/// unknown.
pub fn cluster_too_old(cluster: &Cluster, needed: &[String]) -> Option<String> {
    let status = cluster.status.as_ref().filter(|status| !status.agent_version.is_empty())?;
    let name = &cluster.metadata.name;
    let version = &status.agent_version;
    too_old(format_args!("the agent of cluster \"{name}\" (version {version})"), &status.features, needed)
}
