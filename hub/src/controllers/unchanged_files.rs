//! ⑧ Compares the manifests of a dataset's versions to find their unchanged files. The result decides which jobs a
//! version inherits as its lineage, and whether a tagged version is still readable from the sources.
//!
//! Its watch of the datasets also drives [`AwaitedInputs`].

use std::collections::BTreeSet;
use std::time::Duration;

use fluvial_base::store::KeyValue;
use fluvial_hub_core::objects::visit_all;
use fluvial_hub_core::status::ApiError;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::copies::versions::unchanged_files;
use fluvial_raft::store::Consistency;

use super::awaited_inputs::AwaitedInputs;
use crate::routes::RoutesState;

/// The pause after an error, and between two checks of whether this hub leads.
const PAUSE: Duration = Duration::from_secs(1);

/// Compares the versions of datasets whenever this hub leads, and starts over after an error. Never returns.
pub(super) async fn run(state: RoutesState) {
    loop {
        if is_leader(&state)
            && let Err(error) = Box::pin(follow(&state)).await
        {
            tracing::debug!(%error, "the comparison of versions begins again");
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn is_leader(state: &RoutesState) -> bool {
    state.objects.store.leadership().borrow().is_self
}

/// Compares the versions of every dataset that needs it, and then watches for further such datasets, until another hub
/// leads.
async fn follow(state: &RoutesState) -> Result<(), ApiError> {
    let store = &*state.objects.store;
    let prefix = Dataset::INFO.prefix();
    let mut due_datasets = BTreeSet::new();
    let mut awaited_inputs = AwaitedInputs::default();
    let listing = visit_all(store, &prefix, Consistency::Stale, |page| {
        page.iter().for_each(|dataset| awaited_inputs.note(state, &dataset.key, Some(dataset)));
        due_datasets.extend(page.iter().filter_map(|dataset| if_due(state, dataset)))
    });
    let mut watch = store.watch(&prefix, listing.await?).await?;
    while is_leader(state) {
        awaited_inputs.fill_in(state).await?;
        for (namespace, name) in std::mem::take(&mut due_datasets) {
            Box::pin(compare(state, &namespace, &name)).await?;
        }
        let events = watch.next().await?;
        events.iter().for_each(|event| awaited_inputs.note(state, &event.key, event.value.as_ref()));
        due_datasets.extend(events.iter().filter_map(|event| if_due(state, event.value.as_ref()?)));
    }
    Ok(())
}

/// Returns a stored dataset's namespace and name if its versions need a comparison. Only a dataset with tags, or with
/// versions made by a job, can need one.
fn if_due(state: &RoutesState, stored: &KeyValue) -> Option<(String, String)> {
    // Most datasets have neither, and a search of the JSON text saves decoding them.
    let text = str::from_utf8(&stored.value).ok()?;
    if !text.contains("\"madeBy\"") && !text.contains("\"tags\"") {
        return None;
    }
    let Dataset { metadata, status, .. } = state.objects.decode::<Dataset>(stored).ok()?.object;
    unchanged_files::is_due(&status?).then_some((metadata.namespace, metadata.name))
}

/// Compares the manifests of a dataset's versions on a blocking thread, and stores the result in its status.
async fn compare(state: &RoutesState, namespace: &str, name: &str) -> Result<(), ApiError> {
    let stored_dataset = state.objects.find::<Dataset>(namespace, name, Consistency::Stale).await?;
    let Some(Dataset { metadata, status: Some(mut status), .. }) = stored_dataset else {
        return Ok(());
    };
    let get_block = state.blocks.getter();
    let comparison = fluvial_runtime::spawn_blocking(move || {
        unchanged_files::compare(&mut status, &get_block);
        Box::new(status)
    });
    let Ok(compared_status) = comparison.await else { return Ok(()) };
    // If the dataset has changed meanwhile, the watch brings it up again.
    let apply = |dataset: &mut Dataset| {
        dataset.metadata.uid == metadata.uid
            && unchanged_files::apply(dataset.status.get_or_insert_default(), &compared_status)
    };
    state.update((namespace, name), apply).await.map(drop)
}
