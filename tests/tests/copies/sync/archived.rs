//! Copies of a bucket with archived objects.

use fluvial_tests::federation::{Api, Up};
use fluvial_tests::servers::memory_s3::MemoryS3;

use super::run;

#[track_caller]
fn until_waiting(api: &Api, operation: &str, objects: u32) {
    let expected = format!("has restored {objects} archived");
    api.wait_until("datamigrate", operation, "/status/message", |said| said.to_string().contains(&expected));
}

// While it waits for archived objects, a pass removes no files, and a follower may copy changes only once an hour.
// Fluvial restores nothing through a relay, and no files of earlier versions.
#[test]
fn archived_objects_are_priced_restored_across_a_restart_and_copied() {
    let mut up = Up::start(1, &["a"]);
    let old = MemoryS3::start();
    let new = MemoryS3::start();
    ["cold", "frozen", "warm"].into_iter().for_each(|key| old.put_object("old", key, key.as_bytes()));
    ["cold", "frozen"].into_iter().for_each(|key| old.archive("old", key));
    let api = &up.api;
    let [at_old, at_new] = [&old, &new].map(|store| MemoryS3::options(&store.endpoint()).join(" "));
    run(api, &format!("dataset create d --source s3://old {at_old} --wait"), 0, "");
    run(api, &format!("storage create new --cluster a --uri s3://new {at_new} --no-check"), 0, "");
    let price = "--price-per-thousand-restores 1500";
    run(api, &format!("storage create prices --cluster a --uri s3://other {at_old} --no-check {price}"), 0, "");
    let plan = run(api, "sync d --to new --dry-run", 0, "Archived:   2 to restore (10 B): 3");
    assert!(plan.contains("Would add 1 file") && plan.contains("lifecycle rules of s3://old"), "{plan}");

    run(api, "sync d --to new --restore-archived --storage-class STANDARD_IA --name thaw", 0, "");
    until_waiting(api, "thaw", 2);
    assert_eq!(new.get_object("new", "d/warm").unwrap(), "warm");
    up.kill();
    old.finish_restore("old", "cold");
    up.run();
    until_waiting(&up.api, "thaw", 1);
    old.finish_restore("old", "frozen");
    run(&up.api, "op wait thaw", 0, "2 added, 1 unchanged");
    for key in ["cold", "frozen", "warm"] {
        assert_eq!(new.get_object("new", &format!("d/{key}")).unwrap(), key);
        assert_eq!(new.storage_class("new", &format!("d/{key}")).unwrap(), "STANDARD_IA");
    }
    old.put_object("old", "late", b"late");
    run(&up.api, "sync d --to new --storage-class GLACIER --wait", 0, "verified 1 file");
    assert_eq!(new.storage_class("new", "d/late").unwrap(), "GLACIER");
    old.put_object("old", "late", b"later");
    run(
        &up.api,
        "sync d --to new --storage-class GLACIER --verify read-back --wait",
        1,
        "choose another storage class",
    );
}
