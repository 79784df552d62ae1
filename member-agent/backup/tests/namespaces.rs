//! Tests backups of a namespace and of a later namespace with the same name, which share one repository.

use std::fs;
use std::sync::Arc;

use fluvial_backup::{BackupError, Restore, Retention, Save, save};
use fluvial_base::incarnation::Incarnation;
use jiff::Timestamp;
use tokio_util::sync::CancellationToken;

use crate::support::Bench;

// A namespace that is created again can neither restore the snapshots of the deleted namespace nor displace them by
// retention. An administrator can restore them.
#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_neither_restores_nor_displaces_the_snapshots_of_an_earlier_one() {
    let bench = Bench::new().await;
    fs::write(bench.path("source/file"), "text").unwrap();
    let back_up = async |maker: Option<&Incarnation>| {
        let job = Save { incarnation: maker.cloned(), ..bench.job(&bench.path("source")) };
        save(job, &bench.blocks, Arc::default(), CancellationToken::new()).await.unwrap().snapshot.id
    };
    let restore = async |namespace: &Incarnation, snapshot: &str| {
        let incarnations = [("team".to_owned(), namespace.clone())].into();
        bench.run_restore(Restore { incarnations, ..bench.restore_job(&namespace.uid, snapshot, &[]) }).await
    };
    let first = Incarnation { created: Timestamp::UNIX_EPOCH, uid: "first".into() };
    let untagged = back_up(None).await;
    let tagged = back_up(Some(&first)).await;
    let second = Incarnation { created: Timestamp::now(), uid: "second".into() };
    restore(&first, &untagged).await.unwrap();
    for snapshot in ["latest", &untagged, &tagged] {
        assert!(matches!(restore(&second, snapshot).await, Err(BackupError::NoSnapshot { .. })), "{snapshot}");
    }

    let own = back_up(Some(&second)).await;
    let retention = Retention { last: Some(1), ..Retention::default() };
    let pruned = bench.with_repository(move |open| open.prune(&retention, None).and_then(|_| open.snapshots()));
    let left: Vec<String> = pruned.await.unwrap().0.into_iter().map(|snapshot| snapshot.id).collect();
    assert_eq!(left, [own, tagged]);
}
