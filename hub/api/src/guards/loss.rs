//! ① Refuses a deletion or an edit that would lose the last copy of something, unless the request has `allowLoss=true`
//! or the object has the annotation [`ALLOW_LOSS`].

use std::time::Duration;

use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_core::admission::is;
use fluvial_hub_core::grants;
use fluvial_hub_core::loss::{Affected, of_deletion, of_relabelling, of_revocation};
use fluvial_hub_core::objects::{Objects, Stored};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::grants::Grants;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::placement::Placement;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::kinds::identity::accessgrant::AccessGrant;
use fluvial_kinds::meta::ObjectMeta;
use fluvial_kinds::resource::{KindInfo, Resource as _, Scope};
use fluvial_kinds::status::loss::{self, ALLOW_LOSS, LastCopies};
use fluvial_raft::store::Consistency;
use serde::Deserialize as _;
use serde_json::Value;

use crate::state::ApiState;

/// How long a deletion waits for the scan of sources that it relies on. A source that is gone fails sooner, so after
/// this time the last finished scan counts.
const SCAN_PATIENCE: Duration = Duration::from_secs(3);
const SCAN_POLL: Duration = Duration::from_millis(25);
/// The most datasets whose sources one deletion has scanned. For the others, the last scan counts.
const MAX_SCANS: usize = 32;

/// How a deletion or an edit was requested.
#[derive(Clone, Copy)]
pub(crate) struct Request {
    pub allow_loss: bool,
    pub dry_run: bool,
}

/// What a permitted deletion does to last copies.
#[derive(Default)]
pub(crate) struct Permitted {
    /// The last copies that are given up, if any.
    pub lost: Option<String>,
    /// A warning about the last copies that caches go on keeping.
    pub kept: Option<String>,
}

impl Permitted {
    pub(crate) fn warnings(self) -> Vec<String> {
        self.lost.map(|lost| format!("{lost} is given up")).into_iter().chain(self.kept).collect()
    }
}

/// Checks what deleting these objects of one kind would lose. Call this before deleting anything.
///
/// # Errors
/// If something would be lost without consent.
pub(crate) async fn check_deletion(
    state: &ApiState,
    info: &KindInfo,
    leaving: &[ObjectMeta],
    request: Request,
) -> Result<Permitted, ApiError> {
    let is_allowed = request.allow_loss || leaving.iter().all(loss::is_allowed_by);
    let may_scan = !is_allowed && !request.dry_run;
    let affected = after_scans(&state.objects, may_scan, || of_deletion(&state.objects, info, leaving)).await?;
    let (lost, kept) = sum(info, affected);
    if !lost.is_empty() && !is_allowed {
        return Err(ApiError::LastCopy { message: format!("{} or the annotation {ALLOW_LOSS}=true", lost.refusal()) });
    }
    Ok(Permitted { lost: (!lost.is_empty()).then(|| lost.to_string()), kept })
}

/// Checks that editing an object from `old` to `new` loses no version. Returns a warning if a cache must keep a
/// version's last copy.
///
/// # Errors
/// If the edit would drop a version's last copy without consent.
pub(crate) async fn check_edit(
    state: &ApiState,
    info: &KindInfo,
    (old, new): (&Value, &Value),
    request: Request,
) -> Result<Option<String>, ApiError> {
    let is_allowed =
        request.allow_loss || ObjectMeta::deserialize(&new["metadata"]).is_ok_and(|new| loss::is_allowed_by(&new));
    let is_relabelled = old["metadata"]["labels"] != new["metadata"]["labels"];
    let is_selected_by_grants = is::<Cluster>(info) || is::<Namespace>(info);
    let may_scan = !is_allowed && !request.dry_run;
    let affected = if is::<Placement>(info) {
        let (Ok(old), Ok(new)) = (Placement::from_value(old), Placement::from_value(new)) else { return Ok(None) };
        if !loss::may_release(&old.spec, &new.spec) {
            return Ok(None);
        }
        // A Placement that follows its dataset needs no scan here: the hub keeps its cache until one has ended.
        let is_pinned = !old.spec.version.is_empty();
        let leaving = [old.metadata];
        after_scans(&state.objects, is_pinned && may_scan, || of_deletion(&state.objects, info, &leaving)).await?
    } else if is::<Dataset>(info) && is_relabelled {
        let [Ok(old), Ok(new)] = [old, new].map(|object| ObjectMeta::deserialize(&object["metadata"])) else {
            return Ok(None);
        };
        // The last scan counts. Requesting another would write the dataset, and so conflict with this very edit.
        of_relabelling(&state.objects, &old, &new).await?
    } else if (is::<AccessGrant>(info) && old["spec"] != new["spec"])
        || (is_relabelled && is_selected_by_grants && !grants::load(&state.objects).await?.is_open())
    {
        let (key, value) = (info.key("", new["metadata"]["name"].as_str().unwrap_or_default()), new.to_string());
        let edit = |grants: &mut Grants| _ = grants.apply(&key, Some(value.as_bytes()));
        after_scans(&state.objects, may_scan, || of_revocation(&state.objects, &edit)).await?
    } else {
        return Ok(None);
    };
    let (lost, kept) = sum(info, affected);
    if lost.is_empty() || is_allowed {
        return Ok(kept);
    }
    let flag = if is::<AccessGrant>(info) { "--allow-loss or " } else { "" };
    let message = format!(
        "this would lose {lost}; {}sync it to a Storage, or give it up with {flag}the annotation {ALLOW_LOSS}=true",
        if is::<Placement>(info) || is::<Dataset>(info) { "tag it or " } else { "" }
    );
    Err(ApiError::LastCopy { message })
}

/// What the datasets lose together, and a warning if caches go on keeping last copies.
fn sum(info: &KindInfo, affected: Vec<Affected>) -> (LastCopies, Option<String>) {
    let [mut lost, mut kept] = <[LastCopies; 2]>::default();
    for Affected { dataset, loss } in affected {
        lost.append(if info.scope == Scope::Namespaced {
            loss.lost
        } else {
            loss.lost.in_namespace(&dataset.namespace)
        });
        kept.append(loss.kept);
    }
    let warning = format!(
        "the cache keeps {kept}: it stays until it is synced to a Storage, loses its tags, or its dataset is deleted"
    );
    (lost, (!kept.is_empty()).then_some(warning))
}

/// Calls `judge` for what a change does to the datasets. If that relies on sources and `may_scan` is set, has them
/// scanned and asks again.
async fn after_scans<F: Future<Output = Result<Vec<Affected>, ApiError>>>(
    objects: &Objects,
    may_scan: bool,
    judge: impl Fn() -> F,
) -> Result<Vec<Affected>, ApiError> {
    let affected = judge().await?;
    if may_scan && scan_sources(objects, &affected).await? { judge().await } else { Ok(affected) }
}

/// Has the sources scanned that alone would have a version after the deletion, since they may be gone or changed.
/// Returns whether there are any.
async fn scan_sources(objects: &Objects, affected: &[Affected]) -> Result<bool, ApiError> {
    let relying: Vec<_> = affected.iter().filter(|one| !one.loss.at_sources.is_empty()).take(MAX_SCANS).collect();
    let scans: Vec<_> = relying.iter().map(|one| scan(objects, &one.dataset)).collect();
    if let Ok(scanned) = tokio::time::timeout(SCAN_PATIENCE, futures::future::try_join_all(scans)).await {
        scanned?;
    }
    Ok(!relying.is_empty())
}

/// Requests a scan of a dataset's sources, and waits until it has ended. Returns at once if they are known to be away.
async fn scan(objects: &Objects, ObjectMeta { namespace, name, .. }: &ObjectMeta) -> Result<(), ApiError> {
    let mut request = None;
    while let Some(Stored { object: mut dataset, revision }) =
        objects.get::<Dataset>(namespace, name, Consistency::Stale).await?
        && let Some(status) = dataset.status.as_mut().filter(|status| status.source_outage.is_none())
    {
        match request {
            Some(number) if status.scan.has_answered(number) => break,
            Some(_) => {}
            None => {
                let number = status.scan.request();
                let txn = Txn::replace(dataset.key(), revision, objects.encode(&dataset)?);
                request = matches!(objects.txn(txn).await?, TxnOutcome::Committed { .. }).then_some(number);
            }
        }
        tokio::time::sleep(SCAN_POLL).await;
    }
    Ok(())
}
