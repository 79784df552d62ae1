//! A dataset's history: its versions, their tags, and rollbacks. These are stored in the dataset's status, which users
//! cannot write directly.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::Extensions;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_core::audit::{AuditAction, Origin};
use fluvial_hub_core::objects::Stored;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::decoding::names::DATA_GROUP;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::{Version, VersionInfo};
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::copies::versions::requests::{self, Refusal, describe};
use fluvial_model::copies::versions::{listing, start_history};
use fluvial_raft::store::Consistency;
use jiff::Timestamp;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::routes::health;
use crate::routes::lookup::dataset;
use crate::routes::state::RoutesState;

/// Maximum attempts to store an edit. Conflicts are common, because the planner writes the dataset whenever one of its
/// caches reports.
const ATTEMPTS: u32 = 10;
const RETRY_STEP: Duration = Duration::from_millis(20);

type Name = Path<(String, String)>;

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct VersionQuery {
    #[serde(alias = "root")]
    version: Option<String>,
    /// Set if the client only lists and reads no file. A point in time may then select a version whose files are no
    /// longer stored.
    #[serde(default)]
    listing: bool,
}

impl VersionQuery {
    pub(crate) fn for_listing(self) -> Self {
        Self { listing: true, ..self }
    }

    /// The version that the query names, if it names one.
    pub(crate) fn resolve(&self, dataset: &Dataset) -> Result<Option<Version>, ApiError> {
        let Some(reference) = &self.version else { return Ok(None) };
        let status = dataset.status.clone().unwrap_or_default();
        let now = Timestamp::now();
        let found =
            if self.listing { status.resolve_listing(reference, now) } else { status.resolve_at(reference, now) };
        found.cloned().map(Some).map_err(|why| refused(&dataset.metadata.name, why.into()))
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TagQuery {
    tag: String,
    version: Option<String>,
    #[serde(default)]
    force: bool,
    #[serde(default, rename = "allowLoss")]
    allow_loss: bool,
}

fn refused(name: &str, refusal: Refusal) -> ApiError {
    match refusal {
        Refusal::Unknown(why) => ApiError::NoSuchVersion { dataset: name.to_owned(), why },
        Refusal::InvalidTag { .. } => ApiError::BadRequest(refusal.to_string()),
        Refusal::Loses(_) | Refusal::NotKept { .. } => ApiError::LastCopy { message: refusal.to_string() },
        _ => ApiError::NotNow { message: format!("dataset \"{name}\": {refusal}") },
    }
}

/// `GET versions`, oldest first. `keptBytes` is the space that earlier versions take in each Storage. If the request
/// names a time, `selection` says which version that time selects, and whether that version was current then.
pub(crate) async fn list(
    State(state): State<RoutesState>,
    Path((namespace, name)): Name,
    Query(query): Query<VersionQuery>,
) -> Result<Json<Value>, ApiError> {
    let mut dataset = dataset(&state.objects, &namespace, &name).await?;
    start_history(dataset.status.get_or_insert_default(), state.issuer.clock.now());
    let requested_version = query.resolve(&dataset)?;
    let all_versions = dataset.status.iter().flat_map(|status| &status.versions);
    let listed_versions = all_versions.filter(|version| {
        requested_version.as_ref().is_none_or(|requested_version| requested_version.number == version.number)
    });
    let items: Vec<VersionInfo> = listed_versions.map(|version| describe(&dataset, version)).collect();
    let mut kept_bytes_by_storage = BTreeMap::<&str, u64>::new();
    for copy in dataset.status.iter().flat_map(|status| &status.homes).filter(|copy| copy.kept_bytes > 0) {
        *kept_bytes_by_storage.entry(&copy.storage).or_default() += copy.kept_bytes;
    }
    let mut answer = json!({ "items": items, "keptBytes": kept_bytes_by_storage });
    // A reference that does not resolve as a number, tag or root may be a time. Then explain what it selected.
    if let Some((status, reference)) = dataset.status.as_ref().zip(query.version.as_deref())
        && status.resolve(reference).is_err()
        && let Some(Ok(selection)) = status.select_by_time(reference, Timestamp::now())
        && let Ok(selection) = if query.listing { selection.for_listing() } else { Ok(selection) }
    {
        answer["selection"] = selection.to_string().into();
    }
    Ok(Json(answer))
}

/// `PUT tags`: sets a tag on a version, after agents have listed the copies that have the version. Without `allowLoss`,
/// it refuses a tag whose bytes nothing keeps, and with `force` a move that would lose the last copy of another
/// version.
pub(crate) async fn tag(
    State(state): State<RoutesState>,
    Path((namespace, name)): Name,
    Query(TagQuery { tag, version, force, allow_loss }): Query<TagQuery>,
    caller: Extensions,
) -> Result<Json<VersionInfo>, ApiError> {
    let now = state.issuer.clock.now();
    let mut listed_dataset = dataset(&state.objects, &namespace, &name).await?;
    let status = listed_dataset.status.get_or_insert_default();
    start_history(status, now);
    let named_version = match &version {
        Some(reference) => status.resolve_at(reference, now).map_err(Refusal::from),
        None => status.current_version().ok_or(Refusal::NotScanned),
    };
    let named_version = named_version.map_err(|refusal| refused(&name, refusal))?;
    let number = named_version.number;
    let holders = status.homes.iter().filter(|copy| copy.has_files_of(named_version)).collect();
    let listings = Box::pin(health::list_copies(&state, holders)).await?;

    let edit = |dataset: &mut Dataset| {
        if force && !allow_loss {
            requests::check_loss(dataset, &tag, Some(number))?;
        }
        requests::tag(dataset.status.get_or_insert_default(), &tag, Some(&number.to_string()), force)?;
        if !allow_loss {
            requests::check_kept(&listing::applied(dataset, &listings, now), number)?;
        }
        Ok(number)
    };
    let path = Path((namespace, name));
    let tagged_dataset = store(&state, &path, &caller, ("update", "datasets/tags"), &edit).await?.0;
    answer(&listing::applied(&tagged_dataset, &listings, now), number)
}

/// `DELETE tags`: removes a tag. Without `allowLoss`, it refuses if that would lose a version's last copy.
pub(crate) async fn untag(
    State(state): State<RoutesState>,
    name: Name,
    Query(query): Query<TagQuery>,
    caller: Extensions,
) -> Result<Json<VersionInfo>, ApiError> {
    let edit = |dataset: &mut Dataset| {
        if !query.allow_loss {
            requests::check_loss(dataset, &query.tag, None)?;
        }
        requests::untag(dataset.status.get_or_insert_default(), &query.tag)
    };
    update(&state, name, &caller, ("delete", "datasets/tags"), &edit).await
}

/// `PUT rollback`: rolls the dataset back to the version that the query names.
pub(crate) async fn roll_back(
    State(state): State<RoutesState>,
    Path((namespace, name)): Name,
    Query(query): Query<VersionQuery>,
    caller: Extensions,
) -> Result<Json<VersionInfo>, ApiError> {
    let missing = || ApiError::BadRequest("`version` must name the version to go back to".to_owned());
    let reference = query.version.ok_or_else(missing)?;
    let mut mounts = state.objects.all::<DatasetMount>(Consistency::Linearizable).await?;
    mounts.retain(|mount| mount.metadata.namespace == namespace && mount.spec.dataset == name);
    let edit = |dataset: &mut Dataset| requests::roll_back(dataset, &reference, &mounts, state.issuer.clock.now());
    update(&state, Path((namespace, name)), &caller, ("update", "datasets/rollback"), &edit).await
}

/// `DELETE rollback`: ends the dataset's rollback.
pub(crate) async fn release(
    State(state): State<RoutesState>,
    name: Name,
    _: Query<VersionQuery>,
    caller: Extensions,
) -> Result<Json<VersionInfo>, ApiError> {
    let edit =
        |dataset: &mut Dataset| Ok(requests::release(dataset.status.get_or_insert_default(), state.issuer.clock.now()));
    update(&state, name, &caller, ("delete", "datasets/rollback"), &edit).await
}

/// An edit of a dataset. It returns the number of the version that the response describes.
type Edit<'a> = &'a (dyn Fn(&mut Dataset) -> Result<u64, Refusal> + Sync);

/// Stores an edit of the dataset as [`store`] does, and describes the version that the edit returns.
pub(crate) async fn update(
    state: &RoutesState,
    name: Name,
    caller: &Extensions,
    action: (&str, &str),
    edit: Edit<'_>,
) -> Result<Json<VersionInfo>, ApiError> {
    let (dataset, number) = store(state, &name, caller, action, edit).await?;
    answer(&dataset, number)
}

fn answer(dataset: &Dataset, number: u64) -> Result<Json<VersionInfo>, ApiError> {
    let version = dataset.status.as_ref().and_then(|status| status.version_numbered(number));
    Ok(Json(describe(dataset, version.ok_or_else(|| refused(&dataset.metadata.name, Refusal::NotScanned))?)))
}

/// Like [`store_edit`], but stores nothing unless the version exists that the edit returns.
async fn store(
    state: &RoutesState,
    name: &Name,
    caller: &Extensions,
    action: (&str, &str),
    edit: Edit<'_>,
) -> Result<(Box<Dataset>, u64), ApiError> {
    let checked_edit = |dataset: &mut Dataset| -> Result<u64, Refusal> {
        let number = edit(dataset)?;
        let version = dataset.status.as_ref().and_then(|status| status.version_numbered(number));
        version.map(|_| number).ok_or(Refusal::NotScanned)
    };
    Box::pin(store_edit(state, name, caller, action, &checked_edit)).await
}

/// Applies `edit` to the dataset and stores it with an audit record of `verb` and `resource`, retrying after a
/// conflict. Returns the stored dataset, and what the edit has returned.
pub(super) async fn store_edit(
    state: &RoutesState,
    Path((namespace, name)): &Name,
    caller: &Extensions,
    (verb, resource): (&str, &str),
    edit: Edit<'_>,
) -> Result<(Box<Dataset>, u64), ApiError> {
    let api_group = DATA_GROUP.to_owned();
    let action = AuditAction::of_fleet(verb, resource, name);
    let action = AuditAction { api_group, namespace: namespace.clone(), ..action };
    let objects = state.objects.recorded(&Origin::of(caller), action, 200, &state.issuer.clock);
    for attempt in 0..ATTEMPTS {
        let Stored { object: mut dataset, revision } =
            objects.require::<Dataset>(namespace, name, Consistency::Linearizable).await?;
        start_history(dataset.status.get_or_insert_default(), state.issuer.clock.now());
        let number = edit(&mut dataset).map_err(|refusal| refused(name, refusal))?;
        let txn = Txn::replace(dataset.key(), revision, objects.encode(&dataset)?);
        if !matches!(objects.store.txn(txn).await?, TxnOutcome::Conflict { .. }) {
            return Ok((Box::new(dataset), number));
        }
        tokio::time::sleep(RETRY_STEP * attempt).await;
    }
    Err(ApiError::try_again(format!("dataset {name} was modified concurrently: try again")))
}
