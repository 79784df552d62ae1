//! Tests which endpoints the hub allows an agent to open with the agent's own cloud identity.

use fluvial_base::cache::DatasetKey;
use fluvial_kinds::kinds::data::dataset::Dataset;
use fluvial_kinds::registration::CLUSTER_LABEL;
use serde_json::{Value, from_value, json};

use super::*;
use crate::engines;
use crate::protocol::desired::RemoveWork;
use crate::routing::route;

const SERVER: &str = "http://store.invalid";

fn options() -> Value {
    json!({ "credentials": "agent", "endpoint": SERVER })
}

fn storage() -> Storage {
    Storage::new(
        "",
        "vault",
        from_value(json!({ "uri": "s3://vault/all", "cluster": "b", "options": options() })).unwrap(),
    )
}

/// Returns grants that let namespace `team` read `s3://data/team` with cluster `a`'s identity. The Storage is on
/// cluster `b`.
fn lent() -> Loans {
    let location = json!({ "uri": "s3://data/team", "options": { "endpoint": SERVER } });
    let spec = json!({ "clusters": ["a"], "namespaces": ["team"], "locations": [location] });
    loans([IdentityGrant::new("", "g", from_value(spec).unwrap())].iter(), [storage()].iter(), [].iter(), [].iter())
}

fn dataset(uri: &str, mut spec: Value) -> Dataset {
    spec["mounts"] = json!([{ "mountPoint": uri, "name": "m", "options": options() }]);
    Dataset::new("team", "d", from_value(spec).unwrap())
}

fn opens(cluster: &str, dataset: &Dataset, access: Access) -> Result<(), String> {
    let mut endpoint = route::mount_endpoints(dataset).remove(0);
    lend(&lent(), cluster, &mut endpoint);
    endpoint.identity_refusal(access).map_or(Ok(()), Err)
}

// Promise: security/lent-identity
#[test]
fn a_grant_covers_only_its_prefix_namespace_cluster_and_access() {
    let mut granted = dataset("s3a://data/team/x", json!({ "sharedOptions": { "storage_class": "GLACIER" } }));
    opens("a", &granted, Access::Read).unwrap();
    opens("b", &granted, Access::Read).unwrap_err();
    let command = format!("--cluster a --namespace team --uri s3://data/team/x --write --option endpoint={SERVER}");
    assert!(opens("a", &granted, Access::Write).unwrap_err().ends_with(&command));
    for uri in ["s3://data", "s3://data/team2", "gs://data/team", "s3://data/team/%2E%2e/x", "s3://data/team/.. /x"] {
        opens("a", &dataset(uri, json!({})), Access::Read).expect_err(uri);
    }
    granted.metadata.labels.insert(CLUSTER_LABEL.into(), "edge".into());
    assert!(opens("a", &granted, Access::Read).unwrap_err().contains("--cluster a,edge"));
    granted.metadata.labels.clear();
    granted.metadata.namespace = "other".into();
    opens("a", &granted, Access::Read).unwrap_err();
}

// Promise: security/lent-identity
#[test]
fn no_option_can_be_added_or_taken_from_a_secret() {
    let names = [
        "role_arn",
        "profile",
        "region",
        "fs.s3.region",
        "account_name",
        "ca_file",
        "sts_endpoint",
        "not_invented_yet",
    ];
    for name in names {
        opens("a", &dataset("s3://data/team", json!({ "sharedOptions": { name: "x" } })), Access::Read)
            .expect_err(name);
    }
    for name in names.into_iter().chain(["endpoint", "fs.s3a.endpoint", "minio-url", "credentials"]) {
        let secret = json!({ "name": name, "valueFrom": { "secretKeyRef": { "name": "s", "key": "k" } } });
        let mut dataset = dataset("s3://data/team", json!({ "sharedEncryptOptions": [secret] }));
        assert!(opens("a", &dataset, Access::Read).unwrap_err().contains("cannot come from a Secret"), "{name}");
        dataset.spec.mounts[0].options.clear();
        assert_eq!(opens("a", &dataset, Access::Read).is_err(), name == "credentials");
    }
}

#[test]
fn the_suggested_command_quotes_what_a_user_wrote() {
    let why = opens("a", &dataset("s3://data/it's; $(x)", json!({})), Access::Read).unwrap_err();
    assert!(why.contains(r"--uri 's3://data/it'\''s; $(x)' "), "{why}");
}

// Promise: security/lent-identity
#[test]
fn a_storage_lends_only_to_what_the_hub_derives_from_it() {
    opens("b", &dataset("s3://vault/all/x", json!({})), Access::Read).unwrap_err();
    let target = route::storage_endpoint(&storage(), Uri::parse("s3://vault/all/x").unwrap());
    let work = Work::Remove(RemoveWork {
        dataset: DatasetKey::default(),
        target,
        mirror_root: None,
        area: None,
        preconditions: None,
    });
    let is_lent = |work: &Work| work.endpoints().all(|endpoint| endpoint.identity_refusal(Access::Write).is_none());
    let assigned = for_cluster(&lent(), "b", &work);
    assert!(is_lent(&assigned) && !is_lent(&work));
    assert!(
        !is_lent(&for_cluster(&lent(), "a", &assigned)) && !is_lent(&for_cluster(&Loans::default(), "b", &assigned))
    );
}

#[test]
fn an_endpoint_from_an_older_hub_is_refused() {
    let endpoint: Endpoint = from_value(json!({ "uri": "s3://data/team", "options": options() })).unwrap();
    assert!(endpoint.identity_refusal(Access::Read).is_some());
}

#[test]
fn external_engines_do_not_get_the_identity() {
    for name in ["alluxio", "juicefs"] {
        let why = engines::definition(name).unwrap().check_dataset(&dataset("s3://data/team", json!({}))).unwrap_err();
        assert!(why.contains("agent's identity"), "{why}");
    }
}

// A cluster that lends its identity runs only trusted jobs and engines, and those of namespaces whose grant has
// `--programs`.
#[test]
fn every_way_of_lending_keeps_users_programs_away_until_a_grant_names_their_namespace() {
    let refusing = |loans: &Loans, namespace: &str| {
        ["a", "b", "c"]
            .into_iter()
            .filter(|cluster| loans.program_refusal(cluster, namespace).is_some())
            .collect::<String>()
    };
    let programs = from_value(json!({ "clusters": ["a", "c"], "namespaces": ["team"], "programs": true })).unwrap();
    let mut loans = lent();
    assert_eq!([refusing(&Loans::default(), "team"), refusing(&loans, "team")], ["", "ab"]);
    loans.grants.push(programs);
    assert_eq!([refusing(&loans, "team"), refusing(&loans, "other")], ["b", "ab"]);
    let in_one_process = Loans { local: ["a", "c"].map(str::to_owned).into(), ..loans.clone() };
    assert_eq!(refusing(&in_one_process, "other"), "abc");
    // Make the repository belong to no particular cluster, so that any agent may open it.
    loans.lenders[0].cluster.clear();
    assert_eq!(refusing(&loans, "other"), "abc");
}

#[test]
fn the_variables_of_a_command_need_a_local_cluster_and_a_grant_of_their_digest() {
    for (granted, given, is_local, is_opened) in [
        (Some("1"), Some("1"), true, true),
        (Some("1"), Some("1"), false, false),
        (Some("1"), Some("2"), true, false),
        (Some("1"), None, true, false),
        (None, Some("1"), true, false),
        (None, None, true, false),
    ] {
        let option = |digest: &str| ("command_environment_digest".to_owned(), digest.to_owned());
        let mut loans = lent();
        loans.grants[0].locations[0].options.extend(granted.map(option));
        loans.local.extend(is_local.then(|| "a".to_owned()));
        let mut endpoint = route::mount_endpoints(&dataset("s3://data/team", json!({}))).remove(0);
        endpoint.options.extend(given.map(option));
        endpoint.secrets.insert("command_environment".to_owned(), Default::default());
        lend(&loans, "a", &mut endpoint);
        assert_eq!(endpoint.identity_refusal(Access::Read).is_none(), is_opened, "{granted:?} {given:?} {is_local}");
    }
}
