//! ③ Takes a mirror back to an earlier version, for a cutover from a lost or damaged source. That version is the one
//! that the cutover names, or the last one that the mirror had completely.
//!
//! Invariant: the version that the mirror had before is set aside, as a restore point or with a tag.

use fluvial_base::copies::transfer::{MirrorRules, UNLIMITED};
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::kinds::data::dataset::history::Version;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetStatus};
use fluvial_kinds::kinds::data::storage::Storage;
use fluvial_kinds::kinds::operations::datamigrate::MigrateVerify;
use fluvial_kinds::uri::Uri;

use super::mirror;
use crate::copies::{kept, versions};
use crate::operations::chosen_version;
use crate::operations::migration::context::{Next, State};
use crate::operations::migration::protection;
use crate::operations::migration::routes::cheapest;
use crate::operations::migration::start::{self, Request, Task};

/// Begins the pass that takes a mirror back to `version`. It reads the other copies if they have the version, and
/// otherwise the files that the mirror has set aside.
pub(crate) fn begin(
    state: &mut State<'_>,
    dataset: &Dataset,
    dataset_copy: &DatasetCopy,
    target: &Storage,
    version: &Version,
) -> Next {
    let uri = match Uri::parse(&dataset_copy.uri) {
        Ok(uri) if dataset_copy.mirror => uri,
        _ => {
            let message =
                format!("{} has another version, and only a mirror can go back: sync it first", dataset_copy.uri);
            return state.fail(Reason::NoCopy, &message);
        }
    };
    if let Some(task) = &dataset_copy.keeping.maintenance {
        return state.wait(format!("waiting until {} has maintained the kept files", task.cluster));
    }
    let version_reference = version.number.to_string();
    let mut version_choice =
        match chosen_version::choose(dataset, state.inputs.storages, &version_reference, None, state.inputs.now) {
            Ok(Some(version_choice)) => version_choice,
            Ok(None) => return state.fail(Reason::NoCopy, &format!("no copy has {}", kept::label(version))),
            Err((reason, message)) => return state.fail(reason, &message),
        };
    version_choice.sources.retain(|source| state.is_copy(source));
    cheapest::prefer_attributes(state, &mut version_choice.sources, target);
    let sources = mirror::others_first(&version_choice.sources, &uri);
    state.chosen = Some(version_choice);
    if let Some(present_version) = state.dataset_status.version_of(&dataset_copy.root).cloned() {
        // A failure is ignored here. When the cutover ends, it tries the tag again and reports a failure then.
        let _ = keep(&mut state.dataset_status, &present_version, "before-cutover");
    }
    let rules =
        MirrorRules { max_delete: Some(UNLIMITED), allow_empty: true, reports_lost: true, ..MirrorRules::default() };
    let task = Task::Mirror { previous_root: Some(dataset_copy.root.clone()).filter(|root| !root.is_empty()), rules };
    let verify =
        if dataset_copy.state == CopyState::Damaged { MigrateVerify::ReadBack } else { MigrateVerify::Checksum };
    let mut next = start::copy(state, &Request { dataset, target, uri, verify }, &task, &sources);
    if let Next::Assign(_, work) = &mut next
        && !work.is_dry_run()
    {
        protection::begin(state, work);
    }
    next
}

/// Ensures that no sync destroys a version that the dataset is leaving: tags the version, unless it is a restore point
/// already. Returns a phrase that says how the version is kept.
///
/// # Errors
/// If the version needs a tag, and cannot get it.
pub(crate) fn keep(status: &mut DatasetStatus, version: &Version, occasion: &str) -> Result<String, String> {
    if version.restore_point.is_some_and(|point| point.keep_seconds > 0) {
        return Ok("as a restore point".to_owned());
    }
    add_tag(status, version.number, occasion).map(|tag| format!("with the tag {tag}"))
}

/// Gives the version with this number the tag `OCCASION-NUMBER`, and returns that tag.
///
/// # Errors
/// Why the version cannot get the tag.
pub(crate) fn add_tag(status: &mut DatasetStatus, number: u64, occasion: &str) -> Result<String, String> {
    let tag = format!("{occasion}-{number}");
    match versions::requests::tag(status, &tag, Some(&number.to_string()), false) {
        Ok(_) => Ok(tag),
        Err(why) => Err(why.to_string()),
    }
}
