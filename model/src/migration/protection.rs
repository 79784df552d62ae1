//! ③ Tells the passes over a mirror which versions they must not lose, and says which are lost all the same.

use super::context::State;
use crate::desired::{Keep, MigrateWork};
use crate::kinds::HomeState;
use crate::report::{MigratePhase, MigrateReport};
use crate::versions::{Keeping, keeping, may_have_files_of};
use crate::{features, kept, last_copy};

/// Gives a pass that begins the versions to keep. The mirror stops offering all others.
pub(super) fn begin(state: &mut State<'_>, work: &mut MigrateWork) {
    let Some(home) = state.home_of(work).cloned() else { return };
    let (known, mut roots) = (&state.known, home.kept.clone());
    roots.retain(|root| kept::is_wanted(known, &home, root));
    let goes_back = state.status.version.is_some() && work.root.as_ref() != Some(&home.root);
    // A follower may begin its next pass before the rule has made a restore point of the last one's version.
    let is_last_complete = home.state == HomeState::Ready && last_copy::serves_rule(known, &home);
    if kept::is_requested(known, &home, &home.root)
        || is_last_complete
        || (goes_back && kept::is_latest(known, &home.root))
    {
        kept::add(&mut roots, &home.root);
    }
    assign(state, work, roots);
    let Some(home) = state.home_of(work) else { return };
    if home.state == HomeState::Ready {
        kept::add(&mut home.kept, &home.root);
    }
    kept::retain(home, work.keep().map_or(&[], |keep| &keep.roots));
}

/// Replaces a running pass if the mirror's version has been tagged or pinned since it began. The new pass goes on from the
/// journal, and its result says whether it came in time.
pub(super) fn extend(state: &mut State<'_>, cluster: &str, work: &mut MigrateWork) {
    let has_ended = |report: &MigrateReport| {
        report.pass == work.pass_number() && matches!(report.phase, MigratePhase::Done | MigratePhase::Failed)
    };
    let is_able = state.inputs.clusters.get(cluster).is_some_and(|it| features::supports(it, features::KEPT_VERSIONS));
    if !work.updates_mirror() || !is_able || state.is_stopping() || state.inputs.report.is_some_and(has_ended) {
        return;
    }
    let Some(home) = state.home_of(work).cloned() else { return };
    let mut roots = work.keep().map(|keep| keep.roots.clone()).unwrap_or_default();
    if kept::is_requested(&state.known, &home, &home.root) && !roots.contains(&home.root) {
        roots.push(home.root);
        assign(state, work, roots);
        work.pass.iter_mut().filter(|pass| pass.keep.is_some()).for_each(|pass| pass.number += 1);
    }
}

fn assign(state: &mut State<'_>, work: &mut MigrateWork, roots: Vec<String>) {
    if let Some(storage) = state.storage().filter(|_| !roots.is_empty())
        && let Some(home) = state.home_of(work)
        && let Some((area, pass)) = kept::area(home, storage).zip(work.pass.as_mut())
    {
        roots.iter().for_each(|root| kept::add(&mut home.keeping.written_for, root));
        pass.keep = Some(Keep { area, roots });
    }
}

/// Records what a pass has found of the kept versions.
pub(super) fn ended(state: &mut State<'_>, work: &MigrateWork, report: &MigrateReport) {
    let inventory = report.result.as_ref().and_then(|result| result.inventory.as_ref());
    let Some((home, inventory)) = state.home_of(work).zip(inventory) else { return };
    kept::record(home, inventory);
    if let Some(version) = report.version.as_ref().filter(|_| report.phase == MigratePhase::Done) {
        home.keeping.damaged.remove(&version.root);
    }
}

/// What a result says if the mirror had a tagged version before this step, and no copy keeps it now.
pub(super) fn warning(state: &State<'_>, work: &MigrateWork) -> String {
    let mut before = state.inputs.dataset.iter().flat_map(|dataset| &dataset.status).flat_map(|status| &status.homes);
    let storage = state.inputs.operation.target();
    let mirror = before.find(|home| home.uri == work.target.uri.to_string() && Some(&*home.storage) == storage);
    let Some((mirror, dataset)) = mirror.zip(state.dataset()) else { return String::new() };
    let tagged = state.known.versions.iter().filter(|it| !it.tags.is_empty());
    let mut had = tagged.filter(|it| mirror.root == it.root || mirror.kept.contains(&it.root));
    let warning = had.find_map(|version| match keeping(&dataset, version) {
        Keeping::NotKept(why) => Some(format!("; {} is not kept, because {why}", kept::label(version))),
        Keeping::Pending(why) if state.known.homes.iter().any(|it| may_have_files_of(&state.known, it, version)) => {
            Some(format!("; {} is not kept so far: {why}", kept::label(version)))
        }
        _ => None,
    });
    warning.unwrap_or_default()
}
