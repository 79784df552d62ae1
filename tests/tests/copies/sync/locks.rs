//! Moves of a regulated bucket between two MinIO servers.

use fluvial_tests::federation::Up;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;

use super::run;

const MODE: &str = "x-amz-object-lock-mode";
const UNTIL: &str = "x-amz-object-lock-retain-until-date";
const HOLD: &str = "x-amz-object-lock-legal-hold";
const CLASS: &str = "x-amz-storage-class";
const WITH_LOCKS: [(&str, &str); 1] = [("x-amz-bucket-object-lock-enabled", "true")];

// If the source has Object Lock, a cutover needs `--keep-locks`, or `--allow-left-out` to leave the locks behind. After
// the latter, repeating it with `--keep-locks` fails until you undo it.
// With `--keep-locks`, if the copy has a retention already, it gets the later date, in compliance mode if either end
// has that mode. The pass fails before it writes if only the source's bucket has Object Lock.
//
// Limits: each pass makes up to two requests for every object, four more for a locked one, and one for every old
// version. A dry run does not count them, nor their time in a cutover. Some stores, such as MinIO, change governance
// mode to compliance mode only with `s3:BypassGovernanceRetention`. One agent must reach both buckets, and the option
// does not go with `--follow`, `--through`, several targets, or a version. `--storage-class` overrides the classes, but
// an object that the copy already has keeps its class.
// Promise: sync/locks
#[test]
fn locks_and_classes_are_kept_once_the_copy_is_verified() {
    let up = Up::start(1, &["a"]);
    let old = Minio::start();
    let new = Minio::start();
    let api = &up.api;
    old.put_with("old", &WITH_LOCKS, b"");
    new.put_with("locked", &WITH_LOCKS, b"");
    new.create_bucket("plain");
    let compliance = [(MODE, "COMPLIANCE"), (UNTIL, "2099-01-02T03:04:05Z")];
    let reduced = (CLASS, "REDUCED_REDUNDANCY");
    old.put_with("old/d/audit log", &compliance, b"audit");
    old.put_with("old/d/both", &[(MODE, "GOVERNANCE"), (UNTIL, "2090-01-01T00:00:00Z"), (HOLD, "ON")], b"both");
    old.put_with("old/d/large", &[(HOLD, "ON"), reduced], &tree::bytes(1, 9 << 20));
    old.put_with("old/d/cheap", &[reduced], b"cheap");
    old.put_with("old/d/free", &[], b"free");
    api.s3_dataset_at("d", "old/d", &old, &old.endpoint);
    api.s3_storage("locked", "a", "locked", &new);
    api.s3_storage("plain", "a", "plain", &new);
    api.path_storage("folder", "a", &up.folder().join("folder"));
    let shown = |minio: &Minio, path: &str| minio.headers(path, [MODE, UNTIL, HOLD, CLASS]);

    let plan = run(api, "sync d --to locked --dry-run", 0, "the object locks of s3://old/d");
    assert!(plan.contains("the storage classes of the objects"), "{plan}");
    assert!(!run(api, "sync d --to locked --keep-locks --dry-run", 0, "Would add 5 files").contains("--keep-locks"));
    run(api, "sync d --to folder --keep-locks --wait", 1, "is not in an S3 store");
    run(api, "sync d --to plain --keep-locks --wait", 1, "its bucket has no Object Lock");
    assert_eq!(new.keys("plain"), [""; 0]);

    // The target refuses this name, which is too long with its prefix. So the copy is not complete.
    let long = format!("old/d/{}", vec!["x".repeat(250); 4].join("/"));
    old.put_with(&long, &[], b"long");
    let copy = "sync d --to locked --path a-prefix-that-makes-a-long-key-too-long --keep-locks --wait";
    let copied = |name: &str| format!("locked/a-prefix-that-makes-a-long-key-too-long/{name}");
    run(api, copy, 1, "verified 5 files");
    assert_eq!(shown(&new, &copied("audit log")), [""; 4]);

    old.delete(&long);
    run(api, copy, 0, "3 locked");
    for name in ["audit log", "both", "large", "cheap", "free"] {
        assert_eq!(shown(&new, &copied(name)), shown(&old, &format!("old/d/{name}")), "{name}");
    }
    assert_eq!(shown(&new, &copied("large"))[2..], ["ON", "REDUCED_REDUNDANCY"]);

    // Locks that are stronger than those of the source stay as they are.
    let longer =
        "<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2095-01-01T00:00:00Z</RetainUntilDate></Retention>";
    new.put_setting(&copied("both"), "retention", longer);
    new.put_setting(&copied("audit log"), "legal-hold", "<LegalHold><Status>ON</Status></LegalHold>");
    assert!(!run(api, copy, 0, "5 unchanged").contains(" locked,"));
    let [until] = new.headers(&copied("both"), [UNTIL]);
    assert!(until.starts_with("2095-01-01"), "{until}");
    assert_eq!(new.headers(&copied("audit log"), [HOLD]), ["ON"]);

    old.put_with("old/d/free", &compliance, b"no longer free");
    let said = run(api, "cutover d --to locked --keep-locks", 0, "source and copy are equal");
    assert!(!said.contains("Object Lock"), "{said}");
    assert_eq!(shown(&new, &copied("free"))[0], "COMPLIANCE");

    // After a cutover without --keep-locks, repeating it with the option fails and advises an undo. Undoing it and
    // cutting over again does set the locks.
    run(api, "cutover d --undo", 0, "");
    old.put_with("old/d/late", &compliance, b"late");
    run(api, "cutover d --to locked", 1, "as before, because s3://old/d has Object Lock");
    run(api, "cutover d --to locked --allow-left-out", 0, "warning: s3://old/d has Object Lock");
    run(api, "cutover d --to locked --keep-locks", 1, "run `fluvial cutover d --undo`");
    assert_eq!(shown(&new, &copied("late"))[0], "");
    run(api, "cutover d --undo", 0, "");
    run(api, "cutover d --to locked --keep-locks", 0, "source and copy are equal");
    assert_eq!(shown(&new, &copied("late"))[0], "COMPLIANCE");
}
