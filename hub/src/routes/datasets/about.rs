//! A dataset's front page: its owner, its readers, its tables and its README, and the columns that have changed.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, Query, State};
use axum::http::Extensions;
use fluvial_base::contents::files::FileColumns;
use fluvial_base::contents::{Contents, ContentsError, changes, loading};
use fluvial_base::manifest::hash::Root;
use fluvial_hub_api::{allowed, caller};
use fluvial_hub_core::access::{Verb, dataset_target};
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::access::{Action, ActionTarget};
use fluvial_kinds::answers::about::{About, Availability, Reader, availability};
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::meta::DESCRIPTION;
use jiff::Timestamp;
use serde::Deserialize;
use tokio::time::Instant;

use super::tree;
use crate::routes::lookup::dataset;
use crate::routes::state::RoutesState;

const MAX_WAIT_SECONDS: u64 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AboutQuery {
    version: Option<String>,
    /// The version whose columns are compared with those of `version`.
    since: Option<String>,
    /// How many seconds to wait while the version's tables are being read.
    #[serde(default)]
    wait: u64,
}

/// The version that `reference` names, or the current version without a reference. `None` if the dataset has none yet.
fn version<'a>(dataset: &'a Dataset, reference: Option<&str>) -> Result<Option<&'a Version>, ApiError> {
    let Some(status) = &dataset.status else { return Ok(None) };
    let Some(reference) = reference.filter(|text| !text.is_empty()) else { return Ok(status.current_version()) };
    let found = status.resolve_listing(reference, Timestamp::now());
    found.map(Some).map_err(|why| ApiError::NoSuchVersion { dataset: dataset.metadata.name.clone(), why })
}

/// `GET about`: a dataset's owner and description and, as far as the caller's rights allow, its readers, tables and
/// README. Can wait a few seconds for the tables to be read.
pub(crate) async fn show(
    State(state): State<RoutesState>,
    Path((namespace, name)): Path<(String, String)>,
    Query(query): Query<AboutQuery>,
    extensions: Extensions,
) -> Result<Json<Box<About>>, ApiError> {
    let namespace = namespace.as_str();
    let target = |name, subresource| dataset_target(namespace, name, subresource);
    let may_read_files = ["tree", "file"]
        .into_iter()
        .all(|subresource| allowed(&extensions, Verb::Get, target(&name, subresource), None).is_ok());

    // Wait until an agent has read the version's tables, unless the caller may not see them anyway.
    let deadline = Instant::now() + Duration::from_secs(query.wait.min(MAX_WAIT_SECONDS));
    let dataset = loop {
        let dataset = Box::new(dataset(&state.objects, namespace, &name).await?);
        let (availability, _) = availability(&dataset, version(&dataset, query.version.as_deref())?);
        if availability != Availability::Pending || !may_read_files || Instant::now() >= deadline {
            break dataset;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };

    // Begin with what every caller may see, and then add the parts that need further rights.
    let shown_version = version(&dataset, query.version.as_deref())?;
    let mut about = Box::new(About {
        owner: dataset.metadata.owner().map(str::to_owned),
        description: dataset.metadata.annotations.get(DESCRIPTION).cloned(),
        version: shown_version.map(|version| version.number),
        changed_time: shown_version.map(Version::changed_time),
        contents_state: Availability::Forbidden,
        contents_message: "only those who may read the files see the tables and the README".to_owned(),
        ..About::default()
    });
    // Only a caller who may list the namespace's datasets sees the readers. A guest must not learn who is in the team.
    if allowed(&extensions, Verb::List, target("", ""), None).is_ok() {
        about.readers = Some(readers(&extensions, namespace, target(&name, "file")));
    }
    if may_read_files {
        Box::pin(add_contents(&state, &dataset, shown_version, &query, &mut about)).await?;
    }
    if let Some(contents) = &mut about.contents {
        contents.files = FileColumns::default();
    }
    // The Python example names a version only if the request did.
    let pinned_version = query.version.as_ref().and(about.version);
    let reference = pinned_version.map_or_else(|| name.clone(), |number| format!("{name}@{number}"));
    about.python = loading::python_line(namespace, &reference, about.contents.as_ref());
    Ok(Json(about))
}

/// The users and groups that may read a dataset's files, without the group of administrators.
fn readers(extensions: &Extensions, namespace: &str, files: ActionTarget<'_>) -> Vec<Reader> {
    let (_, rights) = caller(extensions);
    let policy = rights.policy();
    let subjects = policy.subjects(namespace, Action { verb: Verb::Get.as_str(), on: files });
    let subjects = subjects.filter(|subject| subject.name != fluvial_kinds::access::MASTERS);
    let readers: BTreeSet<_> =
        subjects.map(|subject| Reader { kind: subject.kind.clone(), name: subject.name.clone() }).collect();
    readers.into_iter().collect()
}

/// Reads the description of a version's tables and README from the hubs' blocks.
///
/// Returns `None` if no description was ever made. The inner error is a message for the user, if the description's
/// blocks are lost.
async fn read(state: &RoutesState, version: &Version) -> Result<Option<Result<Contents, String>>, ApiError> {
    let Some(Ok(root)) = version.contents_root.as_ref().map(|root| root.parse()) else { return Ok(None) };
    let get = state.block_getter();
    let allowance = Arc::clone(&state.allowance);
    let contents = tree::reading(state, move || Ok(Contents::read(root, get, |bytes| allowance.keep(bytes)))).await?;
    if let Err(ContentsError::Memory(refusal)) = contents {
        return Err(refusal.into());
    }
    Ok(Some(contents.map_err(|error| format!("the tables of version {} are lost: {error}", version.number))))
}

/// Adds a version's tables and README to `about` and, if the query has `since`, the changes of its columns since then.
async fn add_contents(
    state: &RoutesState,
    dataset: &Dataset,
    shown_version: Option<&Version>,
    query: &AboutQuery,
    about: &mut About,
) -> Result<(), ApiError> {
    (about.contents_state, about.contents_message) = availability(dataset, shown_version);
    let Some(status) = &dataset.status else { return Ok(()) };
    // Without a requested version, use the newest version whose tables have been read.
    let described_version = if query.version.is_some() { shown_version } else { status.described_version() };
    if let Some(described_version) = described_version {
        match read(state, described_version).await? {
            Some(Ok(contents)) => {
                about.contents_version = Some(described_version.number);
                about.contents = Some(contents);
            }
            Some(Err(why)) => {
                about.contents_state = Availability::Unavailable;
                about.contents_message = why;
            }
            None => {}
        }
    }

    // Read the tables as of `since`. If the dataset did not exist yet, compare with no tables.
    let Some(since) = query.since.as_deref() else { return Ok(()) };
    let old_version = if status.is_newer_than(since, Timestamp::now()) { None } else { version(dataset, Some(since))? };
    let old_contents = match old_version {
        Some(old_version) => {
            read(state, old_version).await?.unwrap_or_else(|| Err(availability(dataset, Some(old_version)).1))
        }
        None => Ok(Contents::default()),
    };

    // Compare the columns if both versions are described. Otherwise the note says which description is missing.
    match (old_contents, described_version) {
        (Ok(old), Some(new_version)) if about.contents_state == Availability::Described => {
            Box::pin(add_changes(state, old_version, old, new_version, about)).await?;
        }
        (Err(why), _) if about.contents_state == Availability::Described => about.column_changes_note = why,
        _ => about.column_changes_note.clone_from(&about.contents_message),
    }
    Ok(())
}

/// Compares the contents in `about`, which are those of `new_version`, with `old`, and adds the changed columns.
async fn add_changes(
    state: &RoutesState,
    old_version: Option<&Version>,
    old: Contents,
    new_version: &Version,
    about: &mut About,
) -> Result<(), ApiError> {
    let root = |version: &Version| {
        version.root.parse::<Root>().map_err(|error| ApiError::Internal { message: error.to_string() })
    };
    let (old_root, new_root) = (old_version.map(root).transpose()?, root(new_version)?);
    let Some(new) = about.contents.take() else { return Ok(()) };
    // The changes are held once as they are, and once as JSON.
    state.allowance.keep(2 * changes::MAX_BYTES)?;
    let get = state.block_getter();
    let compare = move || {
        let comparison = changes::between(old_root.map(|root| (root, &old)), (new_root, &new), get);
        Ok((comparison, new))
    };
    let (mut comparison, new) = tree::reading(state, compare).await?;
    // Only digests show which files were rewritten without a change of size or time.
    if old_version.is_some_and(|old| old.rewrites != new_version.rewrites && !(old.digested && new_version.digested)) {
        comparison.gaps.push("files were rewritten with the same size and time".to_owned());
    }
    if !comparison.gaps.is_empty() {
        about.column_changes_note = format!("the comparison of columns is incomplete: {}", comparison.gaps.join("; "));
    }
    about.contents = Some(new);
    about.column_changes = Some(comparison.changes);
    Ok(())
}
