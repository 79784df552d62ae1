//! Registration of datasets and operations by clusters, and its isolation.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use fluvial_kinds::kinds::data::dataset::{CopyState, Dataset, DatasetCopy, DatasetSpec, DatasetStatus};
use fluvial_kinds::kinds::data::storage::{Storage, StorageSpec};
use fluvial_kinds::kinds::fleet::cluster::{Cluster, ClusterSpec};
use fluvial_kinds::kinds::operations::dataload::{DataLoad, DataLoadSpec};
use fluvial_kinds::kinds::operations::datamigrate::{DataEnd, DataMigrate, DataMigrateSpec, DatasetRef, StorageRef};
use fluvial_kinds::kinds::parts::operation::OperationStatus;
use fluvial_kinds::kinds::parts::source::Mount;
use fluvial_kinds::registration::operation::OperationRegistration;
use fluvial_kinds::registration::{CLUSTER_LABEL, DatasetRegistration, SHARED_WITH};
use fluvial_kinds::resource::Resource as _;
use fluvial_proto::v1;
use fluvial_proto::v1::agent_service_client::AgentServiceClient;
use fluvial_raft::store::Consistency;
use serde_json::json;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::fixture::{TestHub, cluster, user};

const DATASETS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/team/datasets";

struct Agent(AgentServiceClient<Channel>);

impl Agent {
    fn new(hub: &TestHub, name: &str) -> Self {
        Self(AgentServiceClient::new(hub.channel(Some(&cluster(name)))))
    }

    /// Registers the dataset `team/NAME` of one bucket, and returns its name on the hub.
    async fn offer(&mut self, name: &str, bucket: &str) -> Result<String, Status> {
        let mount = Mount { mount_point: format!("s3://{bucket}/"), path: "/".into(), ..Mount::default() };
        let spec = DatasetSpec { mounts: vec![mount], ..DatasetSpec::default() };
        let offer = DatasetRegistration {
            namespace: "team".into(),
            name: name.into(),
            cluster_uid: String::new(),
            labels: BTreeMap::new(),
            annotations: BTreeMap::new(),
            spec,
        };
        let offer = serde_json::to_vec(&offer).unwrap().into();
        Ok(self.0.offer(v1::Offering { offer }).await?.into_inner().name)
    }

    /// Registers an operation and returns its status; `None` until it is reconciled.
    async fn operate(&mut self, offer: &OperationRegistration) -> Result<Option<OperationStatus>, Status> {
        let offer = serde_json::to_vec(offer).unwrap().into();
        let state = self.0.offer_operation(v1::OperationOffering { offer }).await?.into_inner();
        Ok(serde_json::from_slice(&state.status).unwrap())
    }

    /// Reports which datasets of `team` exist and returns how many objects the hub deregistered.
    async fn keep(&mut self, names: &[&str]) -> u64 {
        let named = |name: &&str| v1::OfferedName { namespace: "team".into(), name: (*name).into() };
        let offered = v1::Offered { names: names.iter().map(named).collect(), operations: Vec::new() };
        self.0.keep_offers(offered).await.unwrap().into_inner().let_go
    }
}

/// Creates the clusters `alpha`, `beta` and `gamma` for the registration tests.
async fn clusters(hub: &TestHub) {
    for name in ["alpha", "beta", "gamma"] {
        let cluster = Cluster::new("", name, ClusterSpec::default());
        hub.put(&cluster.key(), serde_json::to_vec(&cluster).unwrap()).await;
    }
}

async fn dataset(hub: &TestHub, name: &str) -> Option<Dataset> {
    let found = hub.hub.objects().get::<Dataset>("team", name, Consistency::Linearizable).await.unwrap();
    found.map(|stored| stored.object)
}

#[tokio::test(flavor = "multi_thread")]
async fn without_open_a_cluster_registers_only_in_namespaces_that_are_granted_it() {
    let hub = TestHub::start().await;
    let grants = "/apis/fluvial.io/v1alpha1/accessgrants";
    let mut alpha = Agent::new(&hub, "alpha");
    let mut beta = Agent::new(&hub, "beta");
    alpha.offer("early", "one").await.unwrap();
    let (_, impact) = hub.rest(Some(&user()), "GET", &format!("{grants}/open/impact"), json!({})).await;
    let impact: serde_json::Value = serde_json::from_slice(&impact).unwrap();
    assert_eq!(impact["items"][0]["command"], "fluvial namespace allow team --cluster alpha");
    let grant = json!({ "metadata": { "name": "team" }, "spec": { "namespaces": ["team"], "clusters": ["alpha"] } });
    assert_eq!(hub.rest(Some(&user()), "POST", grants, grant).await.0, StatusCode::CREATED);
    assert_eq!(hub.rest(Some(&user()), "DELETE", &format!("{grants}/open"), json!({})).await.0, StatusCode::OK);
    alpha.offer("late", "one").await.unwrap();
    let refused = beta.offer("other", "one").await.unwrap_err();
    assert!(refused.message().contains("not granted cluster beta"), "{refused}");
    hub.hub.shutdown().await;
}

// Promise: kubernetes/registration
#[tokio::test(flavor = "multi_thread")]
async fn same_name_from_two_clusters_gives_separate_datasets() {
    let hub = TestHub::start().await;
    let mut alpha = Agent::new(&hub, "alpha");
    let mut beta = Agent::new(&hub, "beta");
    assert_eq!(alpha.offer("set", "one").await.unwrap(), "set");
    assert_eq!(beta.offer("set", "two").await.unwrap(), "set-beta");
    let mounts = async |name| dataset(&hub, name).await.unwrap().spec.mounts[0].mount_point.clone();
    assert_eq!((mounts("set").await.as_str(), mounts("set-beta").await.as_str()), ("s3://one/", "s3://two/"));

    // Registering again updates the same object, and bumps the generation only on a change.
    assert_eq!(alpha.offer("set", "one").await.unwrap(), "set");
    assert_eq!(dataset(&hub, "set").await.unwrap().metadata.generation, 1);
    assert_eq!(alpha.offer("set", "three").await.unwrap(), "set");
    let changed = dataset(&hub, "set").await.unwrap();
    assert_eq!((changed.metadata.generation, mounts("set").await.as_str()), (2, "s3://three/"));
    assert_eq!(changed.metadata.labels[CLUSTER_LABEL], "alpha");

    assert_eq!(beta.keep(&[]).await, 1);
    assert_eq!(dataset(&hub, "set-beta").await, None);
    assert_eq!(alpha.keep(&["set"]).await, 0);
    assert!(dataset(&hub, "set").await.is_some(), "the dataset belongs to alpha");
    hub.hub.shutdown().await;
}

// Promise: kubernetes/registration
#[tokio::test(flavor = "multi_thread")]
async fn cluster_cannot_take_over_a_user_created_dataset() {
    let hub = TestHub::start().await;
    let mut agent = Agent::new(&hub, "alpha");
    assert_eq!(agent.offer("other", "one").await.unwrap(), "other");
    // A user's Dataset that merely has the label of the cluster `alpha` does not thereby belong to that cluster.
    let own = json!({
        "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset",
        "metadata": { "name": "set", "labels": { CLUSTER_LABEL: "alpha" } },
        "spec": { "mounts": [{ "mountPoint": "s3://users/", "path": "/" }] },
    });
    let (code, _) = hub.rest(Some(&user()), "POST", DATASETS, own.clone()).await;
    assert_eq!(code, StatusCode::CREATED);
    assert_eq!(agent.offer("set", "one").await.unwrap(), "set-alpha");

    // A user deletes the dataset that the cluster registered, and creates another of the same name.
    let (code, _) = hub.rest(Some(&user()), "DELETE", &format!("{DATASETS}/set-alpha"), json!({})).await;
    assert_eq!(code, StatusCode::OK);
    let mut again = own.clone();
    again["metadata"]["name"] = json!("set-alpha");
    assert_eq!(hub.rest(Some(&user()), "POST", DATASETS, again).await.0, StatusCode::CREATED);
    let refused = agent.offer("set", "one").await.unwrap_err();
    assert_eq!(refused.code(), Code::AlreadyExists);
    assert!(refused.message().contains("set-alpha"), "{refused}");
    agent.keep(&[]).await;
    for name in ["set", "set-alpha"] {
        assert_eq!(dataset(&hub, name).await.unwrap().spec.mounts[0].mount_point, "s3://users/");
    }
    assert_eq!(dataset(&hub, "other").await, None);
    hub.hub.shutdown().await;
}

// To hand a dataset that the hub has kept to another Dataset, first set its annotation `fluvial.io/origin` to
// `CLUSTER/NAME`.
// Promise: kubernetes/source-of-truth
#[tokio::test(flavor = "multi_thread")]
async fn dataset_with_homes_survives_deregistration() {
    let hub = TestHub::start().await;
    let mut agent = Agent::new(&hub, "alpha");
    agent.offer("set", "one").await.unwrap();
    let mut migrated = dataset(&hub, "set").await.unwrap();
    let copy = DatasetCopy {
        storage: "cloud".into(),
        storage_uid: String::new(),
        cluster: "beta".into(),
        uri: "s3://homes/set".into(),
        root: "r".into(),
        bytes: 1,
        files: 1,
        state: CopyState::Ready,
        verified_time: jiff::Timestamp::UNIX_EPOCH,
        seen_time: None,
        outage: None,
        rule: String::new(),
        operation: String::new(),
        mirror: false,
        kept: Vec::new(),
        kept_bytes: 0,
        keeping: Default::default(),
        claim: Default::default(),
        account: None,
        server: String::new(),
    };
    migrated.status = Some(DatasetStatus { homes: vec![copy], ..DatasetStatus::default() });
    hub.put(&migrated.key(), serde_json::to_vec(&migrated).unwrap()).await;
    assert_eq!(agent.keep(&[]).await, 1);
    let left = dataset(&hub, "set").await.unwrap();
    assert_eq!((left.status, left.metadata.labels.get(CLUSTER_LABEL)), (migrated.status, None));
    hub.hub.shutdown().await;
}

// Promise: kubernetes/registration
#[tokio::test(flavor = "multi_thread")]
async fn a_registration_is_validated_like_any_dataset() {
    let hub = TestHub::start().await;
    let mut agent = Agent::new(&hub, "alpha");
    for (name, bucket, expected) in [("Set", "one", "metadata.name"), ("set", "u:p@one", "mountPoint")] {
        let refused = agent.offer(name, bucket).await.unwrap_err();
        assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
        assert!(refused.message().contains(expected), "{refused}");
    }
    let offer = DatasetRegistration { namespace: "a/b".into(), name: "set".into(), ..DatasetRegistration::default() };
    let offer = serde_json::to_vec(&offer).unwrap().into();
    let refused = agent.0.offer(v1::Offering { offer }).await.unwrap_err();
    assert!(refused.message().contains("metadata.namespace"), "{refused}");
    hub.hub.shutdown().await;
}

// A load or migration that is created in a cluster runs on the hub, and is deleted there with the cluster's object.
// Edits on the hub last until that object changes. A cluster can copy only its own datasets, and only to Storages that
// it may use.
#[tokio::test(flavor = "multi_thread")]
async fn registered_load_is_created_once_and_deleted_on_deregistration() {
    let hub = TestHub::start().await;
    let mut alpha = Agent::new(&hub, "alpha");
    let mut beta = Agent::new(&hub, "beta");
    clusters(&hub).await;
    alpha.offer("set", "one").await.unwrap();
    let mut load = DataLoad::new("team", "load", DataLoadSpec::default());
    load.metadata.uid = "one".to_owned();
    let mut offer = OperationRegistration::new(&load, "set").unwrap();
    let found = async || {
        let found = hub.hub.objects().get::<DataLoad>("team", &offer.name, Consistency::Linearizable).await.unwrap();
        found.map(|stored| stored.object)
    };
    alpha.operate(&offer).await.unwrap();
    let first = found().await.unwrap();
    assert_eq!((first.spec.cluster.as_str(), first.metadata.labels[CLUSTER_LABEL].as_str()), ("alpha", "alpha"));
    let bound = &first.status.as_ref().unwrap().operation.dataset_uids["set"];
    assert_eq!(*bound, dataset(&hub, "set").await.unwrap().metadata.uid);
    alpha.operate(&offer).await.unwrap();
    assert_eq!(found().await.unwrap().metadata.uid, first.metadata.uid);
    // Another cluster can neither overwrite nor remove the operation, even if it knows the name.
    assert_eq!(beta.operate(&offer).await.unwrap_err().code(), Code::AlreadyExists);
    beta.keep(&[]).await;
    assert!(found().await.is_some());

    assert_eq!(alpha.keep(&["set"]).await, 1);
    assert_eq!(found().await, None);

    // A user deletes the operation that the cluster registered, and creates another of the same name.
    alpha.operate(&offer).await.unwrap();
    let path = format!("/apis/data.fluid.io/v1alpha1/namespaces/team/dataloads/{}", offer.name);
    assert_eq!(hub.rest(Some(&user()), "DELETE", &path, json!({})).await.0, StatusCode::OK);
    let mut own = DataLoad::new("team", &offer.name, offer.object::<DataLoad>("alpha").unwrap().spec);
    own.metadata.uid = "a user's".to_owned();
    hub.put(&own.key(), serde_json::to_vec(&own).unwrap()).await;
    assert_eq!(alpha.operate(&offer).await.unwrap().unwrap().reason, "Deleted");
    assert_eq!(alpha.keep(&["set"]).await, 1);
    assert_eq!(found().await.unwrap().metadata.uid, "a user's");

    offer.name = "another".to_owned();
    offer.spec["policy"] = json!("Sometimes");
    let refused = alpha.operate(&offer).await.unwrap_err();
    assert!(refused.code() == Code::InvalidArgument && refused.message().contains("spec.policy"), "{refused}");
    hub.hub.shutdown().await;
}

/// Returns the registration of a migration that copies the cluster's dataset `set` to the Storage `to`.
fn migration(to: &str) -> OperationRegistration {
    let from =
        DataEnd { dataset: Some(DatasetRef { name: "set".into(), ..DatasetRef::default() }), ..DataEnd::default() };
    let to = DataEnd { storage: Some(StorageRef { name: to.into(), path: String::new() }), ..DataEnd::default() };
    let mut own = DataMigrate::new("team", "away", DataMigrateSpec { from, to, ..DataMigrateSpec::default() });
    own.metadata.uid = "one".to_owned();
    OperationRegistration::new(&own, "set").unwrap()
}

// A cutover is refused if a member cluster requests it, or if the dataset's files are stored in an engine.
// A cluster can copy only its own datasets, and only to Storages that it may use.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_migrates_only_its_own_datasets_to_permitted_targets() {
    let hub = TestHub::start().await;
    let mut alpha = Agent::new(&hub, "alpha");
    let mut beta = Agent::new(&hub, "beta");
    clusters(&hub).await;
    for (name, of, with) in [("own", "alpha", ""), ("closed", "gamma", "beta"), ("open", "gamma", "beta, alpha")] {
        let spec = StorageSpec { uri: format!("s3://{name}/"), cluster: of.into(), ..StorageSpec::default() };
        let mut storage = Storage::new("", name, spec);
        storage.metadata.annotations.insert(SHARED_WITH.to_owned(), with.to_owned());
        hub.put(&storage.key(), serde_json::to_vec(&storage).unwrap()).await;
    }
    let refused = alpha.operate(&migration("own")).await.unwrap_err();
    assert!(refused.message().contains("does not belong to this cluster"), "{refused}");
    alpha.offer("set", "one").await.unwrap();
    let refused = beta.operate(&migration("open")).await.unwrap_err();
    assert!(
        refused.code() == Code::FailedPrecondition && refused.message().contains("does not belong to this cluster"),
        "{refused}"
    );
    for nowhere in ["closed", "none"] {
        let refused = alpha.operate(&migration(nowhere)).await.unwrap_err();
        assert!(
            refused.code() == Code::Aborted
                && refused.message().contains(&format!("no Storage \"{nowhere}\" that this cluster may use")),
            "{refused}"
        );
    }
    let mut cutover = migration("open");
    cutover.spec["mode"] = json!("cutover");
    let refused = alpha.operate(&cutover).await.unwrap_err();
    assert!(refused.message().contains("run `fluvial cutover` on the hub"), "{refused}");
    let mut offer = migration("open");
    alpha.operate(&offer).await.unwrap();
    let found = async || {
        let objects = hub.hub.objects();
        objects.get::<DataMigrate>("team", &offer.name, Consistency::Linearizable).await.unwrap().unwrap().object
    };
    // Edits made on the hub hold until the cluster changes the operation.
    let mut paused = found().await;
    paused.spec.common.pause = true;
    hub.put(&paused.key(), serde_json::to_vec(&paused).unwrap()).await;
    alpha.operate(&offer).await.unwrap();
    assert!(found().await.spec.common.pause);
    offer.spec["cancel"] = json!(true);
    alpha.operate(&offer).await.unwrap();
    let spec = hub.hub.objects().get::<DataMigrate>("team", &offer.name, Consistency::Linearizable).await.unwrap();
    let spec = spec.unwrap().object.spec;
    assert!(spec.common.cancel && !spec.common.pause);
    offer.spec["mode"] = json!("move");
    let refused = alpha.operate(&offer).await.unwrap_err();
    assert!(refused.message().contains("mode"), "{refused}");
    hub.hub.shutdown().await;
}

// Promise: kubernetes/source-of-truth
#[tokio::test(flavor = "multi_thread")]
async fn the_next_registration_reverts_an_edit_on_the_hub() {
    let hub = TestHub::start().await;
    let mut agent = Agent::new(&hub, "alpha");
    agent.offer("set", "one").await.unwrap();
    let mut edited = dataset(&hub, "set").await.unwrap();
    edited.spec.mounts[0].mount_point = "s3://edited/".to_owned();
    hub.put(&edited.key(), serde_json::to_vec(&edited).unwrap()).await;
    agent.offer("set", "one").await.unwrap();
    assert_eq!(dataset(&hub, "set").await.unwrap().spec.mounts[0].mount_point, "s3://one/");
    hub.hub.shutdown().await;
}
