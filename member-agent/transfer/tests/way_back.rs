//! The dry run of a sync back to the folder that a bucket was copied from.

use std::os::unix::fs::symlink;

use fluvial_transfer::copy::copy;

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_dry_run_of_the_way_back_tells_untouched_files_from_edited_ones() {
    let minio = Minio::start();
    let bench = Bench::new();
    let folder = bench.path("folder");
    for name in ["same", "edited", "private"] {
        write(&folder, name, b"old", 0o644, 1);
    }
    symlink("same", folder.join("link")).unwrap();
    copy(job("there", local(&folder), minio.location("copy")), bench.context()).await.unwrap();
    let mut back = mirror(&minio.location("copy"), &local(&folder), None);
    back.dry_run = true;
    let plan = copy(back.clone(), bench.context()).await.unwrap().changes;
    assert_eq!((plan.compared, plan.alike), (4, 4));

    write(&folder, "edited", b"new", 0o644, 2);
    write(&folder, "private", b"old", 0o600, 1);
    let plan = copy(back, bench.context()).await.unwrap().changes;
    assert_eq!((plan.compared, plan.alike), (4, 2));
}
