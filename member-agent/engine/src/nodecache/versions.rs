//! Prepares, describes and evicts all versions of a dataset together.

use fluvial_base::cache::{CachePhase, CacheReport, NodeUsage};
use fluvial_base::helpers::poison::Locked as _;
use fluvial_base::manifest::hash::Root;

use super::fetching::context::Sources;
use super::fetching::peer_cache::ShareState;
use super::state::Shared;
use super::storing::index::replaced::Expiry;
use super::storing::store;
use crate::engine::{CacheRequest, EngineError, Fallback};

/// Sets the versions that the cache holds for a dataset, and removes the files that none of them uses. Implements
/// [`crate::engine::Engine::prepare_versions`].
pub(super) fn prepare(
    shared: &Shared,
    main: &CacheRequest,
    others: &[CacheRequest],
    mounted_roots: &[Root],
) -> Result<(), EngineError> {
    let uid = &main.dataset.uid;
    let mut requests: Vec<CacheRequest> = std::iter::once(main).chain(others).cloned().collect();
    let mut sources: Vec<_> = requests.iter().map(Sources::of).collect();
    let replaced_at = shared.fetch.pool(uid).map(|_| store::now());
    let mut inner = shared.store.lock();
    // A mounted version that is prepared but no longer requested is kept as an on-demand cache, with its earlier
    // sources.
    for mounted_root in mounted_roots {
        let root = shared.fetch.resolve(uid, *mounted_root);
        let is_requested =
            requests.iter().any(|request| request.root == *mounted_root || request.aliases.contains(mounted_root));
        if is_requested || inner.index.prepared(uid, root, "").is_err() {
            continue;
        }
        let earlier_sources = shared.fetch.alternatives(uid, root);
        let last_sources = earlier_sources.last();
        let fallbacks = last_sources.into_iter().flat_map(|last| &last.fallbacks);
        let request = CacheRequest {
            root,
            aliases: vec![*mounted_root],
            sources: last_sources.map_or_else(|| main.sources.clone(), |last| last.mounts.clone()),
            sources_may_change: last_sources.is_none_or(|last| last.may_change),
            reads_copy: last_sources.map_or(main.reads_copy, |last| last.is_copy),
            fallbacks: fallbacks
                .map(|fallback| Fallback {
                    sources: fallback.mounts.clone(),
                    may_change: fallback.may_change,
                    is_copy: fallback.is_copy,
                })
                .collect(),
            paths: Vec::new(),
            on_demand: true,
            ..main.clone()
        };
        sources.push(Sources::of(&request));
        requests.push(request);
    }

    // Record the versions, and delete the files and suspended downloads that are no longer used.
    let unreferenced_objects = inner.index.set_versions(uid, &requests, &shared.blocks, replaced_at)?;
    inner.resize_passes(uid)?;
    shared.fetch.tally.prepared(&main.dataset);
    shared.fetch.mounts().insert(uid.clone(), sources);
    shared.store.remove(&mut inner, &unreferenced_objects)?;
    inner.discard_unused(&shared.store)
}

/// Reports a dataset's main version, with its other versions nested in it. Implements
/// [`crate::engine::Engine::status`].
pub(super) fn status(shared: &Shared, uid: &str) -> Result<Option<CacheReport>, EngineError> {
    let Some(mut main) = status_of(shared, uid)? else { return Ok(None) };
    main.verification = shared.store.lock().index.verification(uid)?.map(Box::new);
    main.opens = shared.fetch.tally.reported_opens(uid);
    let keys = shared.store.lock().index.keys(uid)?;
    for key in keys.iter().skip(1) {
        main.versions.extend(status_of(shared, key)?.map(|other| CacheReport { nodes: Vec::new(), ..other }));
    }
    Ok(Some(main))
}

/// Reports the phase and totals of the version with this key, or `None` if it is not prepared.
fn status_of(shared: &Shared, key: &str) -> Result<Option<CacheReport>, EngineError> {
    let partial_files = shared.partials.present_bytes();
    let (totals, lacks_space) = {
        let inner = shared.store.lock();
        (store::totals(&inner, key, partial_files)?, inner.partial.contains_key(key))
    };
    let Some(totals) = totals else { return Ok(None) };
    let is_complete = totals.cached_files == totals.total_files;
    let uid = key.split('@').next().unwrap_or_default();
    let pool =
        if is_complete || (totals.on_demand && totals.by_tier.is_empty()) { None } else { shared.fetch.pool(uid) };
    let of_share = pool.map(|pool| shared.store.lock().index.share(key, &pool)).transpose()?;
    let share = of_share.map(|totals| totals.share);
    let has_its_part = is_complete || of_share.is_some_and(|totals| totals.is_complete);
    let phase = match (has_its_part, totals.on_demand, lacks_space) {
        (true, ..) => CachePhase::Ready,
        (false, true, _) => CachePhase::OnDemand,
        (false, false, true) => CachePhase::Partial,
        (false, false, false) => CachePhase::Filling,
    };
    Ok(Some(CacheReport {
        phase,
        cached_bytes: totals.cached_bytes.max(share.unwrap_or_default().cached_bytes),
        share,
        total_bytes: totals.total_bytes,
        cached_files: totals.cached_files,
        total_files: totals.total_files,
        nodes: vec![NodeUsage { media: shared.store.media_of(&totals.by_tier), ..shared.node.clone() }],
        root: totals.root,
        ..CacheReport::default()
    }))
}

/// How far this node has loaded what it is to keep of a version, if its pool is the one with the id `pool`.
pub(super) fn share_state(shared: &Shared, uid: &str, root: Root, pool: i64) -> Result<ShareState, EngineError> {
    let root = shared.fetch.resolve(uid, root);
    let key = shared.store.lock().index.prepared(uid, root, "")?.key;
    let is_same_pool = || shared.fetch.pool(uid).is_some_and(|own| own.id() == pool);
    let was_same_pool = is_same_pool();
    let look_up = || Ok(status_of(shared, &key)?.unwrap_or_default());
    let (_, status) = around_sync(shared, look_up, |status| status.phase == CachePhase::Ready)?;
    let is_complete =
        status.phase == CachePhase::Ready && (status.share.is_none() || (was_same_pool && is_same_pool()));
    let cached_bytes = status.share.map_or(status.cached_bytes, |share| share.cached_bytes);
    Ok(ShareState { is_complete, cached_bytes })
}

/// Which of these ranges are in this node's share in the pool with the id `pool`, pinned and on its disk.
pub(super) fn are_kept(
    shared: &Shared,
    uid: &str,
    root: Root,
    pool: i64,
    ranges: &[String],
) -> Result<Vec<bool>, EngineError> {
    let root = shared.fetch.resolve(uid, root);
    let look_up = || {
        let inner = shared.store.lock();
        inner.index.are_kept(&inner.index.prepared(uid, root, "")?.key, pool, ranges)
    };
    let (before, after) = around_sync(shared, look_up, |are_kept| are_kept.contains(&true))?;
    Ok(before.into_iter().zip(after).map(|(before, after)| before && after).collect())
}

/// Returns what `look_up` finds before and after the cache is synced to disk, which discards the files that fail to
/// sync. That is needed only for an answer that `promises` bytes, since the asking node may then delete its own.
fn around_sync<T: Clone>(
    shared: &Shared,
    look_up: impl Fn() -> Result<T, EngineError>,
    promises: impl Fn(&T) -> bool,
) -> Result<(T, T), EngineError> {
    let before = look_up()?;
    if !promises(&before) {
        return Ok((before.clone(), before));
    }
    shared.store.persist()?;
    Ok((before, look_up()?))
}

/// Removes all versions of a dataset, and the files that no other dataset uses. Implements
/// [`crate::engine::Engine::evict`].
pub(super) fn evict(shared: &Shared, uid: &str) -> Result<(), EngineError> {
    shared.fetch.mounts().remove(uid);
    shared.readers.locked().forget(uid);
    shared.oversized.locked().remove(uid);
    shared.fetch.tally.evicted(uid);
    shared.store.remove_replaced(Expiry::of_dataset(uid))?;
    let mut inner = shared.store.lock();
    inner.partial.retain(|key, _| key.split('@').next() != Some(uid));
    inner.index.set_verification(uid, None)?;
    let dropped = inner.index.set_versions(uid, &[], &shared.blocks, None)?;
    shared.store.remove(&mut inner, &dropped)?;
    inner.discard_unused(&shared.store)
}
