//! ③ Mode `cutover`: passes until one finds source and mirror equal, then the mirror becomes the dataset's source.
//!
//! That pass is the proof: it lists both ends, and finds every file at both as it was when its digest was verified.
//! Writers outside Fluvial are the user's to stop; a source that keeps changing is reported at the deadline.

use jiff::SignedDuration;

use super::context::{Next, State};
use super::{mirror, start};
use crate::dataset_controller::rescan;
use crate::desired::{MigrateWork, Task};
use crate::file_report::Reason;
use crate::kinds::dataset::Cutover;
use crate::kinds::{Dataset, HomeState, Mount, OperationPhase};
use crate::report::MigrateReport;

/// The pause before the pass that may be the proof, in which a writer that is still running shows itself.
const QUIET_PERIOD: SignedDuration = SignedDuration::from_secs(3);
const DEFAULT_DEADLINE_SECONDS: u32 = 30;

pub(super) fn begin(state: &mut State<'_>, dataset: &Dataset) -> Next {
    if let Some(engine) = state.known.engines.iter().find(|engine| engine.source) {
        let message = format!("{} holds the dataset's files: sync, then create a dataset on the mirror", engine.name);
        return state.fail("Unsupported", &message);
    }
    mirror::begin(state, dataset)
}

/// Takes a complete pass.
pub(super) fn passed(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) -> Next {
    let (now, result) = (state.inputs.now, report.result.as_deref().cloned().unwrap_or_default());
    let seconds = state.inputs.operation.spec.deadline_seconds.unwrap_or(DEFAULT_DEADLINE_SECONDS);
    let is_equal = matches!(work.task(), Task::Mirror { previous_root, .. } if *previous_root == state.status.root)
        && state.known.root == state.status.root
        && result.changes.is_empty()
        && result.files.count(Reason::Vanished) == 0;
    let done = start::describe(&result.changes);
    match state.status.passes.deadline {
        Some(_) if is_equal && result.files.count(Reason::Foreign) > result.foreign.len() as u64 => {
            let message = format!(
                "the mirror has too many other files to leave out of the dataset; move them away{}",
                state.remarks(false)
            );
            return state.fail("ForeignFiles", &message);
        }
        Some(_) if is_equal => return switch(state, work, &result.foreign),
        Some(deadline) if now >= deadline => {
            let message = format!(
                "the source still changes after {seconds} s (last pass: {done}), so the dataset reads from it as before; \
                 stop its writers and try again"
            );
            return state.fail("SourceChanging", &message);
        }
        Some(_) => {}
        None => state.status.passes.deadline = now.checked_add(SignedDuration::from_secs(seconds.into())).ok(),
    }
    state.status.passes.next_time = now.checked_add(QUIET_PERIOD).ok();
    state.wait(format!("waiting to see that the source stands still (last pass: {done})"))
}

fn switch(state: &mut State<'_>, work: &MigrateWork, foreign: &[String]) -> Next {
    let Some((dataset, storage)) = state.inputs.dataset.zip(state.storage()) else { return Next::Continue };
    let source = Mount {
        mount_point: work.target.uri.to_string(),
        path: "/".to_owned(),
        options: storage.spec.options.clone(),
        encrypt_options: storage.spec.encrypt_options.clone(),
        read_only: dataset.sources().iter().any(|source| source.read_only),
        exclude: foreign.iter().map(|path| literal_pattern(path)).collect(),
        ..Mount::default()
    };
    let reader = state.known.source_cluster.replace(storage.spec.cluster.clone());
    state.known.cutover = Some(Box::new(Cutover {
        storage: storage.metadata.name.clone(),
        source,
        replaces: dataset.spec.locations(),
        previous_cluster: dataset.cutover().map_or(reader, |earlier| earlier.previous_cluster.clone()),
        time: state.inputs.now,
    }));
    let (root, files) = (state.status.root.clone().unwrap_or_default(), state.known.files);
    let message = format!(
        "source and mirror are equal ({files} files, root {root:.12}), and the dataset now reads from {}{}; to go back: \
         fluvial cutover {} --undo",
        work.target.uri,
        state.remarks(false),
        dataset.metadata.name
    );
    state.finish(OperationPhase::Complete, "CutOver", &message)
}

/// The pattern that matches exactly this path.
fn literal_pattern(path: &str) -> String {
    let escaped = path.chars().flat_map(|c| r"\*?[]{} ".contains(c).then_some('\\').into_iter().chain([c]));
    format!("/{}", escaped.collect::<String>())
}

/// Goes back to the sources of the spec, and waits for their scan.
pub(super) fn undo(state: &mut State<'_>) -> Next {
    let inputs = state.inputs;
    if let Some(cutover) = state.known.cutover.take() {
        state.known.source_cluster = cutover.previous_cluster;
        // Its files may have changed, and the next sync compares them.
        let root = state.known.root.clone();
        for home in state
            .known
            .homes
            .iter_mut()
            .filter(|home| home.uri == cutover.source.mount_point && home.storage == cutover.storage)
        {
            if root.as_ref() != Some(&home.root) {
                home.state = HomeState::Incomplete;
            }
        }
    } else if state.status.operation.scan.is_none() {
        return state.fail("NotCutOver", "the dataset reads from the sources in its spec already");
    }
    if let Some(why) = rescan::scan_first(&mut state.status.operation, &mut state.known, inputs.clusters, inputs.now) {
        return state.wait(why);
    }
    let message = format!(
        "the dataset reads from the sources in its spec again{}; changes made in the mirror since the cutover were not \
         copied back, and the next sync overwrites the files that both have",
        state.remarks(true)
    );
    state.finish(OperationPhase::Complete, "Undone", &message)
}
