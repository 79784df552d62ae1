//! Tests that a volume moves from cluster `a` to `b`, and that the pods that export a PVC release it when an
//! application needs it.

use std::fs;
use std::path::Path;

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::kubernetes::Site;
use fluvial_tests::owners::{assert_same, fill, shell_in};
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::fleet::{Fleet, TEAM, apply, bind_dataset, claim_dataset, kubectl, run_pod, start_pod, until_status};
use crate::copies::sync::run;

const GUIDE: &str = "docs/guides/move-a-volume.md";

#[track_caller]
fn until_no_pod_writes(site: &Site) {
    wait_for(DEADLINE, "the pod of the sync to go", || {
        let pods = kubectl(site, "get pods --selector=fluvial.io/receiver --output=name");
        if pods.trim().is_empty() { Ok(()) } else { Err(pods) }
    });
}

pub fn a_claim_moves_to_b_with_its_owners(fleet: &Fleet) {
    let source = fleet.a.claim(TEAM, "home-disk");
    let target = fleet.b.claim(TEAM, "home-disk");
    fill(&source);
    fs::write(target.join("stray"), "stray").unwrap();
    for site in [&fleet.a, &fleet.b] {
        kubectl(site, &format!("label namespace {TEAM} --overwrite pod-security.kubernetes.io/enforce=baseline"));
    }
    fleet.follow_page(GUIDE, "Register the source");
    let sync = "sync home --to pvc://home-disk --cluster b --keep-owners --timeout 90s";
    run(&fleet.team, "sync home --to pvc://home-disk/inner --timeout 90s", 1, "overlaps the dataset's source");
    run(&fleet.team, sync, 1, "fluvial.io/receives=home");
    kubectl(&fleet.b, "annotate pvc home-disk fluvial.io/receives=home");
    kubectl(&fleet.b, &format!("annotate namespace {TEAM} fluvial.io/keep-owners-"));
    run(&fleet.team, sync, 1, "fluvial.io/keep-owners=true");

    fleet.follow_page(GUIDE, "Allow the sync");
    run(&fleet.team, &format!("{sync} --dry-run"), 0, "Would add 6 files");
    assert!(!target.join("ann").exists());
    run(&fleet.team, sync, 0, "--delete-foreign removes");
    shell_in(&source, "mv bob/large ann; rm ann/medium; echo more >> ann/diary; chown 7:8 bob/locked");
    fleet.follow_page(GUIDE, "Sync");
    assert_same(&source, &target);

    a_sync_waits_for_the_application(fleet, &source, &target);

    shell_in(&target, "rm -r ann bob; chown 0:0 .");
    fleet.b.store.create_bucket("transit");
    fleet.admin.s3_storage("transit", "b", "transit", &fleet.b.store);
    run(&fleet.admin, &format!("namespace allow {TEAM} --storage transit"), 0, "");
    fleet.follow_page(GUIDE, "By way of a bucket");
    assert_same(&source, &target);
    let plans = fleet.team.kubectl(&["get", "datamigrates", "--output=jsonpath={..plan.fromUri}"]).unwrap();
    assert!(plans.contains("s3://transit"), "{plans}");
    until_no_pod_writes(&fleet.b);
}

fn a_sync_waits_for_the_application(fleet: &Fleet, source: &Path, target: &Path) {
    start_application(&fleet.b, "home-disk");
    shell_in(source, "echo later > ann/later");
    let sync = "sync home --to pvc://home-disk --cluster b --keep-owners --delete-foreign --name held --timeout 1s";
    run(&fleet.team, sync, 1, "it continues");
    wait_for(DEADLINE, "the sync to name the pod", || {
        let described = run(&fleet.team, "op describe held", 0, "");
        if described.contains("pod home-disk uses the claim") { Ok(()) } else { Err(described) }
    });
    assert!(!target.join("ann/later").exists());

    kubectl(&fleet.b, "delete pod home-disk --grace-period=1");
    run(&fleet.team, "op wait held --timeout 90s", 0, "is synced");
    assert_same(source, target);
}

pub fn restarts_in_mid_copy_lose_no_finished_file(fleet: &Fleet) {
    const FILES: u64 = 60;
    let source = fleet.a.claim(TEAM, "big-disk");
    let target = fleet.b.claim(TEAM, "big-disk");
    (0..FILES).for_each(|n| fs::write(source.join(n.to_string()), tree::bytes(n, 512 << 10)).unwrap());
    shell_in(&source, "chown 1001:2001 *");
    kubectl(&fleet.b, "annotate pvc big-disk fluvial.io/receives=big");
    kubectl(&fleet.b, &format!("annotate namespace {TEAM} --overwrite fluvial.io/keep-owners=true"));
    let link = json!({
        "apiVersion": "fluvial.io/v1alpha1", "kind": "Link", "metadata": { "name": "slow" },
        "spec": { "from": "a", "to": "b", "bandwidthBytesPerSecond": 300_000 },
    });
    fleet.admin.apply(&link.to_string()).unwrap();
    apply(
        &fleet.a,
        "Dataset",
        "big",
        &json!({ "mounts": [{ "mountPoint": "pvc://big-disk", "name": "d", "path": "/" }] }),
    );
    let to = json!({ "externalStorage": { "uri": "pvc://big-disk", "cluster": "b" } });
    apply(
        &fleet.a,
        "DataMigrate",
        "big",
        &json!({ "from": { "dataset": { "name": "big" } }, "to": to, "keepOwners": true }),
    );

    // Inode numbers show which files a sync has rewritten, because a rewritten file gets a new inode.
    let inodes = || shell_in(&target, "ls -i").lines().map(|line| line.trim().to_owned()).collect::<Vec<_>>();
    let mut finished = Vec::new();
    for (site, namespace, prefix) in [
        (&fleet.b, "fluvial-system", "pod/fluvial-member"),
        (&fleet.a, "fluvial-system", "pod/fluvial-member"),
        (&fleet.a, "fluvial-hub", "pod/fluvial-hub-0"),
    ] {
        let before = inodes().len();
        let now =
            wait_for(DEADLINE * 2, "more files", || Some(inodes()).filter(|now| now.len() > before).ok_or(before));
        assert!(now.len() < FILES as usize, "the copy ended before {prefix} was restarted");
        finished.extend(now);
        let pods = kubectl(site, &format!("get pods --namespace={namespace} --output=name"));
        let pod = pods.lines().find(|pod| pod.starts_with(prefix)).unwrap();
        kubectl(site, &format!("delete {pod} --namespace={namespace} --grace-period=1"));
    }
    wait_for(DEADLINE, "the hub", || fleet.admin.kubectl(&["delete", "link", "slow", "--ignore-not-found"]));
    until_status(&fleet.a, "datamigrates", "big", |status| status["phase"] == "Complete");
    assert_same(&source, &target);
    let now = inodes();
    assert!(finished.iter().all(|file| now.contains(file)), "{finished:?} became {now:?}");
    until_no_pod_writes(&fleet.b);
}

pub fn fluids_migration_fills_a_claim_in_a_restricted_namespace(fleet: &Fleet) {
    let level = |level: &str| {
        kubectl(&fleet.a, &format!("label namespace {TEAM} --overwrite pod-security.kubernetes.io/enforce={level}"))
    };
    claim_dataset(&fleet.a, "notes", "a note");
    let target = fleet.a.claim(TEAM, "notes-copy");
    level("restricted");
    let to = json!({ "externalStorage": { "uri": "pvc://notes-copy/in/here" } });
    apply(
        &fleet.a,
        "DataMigrate",
        "notes",
        &json!({ "from": { "dataset": { "name": "notes", "namespace": TEAM } }, "to": to }),
    );
    let status = until_status(&fleet.a, "datamigrates", "notes", |status| {
        status["phase"] == "Complete" || status["phase"] == "Failed"
    });
    level("privileged");
    assert_eq!(status["phase"], "Complete", "{status}");
    assert_eq!(fs::read_to_string(target.join("in/here/file")).unwrap(), "a note");
    until_no_pod_writes(&fleet.a);
}

/// Starts a pod that is named after its claim, and waits until it runs.
fn start_application(site: &Site, claim: &str) {
    start_pod(site, claim, claim);
}

pub fn an_exporter_gives_way_to_the_application_and_to_deletion(fleet: &Fleet) {
    let site = &fleet.a;
    let folder = site.node.path("/var/lib/alone");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("file"), "text").unwrap();
    let modes = ["ReadWriteOncePod"];
    let size = json!({ "storage": "1Gi" });
    let volume = json!({
        "apiVersion": "v1", "kind": "PersistentVolume", "metadata": { "name": "alone" },
        "spec": { "accessModes": modes, "capacity": size, "storageClassName": "", "hostPath": { "path": "/var/lib/alone" } },
    });
    let claim = json!({
        "apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": { "namespace": TEAM, "name": "alone" },
        "spec": { "accessModes": modes, "resources": { "requests": size }, "storageClassName": "", "volumeName": "alone" },
    });
    site.cluster.apply(&format!("{volume}\n---\n{claim}")).unwrap();
    site.claim(TEAM, "beside");
    start_application(site, "beside");
    let mounts = ["alone", "beside"].map(|name| json!({ "mountPoint": format!("pvc://{name}"), "name": name }));
    bind_dataset(site, "database", &json!({ "mounts": mounts }));
    let exporter = kubectl(site, "get pods --selector=fluvial.io/claims-of=database --output=jsonpath={..matchFields}");
    assert!(exporter.contains(&kubectl(site, "get pod beside --output=jsonpath={.spec.nodeName}")), "{exporter}");

    let until_reason = |reason: &str| {
        until_status(site, "datasets", "database", |status: &Value| status["conditions"].to_string().contains(reason))
    };
    start_application(site, "alone");
    assert_eq!(until_reason("SourceClaimInUse")["phase"], "NotBound");
    kubectl(site, "delete pod alone beside --grace-period=1");
    wait_for(DEADLINE, "the exporter to return", || fleet.team.fluvial(&["dataset", "rescan", "database"]));
    kubectl(site, "delete pvc alone --timeout=60s");
    until_reason("SourceClaimMissing");
}

pub fn all_claims_of_a_stateful_set_move(fleet: &Fleet) {
    let claims = ["data-shop-0", "data-shop-1"];
    for claim in claims {
        let folder = fleet.a.claim(TEAM, claim);
        shell_in(&folder, &format!("echo {claim} > file; chown 7:8 file"));
        kubectl(&fleet.a, &format!("label pvc {claim} app=shop"));
        fleet.b.volume(TEAM, claim);
    }
    kubectl(&fleet.b, &format!("annotate namespace {TEAM} --overwrite fluvial.io/keep-owners=true"));

    fleet.follow_page(GUIDE, "All claims of a StatefulSet");

    for claim in claims {
        assert_same(&fleet.a.files_of(TEAM, claim), &fleet.b.files_of(TEAM, claim));
    }
}

pub fn the_results_of_a_job_go_home(fleet: &Fleet) {
    let home = fleet.a.claim(TEAM, "archive-disk");
    fleet.b.claim(TEAM, "results-disk");
    run_pod(&fleet.b, "results-disk", "echo 0.97 > /data/accuracy");

    fleet.follow_guide("Send results home");

    assert_eq!(fs::read_to_string(home.join("run-1/accuracy")).unwrap(), "0.97\n");
}
