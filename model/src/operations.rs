//! ③ The controllers of operations (migrations, backups, loads, processes and flows), and the rules for when one
//! starts.

// Add an operation:
//
// Follow DataLoad: `git grep -nE 'DataLoad|(Work|Report)::Load' -- '*.rs'` lists every place.
//
// 1. Add the kind with the macro `operation!`, and list it in `OPERATIONS` and in
//    `model/kinds/src/catalog/operations.rs`. The macro needs a flattened `OperationStatus` in the status, and in the
//    spec a flattened `CommonSpec` and, without `no_run_after`, `run_after`.
// 2. Add variants of the same name to `Work` and `Report` in `model/src/protocol`. `Work::id` must be
//    `KIND/NAMESPACE/DATASET/OPERATION-UID`. The agent gets only the Secrets of `Work::sources` and `Work::endpoints`.
// 3. Write the state machine as a pure, idempotent function, like `step` in `model/src/operations/load.rs`. It handles
//    `cancel` and `runAfter`. Start with `OperationStatus::begin`, so that concurrency limits count it. For a missing
//    object, fail with a reason of `await_references`, so that the operation waits for it. An operation that runs in
//    several clusters is counted by overriding `Handler::slots`.
// 4. Implement `Handler`, like `hub/planner/src/operations/backup.rs`. The shared controller does schedules, pauses,
//    queues, budgets and events. In `hub/fleet/src/sessions/reports.rs`, say which fields of the report are only
//    progress.
// 5. Write the agent's work like `member-agent/src/reconciler/work/process.rs`. It must resume or be safe to repeat
//    after a kill. If nodes take part, merge their reports in `member-agent/src/peers/nodes.rs`.
// 6. Make `dataset_of` find its dataset, in `model/kinds/src/tenancy/binding.rs` and
//    `cli/client/src/commands/common/operation.rs`. Check what `op cancel` says about partial output.
// 7. Add it to `tests/tests/operations/operation_faults.rs`, which kills hubs and agents.
//
// - give it a finalizer: `apply_defaults` in `hub/core/src/admission.rs`; if the cleanup needs Secrets, also
//   `empty_namespace` in `hub/core/src/garbage.rs`
// - use it in `runAfter`, in a flow or from Python: `OperationKind`, `StepKind`, and `OPERATIONS` in
//   `sdk/python/src/fluvial/_kinds.py`
// - create it in a member cluster: `HubOperation` and its users, and the roles in `deploy/chart`
// - refuse an operation, whatever created it: `check` in `hub/core/src/admission/policy.rs`; rules about the caller's
//   rights belong in `hub/api/src/verbs/write.rs`. A request then gets 403, a member cluster's operation fails as
//   `Refused`, a step fails without retries, a part fails its target, and a schedule's run stays due.

pub mod backup;
pub(crate) mod chosen_version;
pub mod concurrency;
pub mod dependency;
pub mod flow;
pub(crate) mod hold_up;
pub mod load;
pub mod migration;
pub mod process;
pub mod schedule;
