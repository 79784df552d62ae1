//! Adopts the copies in a Storage. The Storage's agent finds and checks the copies, page by page, and the hub records
//! each copy in its dataset, which it creates if necessary.
//!
//! Invariants: the caller needs the right to create or update each dataset; a new dataset passes admission like any
//! other; a refused copy does not stop the adoption of the other copies.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, RawQuery, State};
use axum::http::Extensions;
use fluvial_base::reporting::causes::chain;
use fluvial_base::store::{Txn, TxnOutcome};
use fluvial_hub_api::request::options::Options;
use fluvial_hub_api::{allowed, withdraw_trust};
use fluvial_hub_core::access::{Caller, Verb, object_target};
use fluvial_hub_core::admission::{self, CachedNamespace, Origin, References};
use fluvial_hub_core::audit::{self, AuditAction};
use fluvial_hub_core::clock::{begin, fresh_uid};
use fluvial_hub_core::objects::{Objects, visit_all};
use fluvial_hub_core::status::{ApiError, Subject};
use fluvial_kinds::kinds;
use fluvial_kinds::kinds::core::Namespace;
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::kinds::data::dataset::{Dataset, DatasetCopy};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::fleet::cluster::Cluster;
use fluvial_kinds::meta::{ADOPTED, CREATOR, TRUSTED};
use fluvial_kinds::resource::{KindInfo, Resource as _};
use fluvial_kinds::uri::Uri;
use fluvial_model::copies::description::{FoundCopy, InventoryPage};
use fluvial_model::copies::overlaps::{self, Occupant};
use fluvial_model::datasets::adoption::{self, Adoption, Inputs};
use fluvial_model::operations::backup;
use fluvial_model::routing::route;
use fluvial_proto::v1::TakeInventory;
use fluvial_proto::v1::ask::Question;
use fluvial_raft::store::Consistency;
use serde_json::{Value, json};

use crate::defaults;
use crate::reads::{clusters, lend, secrets};
use crate::routes::agents::{AgentRequestError, ask};
use crate::routes::lookup::by_name;
use crate::routes::state::RoutesState;

/// Maximum attempts to adopt one copy while other writers keep changing its dataset.
const ATTEMPTS: usize = 8;

/// `POST adopt?dryRun=&continue=`: finds the copies in a Storage, and records each in its dataset.
///
/// One request handles one page of copies. The response has each copy's outcome, and a `continue` token unless the page
/// is the last.
pub(crate) async fn adopt(
    State(state): State<RoutesState>,
    Path(name): Path<String>,
    RawQuery(query): RawQuery,
    extensions: Extensions,
) -> Result<Json<Value>, ApiError> {
    let options = Options::parse(query.as_deref())?;
    let storage = state.objects.require::<Storage>("", &name, Consistency::Linearizable).await?.object;
    // A `continue` token has the form `INVENTORY.PAGE`. Without a token, a new inventory begins.
    let (inventory_id, page_number) = match options.text("continue").filter(|token| !token.is_empty()) {
        None => (fresh_uid(), 0),
        Some(token) => token
            .split_once('.')
            .and_then(|(inventory_id, page_number)| Some((inventory_id.to_owned(), page_number.parse::<u32>().ok()?)))
            .ok_or_else(|| ApiError::BadRequest("`continue` must be the value in the last answer".to_owned()))?,
    };

    // Ask the Storage's agent for the page.
    let dry_run = options.dry_run()?;
    let clusters = by_name(clusters(&state.objects, false).await?);
    let page = Box::pin(inventory_page(&state, &storage, &clusters, (&inventory_id, page_number), dry_run)).await?;

    // Adopt each copy of the page, unless it overlaps data that is already registered.
    let storages = by_name(state.objects.all::<Storage>(Consistency::Stale).await?);
    let action = AuditAction::of_fleet("adopt", "storages", &name);
    let mut adopter = Adopter {
        occupants: occupants(&state.objects, &storage, &storages, &page.copies).await?,
        objects: state.objects.recorded(&audit::Origin::of(&extensions), action, 200, &state.issuer.clock),
        state: &state,
        extensions: &extensions,
        storage: &storage,
        storages,
        clusters,
        dry_run,
    };
    let mut adoptions = Vec::new();
    for found_copy in &page.copies {
        let outcome = Box::pin(adopter.adopt(found_copy)).await;
        // A copy that cannot be adopted is reported with its error, and does not stop the others.
        adoptions.push(outcome.unwrap_or_else(|error| Adoption::skipped(found_copy, chain(&error))));
    }
    let continue_token = (!page.is_last).then(|| format!("{inventory_id}.{}", page_number.saturating_add(1)));
    Ok(Json(json!({ "copies": adoptions, "continue": continue_token })))
}

/// Asks the Storage's agent for one page of the inventory `id`, which lists the copies that the Storage holds.
pub(crate) async fn inventory_page(
    state: &RoutesState,
    storage: &Storage,
    clusters: &BTreeMap<String, Cluster>,
    (id, page): (&str, u32),
    dry_run: bool,
) -> Result<InventoryPage, ApiError> {
    let cluster = &storage.spec.cluster;
    let meta = &storage.metadata;
    let not_now = |message: String| ApiError::NotNow { message };
    if let Some(message) = clusters.get(cluster).and_then(Cluster::upgrade_advice) {
        return Err(not_now(message));
    }
    let uri = Uri::parse(&storage.spec.uri).map_err(ApiError::internal)?;
    let endpoints = lend(&state.objects, cluster, &[route::storage_endpoint(storage, uri)]).await?;
    let question = TakeInventory {
        endpoint: json!(endpoints[0]).to_string().into_bytes().into(),
        secrets: secrets(&state.objects, &endpoints).await?,
        // The id includes the Storage's uid and `dry_run`, so that a `continue` token cannot resume an inventory of
        // another Storage or in another mode.
        id: format!("{} {dry_run} {id}", meta.uid),
        page,
        dry_run,
    };
    match ask(state, cluster, Question::TakeInventory(question)).await {
        Ok(data) => serde_json::from_slice(&data).map_err(ApiError::internal),
        Err(AgentRequestError::NoAgent) => Err(not_now(format!("the agent of cluster \"{cluster}\" is not connected"))),
        Err(error) => Err(not_now(format!("storage \"{}\": {error}", meta.name))),
    }
}

/// Lists the registered data that an adopted copy could overlap: all backup repositories, and the datasets' sources and
/// copies whose paths lie above or below one of `copies`.
async fn occupants(
    objects: &Objects,
    storage: &Storage,
    storages: &BTreeMap<String, Storage>,
    copies: &[FoundCopy],
) -> Result<Vec<Occupant>, ApiError> {
    let uris = copies.iter().filter(|copy| copy.contents.is_ok()).filter_map(|copy| adoption::uri_of(storage, copy));
    let copy_places: Vec<_> = uris.filter_map(|uri| route::storage_endpoint(storage, uri).place("")).collect();
    if copy_places.is_empty() {
        return Ok(Vec::new());
    }
    let repositories = objects.list::<BackupRepository>(Consistency::Stale).await?;
    let mut occupants: Vec<Occupant> =
        repositories.iter().filter_map(|stored| backup::occupant(&stored.object)).collect();
    let is_near = |occupant: &Occupant| {
        occupant
            .endpoint
            .place("")
            .is_some_and(|occupant_place| copy_places.iter().any(|place| place.is_nested_with(&occupant_place)))
    };
    visit_all(&*objects.store, &Dataset::INFO.prefix(), Consistency::Linearizable, |page| {
        let datasets = page.iter().filter_map(|kv| objects.decode::<Dataset>(kv).ok());
        occupants.extend(datasets.flat_map(|stored| overlaps::of_dataset(&stored.object, storages)).filter(is_near));
    })
    .await?;
    Ok(occupants)
}

/// The state for adopting the copies of one inventory page.
struct Adopter<'a> {
    state: &'a RoutesState,
    /// Records its writes in the audit log under the caller's name.
    objects: Objects,
    extensions: &'a Extensions,
    storage: &'a Storage,
    storages: BTreeMap<String, Storage>,
    clusters: BTreeMap<String, Cluster>,
    occupants: Vec<Occupant>,
    dry_run: bool,
}

impl Adopter<'_> {
    fn authorize(&self, verb: Verb, info: &KindInfo, namespace: &str, name: &str) -> Result<(), ApiError> {
        allowed(self.extensions, verb, object_target(info, namespace, name), None)
    }

    /// Records one found copy in its dataset, creates the dataset if needed, and retries after a conflict. The copy is
    /// then added to `occupants`, so that no later copy may overlap it.
    async fn adopt(&mut self, found_copy: &FoundCopy) -> Result<Adoption, ApiError> {
        let (namespace, name) = adoption::name_of(found_copy).unwrap_or_default();
        for _ in 0..ATTEMPTS {
            let existing_dataset = self.objects.get::<Dataset>(namespace, name, Consistency::Linearizable).await?;
            match &existing_dataset {
                Some(_) => self.authorize(Verb::Update, &Dataset::INFO, namespace, name)?,
                None if found_copy.contents.is_ok() => self.authorize(Verb::Create, &Dataset::INFO, namespace, "")?,
                None => {}
            }
            let inputs = Inputs {
                storage: self.storage,
                existing: existing_dataset.as_ref().map(|stored| &stored.object),
                occupants: &self.occupants,
                clusters: &self.clusters,
                now: self.state.issuer.clock.now(),
            };
            let (adoption, dataset) = adoption::adopt(&inputs, found_copy);
            // Without a changed dataset, there is nothing to store.
            let Some(mut dataset) = dataset else { return Ok(adoption) };
            let txn = match &existing_dataset {
                Some(stored) => Txn::replace(dataset.key(), stored.revision, self.objects.encode(&dataset)?),
                None => self.admit(&mut dataset).await?,
            };
            if self.dry_run || matches!(self.objects.txn(txn).await?, TxnOutcome::Committed { .. }) {
                // The adopted copy is the last one in the dataset's list.
                let adopted_copy_id =
                    dataset.status.as_ref().and_then(|status| status.homes.last()).map(DatasetCopy::id);
                let dataset_occupants = overlaps::of_dataset(&dataset, &self.storages).into_iter();
                self.occupants
                    .extend(dataset_occupants.filter(|occupant| Some(&occupant.copy) == adopted_copy_id.as_ref()));
                return Ok(adoption);
            }
        }
        Ok(Adoption::skipped(found_copy, "its dataset kept changing: run the command again".to_owned()))
    }

    /// Fills in a new dataset's metadata, passes it through admission, and returns the transaction that creates it. A
    /// missing namespace is created immediately, except in a dry run.
    async fn admit(&self, dataset: &mut Dataset) -> Result<Txn, ApiError> {
        let info = &Dataset::INFO;
        let clock = &self.state.issuer.clock;
        begin(&mut dataset.metadata, clock.now());
        let creator =
            self.extensions.get::<Caller>().and_then(Caller::user_info).map(|user_info| user_info.user.to_owned());
        dataset.metadata.annotations.extend(creator.map(|user| (CREATOR.to_owned(), user)));
        let is_administrator = fluvial_hub_api::is_administrator(self.extensions);
        let trust = if is_administrator && dataset.metadata.namespace == "default" { ADOPTED } else { "false" };
        dataset.metadata.annotations.insert(TRUSTED.to_owned(), trust.to_owned());
        let refused = |error| admission::refused(Subject::new(info, &dataset.metadata.name), error);
        let kind = kinds::find(info.group, info.plural);
        let kind = kind.ok_or_else(|| ApiError::Internal { message: "datasets are not a known kind".to_owned() })?;
        let mut object = dataset.to_value().map_err(ApiError::internal)?;
        admission::validate(kind, &object, None).map_err(refused)?;

        // Create the namespace if it is missing. A dry run cannot, so it skips the admission, which needs one.
        let namespace_name = &dataset.metadata.namespace;
        if self.objects.get::<Namespace>("", namespace_name, Consistency::Linearizable).await?.is_none() {
            self.authorize(Verb::Create, &Namespace::INFO, "", "")?;
            if self.dry_run {
                return Ok(Txn::default());
            }
            let namespace = defaults::namespace(namespace_name, clock.as_ref());
            self.objects.txn(Txn::create(namespace.key(), self.objects.encode(&namespace)?)).await?;
        }
        let origin = Origin::Request {
            references: References::Awaited,
            namespace: CachedNamespace::default(),
            is_administrator,
        };
        let admission_writes =
            admission::admit(&self.objects, kind, &mut object, None, origin).await.map_err(refused)?;
        let mut txn = Txn::create(dataset.key(), self.objects.encode(&*dataset)?);
        txn.compares.extend(admission_writes.compares);
        txn.ops.extend(admission_writes.ops);
        Box::pin(withdraw_trust(&self.objects, self.extensions, info, (&object, None), &mut txn)).await?;
        Ok(txn)
    }
}
