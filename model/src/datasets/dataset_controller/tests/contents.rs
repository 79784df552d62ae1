//! When the tables of a version are read.

use super::*;
use crate::protocol::report::ContentsReport;

// Promise: catalog/earlier-releases
#[test]
fn a_description_by_an_earlier_release_is_renewed_once() {
    let mut world = World::new("s3://bucket/data", &["a"]);
    world.read_contents();
    world.scanned();
    let is_renewal = |next: &Plan| {
        next.assignments.iter().find_map(|(_, work)| match &work.0 {
            Work::Contents(work) => Some(work.is_renewal),
            _ => None,
        })
    };
    assert_eq!(is_renewal(&world.plan()), Some(false));

    let status = world.dataset.status.as_mut().unwrap();
    status.versions[0].contents_root = Some("old".into());
    status.contents.describing = None;
    let next = world.plan();
    assert_eq!((is_renewal(&next), next.status.contents.describing), (Some(true), None));
    assert_eq!(next.status.versions[0].contents_root.as_deref(), Some("old"));

    let report = ContentsReport { root: "r".into(), result_root: Some("new".into()), ..ContentsReport::default() };
    world.add_report("a", "contents", Report::Contents(report));
    world.dataset.status = Some(world.plan().status);
    world.reports.retain(|(_, id), _| !id.starts_with("contents"));
    let next = world.plan();
    assert_eq!((is_renewal(&next), next.status.versions[0].contents_root.as_deref()), (None, Some("new")));
}
