//! Commands on locations that run at the same time.

use std::fs;

use fluvial_tests::federation::{Api, Federation};
use fluvial_tests::servers::memory_s3::MemoryS3;

const ROUNDS: u64 = 6;

// Commands that register places of the same name at the same time, also at different hubs, get different names and keep
// their own keys.
#[test]
fn two_hubs_that_choose_one_name_keep_their_own_keys() {
    let federation = Federation::start(2, &["a"]);
    let store = MemoryS3::start();
    let sides = [("left", 0), ("right", 1)].map(|(bucket, hub)| {
        let api = Api { kubeconfig: federation.folder().join(format!("{bucket}.kubeconfig")) };
        fs::copy(&federation.api.kubeconfig, &api.kubeconfig).unwrap();
        api.run(&format!("kubeconfig --set-server {}", federation.urls[hub]));
        store.generate(bucket, ROUNDS, |round| format!("photos{round}/file"), b"contents");
        (bucket, api)
    });
    let options = MemoryS3::options(&store.endpoint()).join(" ");
    for round in 0..ROUNDS {
        std::thread::scope(|scope| {
            for (bucket, api) in &sides {
                let target = federation.folder().join(format!("{bucket}-{round}"));
                let places = format!("s3://{bucket}/photos{round} --to {}", target.display());
                let line = format!("sync {places} {options} --secret-option session_token={bucket}");
                scope.spawn(move || api.run(&line));
            }
        });
    }

    let api = &federation.api;
    let sources = api.fluvial(&["query", "select dataset, uri from sources", "-o", "csv"]).unwrap();
    let sources: Vec<_> = sources.lines().skip(1).filter_map(|row| row.split_once(',')).collect();
    assert_eq!(sources.len() as u64, 2 * ROUNDS, "{sources:?}");
    for (dataset, uri) in sources {
        let secret =
            api.kubectl(&["get", "secret", &format!("default.{dataset}-options"), "-n=fluvial-system", "-o=json"]);
        let secret: serde_json::Value = serde_json::from_str(&secret.unwrap()).unwrap();
        // These are the names of the buckets in Base64.
        let token = if uri.starts_with("s3://left/") { "bGVmdA==" } else { "cmlnaHQ=" };
        assert_eq!(secret["data"]["session_token"], token, "{dataset} at {uri}");
    }
}
