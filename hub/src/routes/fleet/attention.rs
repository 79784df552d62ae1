//! `GET attention`: what needs attention, among the objects that the caller may see.

use axum::Json;
use axum::extract::{Query, State};
use axum::http::Extensions;
use fluvial_hub_api::caller;
use fluvial_hub_api::catalog::QueryEngine;
use fluvial_hub_api::catalog::row_filter::RowFilter;
use fluvial_hub_core::access::{Caller, Verb};
use fluvial_hub_core::rights::AuthorizationCache;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::answers::attention::{Attention, Checked, CopyStanding, Item, LastSuccesses, Request};
use fluvial_kinds::catalog::attention::{LAST_BACKUP, LAST_CHECK, LAST_HUB_SNAPSHOT, REPOSITORIES, Selection};
use fluvial_kinds::kinds::data::backuprepository::BackupRepository;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::Consistency;
use jiff::Timestamp;
use serde::Deserialize;

use crate::routes::state::RoutesState;

#[derive(Deserialize)]
struct Found {
    total: usize,
    #[serde(flatten)]
    item: Item,
}

/// Runs the selected checks. If one cannot be made the request fails, so that an empty list means that all is well.
pub(crate) async fn list(
    State(state): State<RoutesState>,
    Query(request): Query<Request>,
    extensions: Extensions,
) -> Result<Json<Attention>, ApiError> {
    let selection = Selection::of(&request).map_err(ApiError::BadRequest)?;
    if !request.stale {
        // A linearizable read makes sure that this replica has applied every acknowledged write.
        state.objects.store.get("/registry", Consistency::Linearizable).await?;
    }
    let (who, rights) = caller(&extensions);
    let filter = RowFilter::of(&rights, &who);
    let catalog = state.catalog.for_user(state.allowance.memory.clone()).for_own_statements();
    let silent = catalog.silent_clusters().await?;

    let mut answer = Attention::default();
    for check in selection.checks() {
        let (total, items) = if let Some(sql) = selection.items_sql(check, &silent) {
            let found: Vec<Found> = catalog.rows(&sql, &filter).await?;
            (found.first().map_or(0, |row| row.total), found.into_iter().map(|row| row.item).collect::<Vec<Item>>())
        } else if check.name == REPOSITORIES && may_list_repositories(&rights, &who) {
            let repositories = state.objects.all::<BackupRepository>(Consistency::Stale).await?;
            let items: Vec<Item> = repositories.iter().filter_map(|one| selection.of_repository(one)).collect();
            (items.len(), items)
        } else {
            (0, Vec::new())
        };
        for item in items.into_iter().take(selection.limit) {
            answer.items.push(Item { check: check.name.to_owned(), remedy: check.remedy.to_owned(), ..item });
        }
        answer.checks.push(Checked { check: check.name.to_owned(), title: check.title.to_owned(), total });
    }
    if request.copies
        && let Some(sql) = selection.copies_sql()
    {
        answer.copies = Some(catalog.rows::<CopyStanding>(&sql, &filter).await?);
    }
    if request.last {
        let backup = time_of(&catalog, LAST_BACKUP, &filter).await?;
        let check = time_of(&catalog, LAST_CHECK, &filter).await?;
        let hub_snapshot = time_of(&catalog, LAST_HUB_SNAPSHOT, &filter).await?;
        answer.last = Some(LastSuccesses { backup, check, hub_snapshot });
    }
    Ok(Json(answer))
}

fn may_list_repositories(rights: &AuthorizationCache, who: &Caller) -> bool {
    let Some(user) = who.user_info() else { return false };
    let info = BackupRepository::INFO;
    user.is_master() || rights.policy().reach(user, Verb::List.as_str(), info.group, info.plural, "").contains("", "")
}

async fn time_of(catalog: &QueryEngine, sql: &str, filter: &RowFilter) -> Result<Option<Timestamp>, ApiError> {
    #[derive(Deserialize)]
    struct Row {
        time: Option<Timestamp>,
    }
    Ok(catalog.rows::<Row>(sql, filter).await?.first().and_then(|row| row.time))
}
