//! Which of the hub's refusals end an operation of the cluster.

use tonic::Status;

use super::{Refusal, blocks, refusal};

// Promise: kubernetes/operations-wait
#[test]
fn a_missing_storage_or_grant_is_no_final_refusal_and_keeps_its_cause() {
    let of = |status: Status| refusal(&blocks::Error::Hub { op: "register", source: Box::new(status) });
    assert_eq!(of(Status::aborted("no Storage")), Refusal::Busy("no Storage".into()));
    assert_eq!(of(Status::invalid_argument("wrong mode")), Refusal::Final("wrong mode".into()));
}
