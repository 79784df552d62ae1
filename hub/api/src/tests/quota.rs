//! Counting the objects of a namespace.

use fluvial_base::store::{Op, Txn};
use fluvial_hub_core::quota::count;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::resource::Resource as _;
use fluvial_raft::store::{Consistency, REMAINING_CAP};

use super::harness::Hub;

#[tokio::test]
async fn objects_beyond_the_stores_counting_limit_are_counted() {
    let hub = Hub::start().await;
    let objects = &hub.state.objects;
    let info = &Dataset::INFO;
    let batches = REMAINING_CAP / 100 + 1;
    for batch in 0..batches {
        let put = |number| Op::Put { key: info.key("many", &format!("d{batch}-{number}")), value: b"0".to_vec() };
        objects.txn(Txn { ops: (0..100).map(put).collect(), ..Txn::default() }).await.unwrap();
    }
    assert_eq!(count(objects, info, "many", Consistency::Linearizable).await.unwrap(), batches * 100);
}
