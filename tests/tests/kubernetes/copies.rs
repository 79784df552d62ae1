//! One copy on the pods of two real nodes, one of which is replaced in mid-copy.

use std::time::Duration;

use fluvial_tests::kubernetes::Installation;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::steps::s3_options;
use fluvial_tests::tree;

const LONG: Duration = Duration::from_secs(120);
const FILES: u64 = 80;

#[test]
fn a_copy_uses_the_pods_of_all_nodes_and_outlives_one() {
    let mut bed = Installation::prepare();
    let _two = bed.add_node("two");
    bed.join("k").unwrap();
    let api = &bed.federation.api;
    let [source, target] = [(); 2].map(|()| Minio::start_at(&bed.cluster.network.address(0)));
    source.create_bucket("source");
    target.create_bucket("target");
    for number in 0..FILES {
        source.put_object("source", &number.to_string(), &tree::bytes(number, 1 << 20));
    }
    api.wait_long(LONG, "cluster", "k", "/status/nodes", |nodes| nodes.as_array().unwrap().len() == 2);
    api.s3_dataset("set", "source", &source);
    let storage = ["storage", "create", "far", "--cluster=k", "--uri=s3://target", "--cloud=far"];
    api.fluvial_with(&storage, &s3_options(&target)).unwrap();
    // Limit the Link's bandwidth, so that the copy cannot finish until the test raises the limit.
    let limit = |rate: u64| {
        let spec = format!("{{from: '*', to: 'cloud:far', bandwidthBytesPerSecond: {rate}}}");
        api.apply(&format!("{{apiVersion: fluvial.io/v1alpha1, kind: Link, metadata: {{name: line}}, spec: {spec}}}"))
    };
    limit(300_000).unwrap();
    api.fluvial(&["sync", "set", "--to=far", "--name=copy"]).unwrap();
    api.wait_long(LONG, "datamigrate", "copy", "/status/progress/nodes", |machines| machines == 3);
    let on_two = ["--selector=app.kubernetes.io/name=fluvial-node", "--field-selector=spec.nodeName=two"];
    bed.cluster
        .kubectl(&[&["delete", "pod", "--namespace=fluvial-system", "--grace-period=1"], &on_two[..]].concat())
        .unwrap();
    limit(1 << 30).unwrap();
    api.wait_long(LONG, "datamigrate", "copy", "/status/phase", |phase| phase == "Complete");
    for number in 0..FILES {
        assert!(target.get_object("target", &format!("set/{number}")) == tree::bytes(number, 1 << 20), "{number}");
    }
}
