//! The same name in both clusters is never taken for the same data.

use fluvial_tests::federation::DEADLINE;
use fluvial_tests::kubernetes::BUSYBOX;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

use super::fleet::{
    Fleet, TEAM, bind_dataset, claim_dataset, kubectl, private_bucket, run_pod, start_pod, until_status,
};

pub fn a_job_writes_only_to_the_dataset_that_it_names(fleet: &Fleet) {
    for (site, text) in [(&fleet.a, "of a"), (&fleet.b, "of b")] {
        let mount = private_bucket(site, "twin", text);
        bind_dataset(site, "twin", &json!({ "mounts": [mount], "accessModes": ["ReadWriteMany"] }));
    }
    bind_dataset(&fleet.b, "twin-input", &json!({ "mounts": [private_bucket(&fleet.b, "twin-input", "new")] }));
    let write_to = |dataset: &str| {
        let volume = format!("--volume={dataset}=/out");
        let job = ["process", "twin-input", "--cluster=b", "--image", BUSYBOX, &volume, "--wait", "--timeout=90s"];
        fleet.team.fluvial(&[&job[..], &["--", "sh", "-c", "printf new >/out/file"]].concat())
    };
    let placed = fleet.team.fluvial(&["placement", "create", "twin", "--dataset=twin", "--cluster=b", "--wait"]);
    let read = ["process", "twin", "--cluster=b", "--image", BUSYBOX, "--wait", "--timeout=90s", "--", "true"];
    for refusal in [placed.unwrap_err(), fleet.team.fluvial(&read).unwrap_err()] {
        assert!(refusal.contains("another Dataset \"twin\""), "{refusal}");
    }
    let refusal = write_to("twin").unwrap_err();
    assert!(refusal.contains("dataset twin is read-only in cluster b"), "{refusal}");
    assert_eq!(run_pod(&fleet.b, "twin", "cat /data/file"), "of b");
    write_to("twin-b").unwrap();
    assert_eq!(run_pod(&fleet.b, "twin", "cat /data/file"), "new");
}

pub fn a_claim_of_b_does_not_replace_the_claim_of_a_removed_cluster(fleet: &Fleet) {
    let admin = |command: &str| fleet.admin.fluvial(&command.split(' ').collect::<Vec<_>>());
    claim_dataset(&fleet.a, "ledger", "of a");
    let store = &fleet.b.store;
    store.create_bucket("vault");
    admin(&format!(
        "storage create vault --cluster=b --uri=s3://vault --option=endpoint={} --option=region={} \
         --secret-option=access_key_id={} --secret-option=secret_access_key={}",
        store.endpoint,
        Minio::REGION,
        store.access_key,
        store.secret_key
    ))
    .unwrap();
    admin(&format!("namespace allow {TEAM} --storage=vault")).unwrap();
    admin(&format!("protect ledger --to=vault -n {TEAM}")).unwrap();
    let until = |what: &str, good: &dyn Fn(&Value) -> bool| {
        wait_for(2 * DEADLINE, what, || {
            let json = fleet.admin.read(&format!("/apis/data.fluid.io/v1alpha1/namespaces/{TEAM}/datasets/ledger"))?;
            let status = serde_json::from_str::<Value>(&json).unwrap()["status"].take();
            if good(&status) { Ok(()) } else { Err(status.to_string()) }
        });
    };
    until("the copy", &|status| status["homes"][0]["state"] == "Ready");

    claim_dataset(&fleet.a, "atlas", "placed in b");
    fleet.place_in_b("atlas");
    let folder = claim_dataset(&fleet.a, "scenes", "read on demand");
    std::fs::write(folder.join("unread"), vec![7; 3 << 20]).unwrap();
    admin(&format!("dataset rescan scenes --wait -n {TEAM}")).unwrap();
    admin(&format!("placement create scenes --dataset=scenes --cluster=b --on-demand --wait -n {TEAM}")).unwrap();
    start_pod(&fleet.b, "scenes", "scenes");
    kubectl(&fleet.b, "exec scenes -- cat /data/file");

    admin("cluster remove a").unwrap();
    claim_dataset(&fleet.b, "ledger", "other files of b");
    let refusal = admin(&format!("dataset rescan ledger -n {TEAM}")).unwrap_err();
    assert!(refusal.contains("belongs to cluster a"), "{refusal}");
    until("the outage", &|status| status["sourceAbsence"].is_object());
    assert_eq!(admin(&format!("dataset cat ledger file -n {TEAM}")).unwrap(), "of a");

    // A dataset that is only partly cached keeps its claim, and its status says that the other files cannot be read.
    until_status(&fleet.b, "datasets", "scenes", |status| {
        status["conditions"].to_string().contains("not cached cannot be read")
    });
    assert_eq!(run_pod(&fleet.b, "scenes", "cat /data/file"), "read on demand");

    // A dataset without a copy or a tag lives on in the cache of b.
    assert_eq!(run_pod(&fleet.b, "atlas", "cat /data/file"), "placed in b");
    assert_eq!(admin(&format!("dataset cat atlas file -n {TEAM}")).unwrap(), "placed in b");
    admin(&format!("sync atlas --to=vault --wait --timeout=90s -n {TEAM}")).unwrap();
    let key = store.keys("vault").into_iter().find(|key| key.ends_with("atlas/file")).unwrap();
    assert_eq!(store.get_object("vault", &key), b"placed in b");
}
