//! ③ Brings a mirror to the version that a cutover from a lost or damaged source has named, or that the mirror last had whole.
//!
//! Invariant: the version that the mirror leaves is set aside, as a restore point or with a tag.

use super::context::{Next, State};
use super::start::{self, Request};
use super::{mirror, protection};
use crate::desired::Task;
use crate::kinds::dataset::history::Version;
use crate::kinds::{Dataset, DatasetStatus, Home, HomeState, MigrateVerify, Storage};
use crate::transfer::{MirrorRules, UNLIMITED};
use crate::uri::Uri;
use crate::{chosen_version, kept, versions};

/// Begins the pass. It reads the other copies if they have the version, and otherwise the mirror's own area.
pub(super) fn begin(
    state: &mut State<'_>,
    dataset: &Dataset,
    home: &Home,
    target: &Storage,
    version: &Version,
) -> Next {
    let Some(uri) = Uri::parse(&home.uri).ok().filter(|_| home.mirror) else {
        let message = format!("{} has another version, and only a mirror can go back: sync it first", home.uri);
        return state.fail("NoCopy", &message);
    };
    if let Some(task) = &home.keeping.maintenance {
        return state.wait(format!("waiting until {} has maintained the kept files", task.cluster));
    }
    let number = version.number.to_string();
    let mut chosen = match chosen_version::choose(dataset, state.inputs.storages, &number, None, state.inputs.now) {
        Ok(Some(chosen)) => chosen,
        Ok(None) => return state.fail("NoCopy", &format!("no copy has {}", kept::label(version))),
        Err((reason, message)) => return state.fail(reason, &message),
    };
    chosen.sources.retain(|source| source.endpoints.iter().all(|endpoint| endpoint.is_home));
    let sources = mirror::others_first(&chosen.sources, &uri);
    state.chosen = Some(chosen);
    if let Some(own) = state.known.version_of(&home.root).cloned() {
        // The tag is made again, and its failure reported, when the cutover ends.
        let _ = keep(&mut state.known, &own, "before-cutover");
    }
    let rules = MirrorRules { max_delete: Some(UNLIMITED), allow_empty: true, ..MirrorRules::default() };
    let task = Task::Mirror { previous_root: Some(home.root.clone()).filter(|root| !root.is_empty()), rules };
    let verify = if home.state == HomeState::Damaged { MigrateVerify::ReadBack } else { MigrateVerify::Checksum };
    let mut next = start::copy(state, &Request { dataset, target, uri, task, verify }, &sources);
    if let Next::Assign(_, work) = &mut next
        && !work.is_dry_run()
    {
        protection::begin(state, work);
    }
    next
}

/// Sees to it that no sync destroys a version that the dataset leaves behind. Returns how it is kept.
///
/// # Errors
/// If it needs a tag, and cannot get it.
pub(super) fn keep(status: &mut DatasetStatus, version: &Version, occasion: &str) -> Result<String, String> {
    if version.restore_point.is_some_and(|point| point.keep_seconds > 0) {
        return Ok("as a restore point".to_owned());
    }
    let (tag, number) = (format!("{occasion}-{}", version.number), version.number.to_string());
    match versions::requests::tag(status, &tag, Some(&number), false) {
        Ok(_) => Ok(format!("with the tag {tag}")),
        Err(why) => Err(why.to_string()),
    }
}
