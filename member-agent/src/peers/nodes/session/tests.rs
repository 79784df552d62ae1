//! Tests of what a cluster's agent sends to its nodes and pods.

use fluvial_base::cache::DatasetKey;
use fluvial_kinds::uri::Uri;
use fluvial_model::engines::EngineWork;
use fluvial_model::protocol::desired::Endpoint;

use super::*;

// A sidecar's certificate gives access to only one dataset.
#[test]
fn a_sidecar_is_assigned_only_its_own_dataset_without_sources_or_secrets() {
    let assign = |work: Work| {
        let secrets = Secrets([("team/keys/key".to_owned(), "value".to_owned())].into());
        Assignment { id: work.id(), generation: 1, work, secrets, unassigned: false }
    };
    let dataset = DatasetKey { namespace: "team".into(), name: "set".into(), uid: "own".into() };
    let engine = assign(Work::Engine(EngineWork { dataset: dataset.clone(), ..EngineWork::default() }));
    let sources = vec![Endpoint::new(Uri::parse("s3://bucket").unwrap())];
    let versions = vec![PinnedVersion { sources: sources.clone(), ..PinnedVersion::default() }];
    let cache =
        assign(Work::Cache(CacheWork { dataset, root: "root".into(), sources, versions, ..CacheWork::default() }));
    assert_eq!(reader_assignment(&cache, "other"), None);
    assert_eq!(reader_assignment(&engine, "other"), None);
    assert_eq!(reader_assignment(&engine, "own"), None);

    let own = reader_assignment(&cache, "own").unwrap();
    assert_eq!(own.secrets, Secrets::default());
    let Work::Cache(work) = &own.work else { panic!("{own:?}") };
    assert_eq!(work.root, "root");
    assert!(work.sources.is_empty() && work.versions[0].sources.is_empty(), "{work:?}");
}
