//! Two Kubernetes clusters that reach only each other's load balancers, set up by the commands of the guide "Use a
//! dataset in another cluster".
//!
//! The clusters are expensive, so one pair serves all steps. No step depends on another, and a failed step does not stop
//! the rest. `FLUVIAL_STEPS=claim,tag` runs only the named steps.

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

// Promise: clusters/last-cache
// Promise: clusters/readable-caches
// Promise: clusters/relays-only-read
// Promise: kubernetes/changed-source
// Promise: kubernetes/claim-events
// Promise: kubernetes/claim-in-use
// Promise: kubernetes/claim-consent
// Promise: kubernetes/claim-memory
// Promise: kubernetes/claim-restarts
// Promise: kubernetes/claim-targets
// Promise: kubernetes/detached-sources
// Promise: kubernetes/exporter-as-root
// Promise: kubernetes/exporter-gives-way
// Promise: kubernetes/failing-reads
// Promise: kubernetes/moved-tag
// Promise: kubernetes/operations-wait
// Promise: kubernetes/pvc-sources
// Promise: kubernetes/readers-keep-data
// Promise: kubernetes/secrets
// Promise: kubernetes/source-in-use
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
