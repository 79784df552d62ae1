//! Tests of the commits that the versions of a Hugging Face repository record.

use super::*;

/// Rescans the sources, which have `root` at `commit`, and returns the commit of each version.
fn commits_after_scan(world: &mut World, root: &str, commit: &str) -> Vec<String> {
    world.dataset.metadata.annotations.insert(rescan::REQUESTED.into(), commit.into());
    let request = world.plan().assignments.into_iter().find_map(|(_, work)| match work.0 {
        Work::Scan(scan) => Some(scan.request),
        _ => None,
    });
    let totals = Totals { files: 1, directories: 1, bytes: 1 };
    let report = ScanReport {
        generation: world.dataset.metadata.generation,
        request: request.expect("a scan should be requested"),
        found: Some(Version { root: root.into(), totals, digested: false }),
        commit: Some(commit.into()),
        ..ScanReport::default()
    };
    world.add_report("a", "scan", Report::Scan(report));
    let status = world.plan().status;
    let commits = status.versions.iter().filter_map(|version| version.commit.clone()).collect();
    world.dataset.status = Some(status);
    commits
}

#[test]
fn a_version_keeps_its_commit_until_its_source_is_edited() {
    let mut world = World::new("hf://org/model", &["a"]);
    assert_eq!(commits_after_scan(&mut world, "r", "first"), ["first"]);
    assert_eq!(commits_after_scan(&mut world, "r", "same-files"), ["first"]);
    assert_eq!(commits_after_scan(&mut world, "s", "second"), ["first", "second"]);
    world.dataset.spec.mounts[0].mount_point = "hf://org/model@named".into();
    world.dataset.metadata.generation += 1;
    assert_eq!(commits_after_scan(&mut world, "s", "named"), ["first", "named"]);
}
