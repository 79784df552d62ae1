//! Who may read a source that has a filter.

use super::*;
use crate::engines;

#[test]
fn an_external_engine_does_not_serve_it() {
    let engine = engines::definition("alluxio").unwrap();
    let mut dataset = dataset("file:///data");
    assert_eq!(engine.check_dataset(&dataset), Ok(()));
    dataset.spec.mounts[0].exclude.push("*.tmp".into());
    assert!(engine.check_dataset(&dataset).unwrap_err().contains("does not apply"));
}
