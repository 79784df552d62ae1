//! Two Kubernetes clusters that reach only each other's load balancers, set up by the commands of the guide "Use a
//! dataset in another cluster".
//!
//! The clusters are expensive, so one pair serves all steps. No step depends on another, and a failed step does not stop
//! the rest. `FLUVIAL_STEPS=claim,tag` runs only the named steps.

// In the suite `two-clusters`, one pair of clusters serves all steps, so add a step to this file instead of a test.

mod caches;
mod fleet;
mod grants;
mod identity;
mod month;
mod placements;
mod routes;
mod volumes;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Instant;

use self::fleet::Fleet;

type Step = (&'static str, fn(&Fleet));

const STEPS: &[Step] = &[
    ("network", routes::the_clusters_reach_only_each_others_load_balancers),
    ("claim", placements::a_pod_in_b_reads_a_claim_of_a),
    ("bucket", placements::a_pod_in_b_reads_a_private_bucket_of_a),
    ("tag", placements::a_tag_in_b_keeps_its_files_when_the_claim_changes),
    ("read-only", caches::a_writable_dataset_of_a_is_read_only_in_b_and_says_why),
    ("from-cache", caches::a_tag_returns_to_a_from_the_nodes_of_b),
    ("last-cache", caches::the_last_cache_of_a_version_is_read_and_dropped_only_with_consent),
    ("changed", caches::a_source_that_changes_under_a_reader_is_scanned_again),
    ("sync", routes::a_claim_of_a_is_synced_to_a_private_bucket_of_b),
    ("grant", grants::a_migration_waits_for_its_storage_and_one_grant),
    ("same-name", identity::a_job_writes_only_to_the_dataset_that_it_names),
    ("volume", volumes::a_claim_moves_to_b_with_its_owners),
    ("stateful-set", volumes::all_claims_of_a_stateful_set_move),
    ("results", volumes::the_results_of_a_job_go_home),
    ("fluid-claim", volumes::fluids_migration_fills_a_claim_in_a_restricted_namespace),
    ("gives-way", volumes::an_exporter_gives_way_to_the_application_and_to_deletion),
    ("restarts", volumes::restarts_in_mid_copy_lose_no_finished_file),
    ("month", month::applications_keep_their_data),
    // These steps change the charts' values and remove a cluster, so they come last.
    ("direct", routes::an_exposed_agent_is_read_without_the_hub),
    ("removal", identity::a_claim_of_b_does_not_replace_the_claim_of_a_removed_cluster),
];

fn chosen_steps() -> Vec<Step> {
    let Ok(names) = std::env::var("FLUVIAL_STEPS") else { return STEPS.to_vec() };
    let known: Vec<&str> = STEPS.iter().map(|step| step.0).collect();
    let find = |name| {
        let step = STEPS.iter().find(|step| step.0 == name);
        *step.unwrap_or_else(|| panic!("FLUVIAL_STEPS names {name:?}, which is not one of {known:?}"))
    };
    names.split(',').map(find).collect()
}

// - Before Fluvial deletes a claim, its Dataset gets the event `ClaimDeleted`, which says why.
// - A sync waits while a pod that has not ended uses the claim, and names that pod. It goes on by itself once the pod
//   is gone. A pod that is created during a pass stops that pass within about five seconds. If the pass ends sooner,
//   its result names the pod. A dry run does not wait.
// - A DataMigrate that is created in a cluster waits for the annotations of consent, and a command fails without them.
// - The hub remembers what each sync has written, so the next one removes what has left the source, also after the
//   agent was replaced. If the agent restarts during a pass, and the claim then has files that the source lacks, the
//   sync fails with `ForeignFiles`, because they may be its own. Decide with `--delete-foreign` or `--no-delete`. In
//   mode `copy`, the result only says so.
// - A sync continues after a restart of the hub or of either agent, and writes no finished file again.
// - While no cluster registers a dataset, no agent opens a source that is a claim, needs a cluster's Secret, or has an
//   address like `NAME.NAMESPACE.svc`. These names mean other data in another cluster.
// - If the Dataset's `owner` has `uid: 0`, the exporter reads the files of all users, within the Pod Security level
//   `baseline`. It mounts the claim read-only.
// - An exporter stops when its claim is deleted, and while another pod wants its `ReadWriteOncePod` claim. For a
//   `ReadWriteOnce` claim, it moves to the node of the pod that uses the claim. It gives way only while the cluster's
//   agent runs.
// - While a pod's read waits for its source, and for a minute after one has failed, the Dataset has the reason
//   `ReadsFailing` with the cause, and gets an event. A wait shows after 5 s of errors, or after 20 s of silence.
//   Writable volumes and sidecars only log their failures.
// - The claim `NAME.TAG` is for the placed version that has the tag now, or else for the newest one that was placed by
//   that tag. It switches only when no pod uses it, and has the reason `ClaimInUse` until then. New pods can use
//   `NAME.NUMBER` at once. If it shows another version than the tag, the reason is `TagMoved`. A Placement whose
//   version has lost the claim stalls with that reason.
// - A migration that is created in a cluster stays `Pending` while its Storage or a grant is missing. It names the
//   cause, and starts once that is gone.
// - When a Placement is deleted, changed or expires, the claim, the version and the route to its files stay until no
//   unfinished pod names the claim. The Dataset has the reason `NotPlaced` meanwhile. If the dataset is deleted or a
//   grant ends, running pods keep their volume, but nothing is relayed to it any more.
// - If the source is a claim too, the result names the pods that used it during the sync, or says that none did. So
//   does a sync with `--keep-owners` from a claim to a Storage. Pods are looked up every three seconds.
// If no source or copy can supply a version, caches, syncs, migrations, backups, `dataset cat` and rollbacks read it
// from a cluster whose Placement has cached all of it. For a source `pvc://CLAIM/DIR`, the agent runs an exporter pod,
// which serves only that directory. A sync waits while a pod uses the claim, and a new pod stops a pass within about
// five seconds. If the source is a claim too, the result names the pods that used it, which are looked up every three
// seconds. The claim `NAME.TAG` switches to another version only when no pod uses it, and has the reason `ClaimInUse`
// until then. When a pod meets a file that has changed at the source, that read fails, and the sources are scanned
// again. The annotation `fluvial.io/rescan-requested` works on a placed Dataset too.
//
// A new pod that uses a target claim stops a pass within about five seconds. The pods that use a source claim are
// looked up every three seconds. In a `restricted` namespace, a dry run waits for other pods too.
// Promise: clusters/last-cache
// Promise: clusters/relays-only-read
// Promise: kubernetes/claim-consent
// Promise: kubernetes/claim-targets
// Promise: kubernetes/readers-keep-data
// Promise: kubernetes/secrets
#[test]
fn a_teams_datasets_in_one_cluster_are_usable_in_the_other() {
    let steps = chosen_steps();
    let fleet = Fleet::start();
    let mut failed = Vec::new();
    for (name, step) in steps {
        eprintln!("step {name} begins");
        let started = Instant::now();
        if catch_unwind(AssertUnwindSafe(|| step(&fleet))).is_ok() {
            eprintln!("step {name} passed in {:.0?}", started.elapsed());
        } else {
            eprintln!("step {name} failed after {:.0?}", started.elapsed());
            fleet.print_state();
            failed.push(name);
        }
    }
    assert!(failed.is_empty(), "these steps failed: {failed:?}");
}
