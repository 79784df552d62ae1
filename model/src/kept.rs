//! ③ The earlier versions that a home keeps: which they are, where their files are set aside, and what an agent has found.
//!
//! Invariants: a root is in `Home.kept` only if the home had that version whole, or an agent has looked for its files, and every
//! pass since was told to keep it; the area has files only of the roots in `written_for`; a home has a pass or maintenance
//! under way, never both.

pub use crate::claim::DIRECTORY;
use crate::kinds::dataset::history::Version;
use crate::kinds::{DatasetStatus, Home, HomeState, Storage};
use crate::manifest::short_hash;
use crate::report::Inventory;
use crate::uri::Uri;
use crate::{home_state, last_copy};

/// Where a home's files are set aside. A mirror that takes up its whole Storage has no such place.
#[must_use]
pub fn area(home: &Home, storage: &Storage) -> Option<Uri> {
    let area = Uri::parse(&storage.spec.uri).ok()?.join(&format!("{DIRECTORY}/{}", area_name(home))).ok()?;
    (!Uri::parse(&home.uri).ok()?.contains(&area)).then_some(area)
}

/// The name of its directory. An adopted copy records it, because its URI may have been spelt differently.
pub(crate) fn area_name(home: &Home) -> String {
    if home.keeping.area.is_empty() {
        short_hash(&format!("{} {}", home.uri, home.operation), 16)
    } else {
        home.keeping.area.clone()
    }
}

/// Whether a root is that of a version that a home must not lose.
pub(crate) fn is_requested(status: &DatasetStatus, home: &Home, root: &str) -> bool {
    status.versions.iter().any(|version| version.root == root && last_copy::duty(status, home, version).is_some())
}

/// Whether it is the current version, or becomes that when the rollback ends.
pub(crate) fn is_latest(status: &DatasetStatus, root: &str) -> bool {
    status.root.as_deref() == Some(root)
        || (status.rollback.is_some() && status.version_at_sources().is_some_and(|version| version.root == root))
}

/// Whether any home holds the current version, also as a kept one.
pub(crate) fn has_current_copy(status: &DatasetStatus) -> bool {
    status.root.as_ref().is_some_and(|root| status.homes.iter().any(|home| home.holds(root)))
}

/// Whether a home is to go on keeping a version. One that was given an older version also keeps the latest.
pub(crate) fn is_wanted(status: &DatasetStatus, home: &Home, root: &str) -> bool {
    is_requested(status, home, root) || (is_latest(status, root) && !home.is_ready_with(root))
}

/// The versions that would be lost with a home, unless another has them.
fn at_stake(status: &DatasetStatus, home: &Home) -> Vec<String> {
    let mut roots = home.kept.clone();
    add(&mut roots, &home.root);
    roots.retain(|root| is_requested(status, home, root) || is_latest(status, root));
    roots
}

pub(crate) fn add(roots: &mut Vec<String>, root: &str) {
    if !roots.iter().any(|known| known == root) {
        roots.push(root.to_owned());
    }
}

/// Stops offering all other versions.
pub(crate) fn retain(home: &mut Home, roots: &[String]) {
    home.kept.retain(|root| roots.contains(root));
    home.keeping.damaged.retain(|root, _| roots.contains(root));
}

/// Records what a pass has left. A version that lacks a file stays for the sake of its others. A listing clears no damage.
pub(crate) fn record(home: &mut Home, inventory: &Inventory) {
    home.kept_bytes = inventory.bytes;
    for (root, missing) in &inventory.versions {
        add(&mut home.kept, root);
        home.keeping.damaged.extend(missing.clone().map(|path| (root.clone(), path)));
    }
}

/// Records that a home has lost a file of a version.
pub(crate) fn note_lost_file(home: &mut Home, root: &str, path: &str) {
    if home.root == root && home.state == HomeState::Ready && home.keeping.pass.is_none() {
        home_state::distrusted(home);
    } else {
        home.keeping.damaged.insert(root.to_owned(), path.to_owned());
    }
}

/// Retires `old` in favour of `new`. Returns the versions for which it stays, until `new` has taken them over.
pub(crate) fn retire(status: &mut DatasetStatus, old: &Home, new: &Home) -> Vec<String> {
    let waiting = to_hand_over(status, old, new);
    for home in &mut status.homes {
        if home.id() == old.id() && waiting.is_empty() {
            home_state::retired(home);
        } else if home.id() == old.id() || home.keeping.replaced_by == Some(old.id()) {
            home.keeping.replaced_by = Some(new.id());
        }
    }
    waiting
}

/// The versions of `old` that `new` lacks.
pub(crate) fn to_hand_over(status: &DatasetStatus, old: &Home, new: &Home) -> Vec<String> {
    at_stake(status, old).into_iter().filter(|root| !new.holds_whole(root)).collect()
}

/// Names versions in a message, such as `version 1 (v1), version 4`.
pub(crate) fn describe(status: &DatasetStatus, roots: &[String]) -> String {
    const NAMED: usize = 5;
    let name = |root: &String| status.version_of(root).map_or_else(|| format!("version {root:.12}"), label);
    let mut names: Vec<String> = roots.iter().take(NAMED).map(name).collect();
    names.extend((roots.len() > NAMED).then(|| format!("and {} more", roots.len() - NAMED)));
    names.join(", ")
}

pub(crate) fn label(version: &Version) -> String {
    let tag = version.tags.first().map(|tag| format!(" ({tag})"));
    format!("version {}{}", version.number, tag.unwrap_or_default())
}
