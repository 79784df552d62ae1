//! Tests the status conditions that report a copy which could not be removed, or whose description could not be
//! written.

use fluvial_kinds::uri::Uri;

use super::*;
use crate::copies::overlaps;
use crate::protocol::report::ClaimReport;

/// Returns a test world whose dataset has one copy in the given `state`, at `s3://store/d`.
fn with_copy(state: CopyState) -> World {
    let mut world = World::new("s3://bucket/x", &["a"]);
    world.scanned();
    let spec = StorageSpec { uri: "s3://store".into(), cluster: "a".into(), ..StorageSpec::default() };
    let storage = Storage::new("", "st", spec);
    let new = DatasetCopy::new(&storage, &Uri::parse("s3://store/d").unwrap(), "op", false, world.now);
    world.dataset.status.as_mut().unwrap().homes.push(DatasetCopy { root: "r".into(), state, ..new });
    world.storages.insert("st".into(), storage);
    world
}

fn message_of(status: &DatasetStatus, kind: &str) -> Option<String> {
    let condition = status.conditions.iter().find(|condition| condition.kind == kind)?;
    Some(condition.message.clone())
}

// A replaced copy that has become a source stays in place, and the condition `UntrackedCopies` lists it.
// `--remove-copies` removes nothing if any of the copies overlaps a source.
#[test]
fn a_replaced_copy_that_has_become_a_source_stays_and_is_listed() {
    let removes = |next: &Plan| next.assignments.iter().any(|(_, work)| matches!(work.0, Work::Remove(_)));
    let mut world = with_copy(CopyState::Removing);
    assert!(removes(&world.plan()));

    let mut heir = dataset("s3://store/d");
    heir.metadata.name = "heir".into();
    world.registry.occupants = overlaps::sources(&heir);
    let next = world.plan();
    assert!(!removes(&next) && next.status.homes.is_empty());
    let message = message_of(&next.status, "UntrackedCopies").unwrap();
    assert!(message.contains("s3://store/d overlaps the source of dataset heir"), "{message}");
}

/// Reconciles, reports the outcome `problem` for the assignment that writes the copy's description, and reconciles
/// again.
fn describe(world: &mut World, problem: Option<Problem>) {
    let next = world.plan();
    let is_description = |work: &Work| matches!(work, Work::Claim(claim) if claim.describe.is_some());
    let (cluster, work) = next.assignments.iter().find(|(_, work)| is_description(&work.0)).unwrap();
    let report = Report::Claim(ClaimReport { problem, ..ClaimReport::default() });
    world.reports.insert((cluster.clone(), work.0.id()), StoredReport { generation: 1, sequence: 0, report });
    world.dataset.status = Some(next.status);
    world.dataset.status = Some(world.plan().status);
}

// If a description cannot be written, the dataset's condition `CopiesDescribed` gives the reason, and `fluvial verify`
// retries it.
#[test]
fn a_description_that_fails_is_reported_and_written_again_after_a_verification() {
    let mut world = with_copy(CopyState::Ready);
    let problem = Problem { reason: "AccessDenied".into(), message: "the keys may not write".into(), retrying: false };
    describe(&mut world, Some(problem));
    let status = world.dataset.status.as_mut().unwrap();
    let message = message_of(status, "CopiesDescribed").unwrap();
    assert!(message.contains("the keys may not write"), "{message}");

    status.homes[0].keeping.verified_time = Some(world.now);
    describe(&mut world, None);
    assert_eq!(message_of(world.dataset.status.as_ref().unwrap(), "CopiesDescribed"), None);
}
