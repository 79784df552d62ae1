//! The hub's one list of what needs attention, as its route, `status`, `doctor` and `describe` show it.

use std::fs;

use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

fn ask(api: &Api, query: &str) -> Result<Value, String> {
    let answer = api.read(&format!("/apis/fluvial.io/v1alpha1/attention?{query}"))?;
    Ok(serde_json::from_str(&answer).unwrap())
}

/// Each item of an answer as `CHECK NAMESPACE/NAME`.
fn names(api: &Api, query: &str) -> Vec<String> {
    let name = |item: &Value| {
        let [check, namespace, name] = ["check", "namespace", "name"].map(|field| item[field].as_str().unwrap());
        format!("{check} {namespace}/{name}")
    };
    ask(api, query).unwrap()["items"].as_array().unwrap().iter().map(name).collect()
}

#[track_caller]
fn until_listed(api: &Api, query: &str, expected: &[&str]) {
    wait_for(DEADLINE, &format!("{expected:?}"), || {
        let found = names(api, query);
        if found == expected { Ok(()) } else { Err(format!("{found:?}")) }
    });
}

/// Creates a Placement that no cluster matches.
fn place_nowhere(api: &Api, namespace: &str, name: &str) {
    let metadata = json!({ "namespace": namespace, "name": name });
    let spec = json!({ "datasets": { "names": ["none"] }, "clusters": { "names": ["nowhere"] } });
    let placement =
        json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "Placement", "metadata": metadata, "spec": spec });
    api.apply(&placement.to_string()).unwrap();
}

#[test]
fn the_route_status_doctor_and_describe_list_the_same_problems_with_causes_first() {
    let fleet = Federation::start(1, &["a"]);
    let api = &fleet.api;
    let folder = fleet.folder();
    fs::create_dir(folder.join("source")).unwrap();
    fs::write(folder.join("source/file"), "sound").unwrap();
    api.path_dataset("photos", &folder.join("source"));
    api.path_dataset("other", &folder.join("source"));
    api.path_storage("disk", "a", &folder.join("disk"));
    api.run("sync photos --to disk --wait");
    let healthy = ask(api, "copies=true").unwrap();
    assert_eq!([&healthy["items"], &healthy["copies"][0]["standing"]], [&json!([]), &json!("up to date")]);

    fs::write(folder.join("disk/photos/file"), "wrong").unwrap();
    api.fluvial(&["verify", "photos", "--name", "check", "--wait"]).unwrap_err();
    let expected = ["damaged default/photos", "risks default/photos", "failed default/check"];
    until_listed(api, "", &expected);
    assert_eq!(names(api, "kind=Dataset&namespace=default&name=photos"), expected);
    assert_eq!(names(api, "kind=DataMigrate&namespace=default&name=check"), expected[2..]);
    assert_eq!(names(api, "check=failed,risks"), expected[1..]);
    for query in ["kind=Dataset&namespace=default&name=other", "namespace=elsewhere", "namespace=o%27brien"] {
        assert_eq!(names(api, query), [""; 0], "{query}");
    }

    let items = ask(api, "").unwrap()["items"].clone();
    assert_eq!(serde_json::from_str::<Value>(&api.run("status -o json")).unwrap()["attention"], items);
    let doctor = String::from_utf8(api.command().arg("doctor").output().unwrap().stdout).unwrap();
    for shown in [api.run("status"), api.run("describe photos"), doctor] {
        for part in ["disk/photos is damaged", "only one copy of version 1 can be read", "check"] {
            assert!(shown.contains(part), "{part}: {shown}");
        }
    }
    for (query, says) in [("limit=0", "from 1 to 1000"), ("check=typo", "the checks are"), ("name=photos", "its kind")]
    {
        let error = ask(api, query).unwrap_err();
        assert!(error.contains(says), "{error}");
    }
}

#[test]
fn a_member_of_a_team_sees_only_its_problems_and_a_long_list_has_its_total() {
    let mut fleet = Federation::start(1, &["a"]);
    let api = &fleet.api.clone();
    api.run("namespace create team");
    let member = Api { kubeconfig: fleet.folder().join("member") };
    api.run(&format!("user create member -f {}", member.kubeconfig.display()));
    api.kubectl(&["create", "rolebinding", "member", "--clusterrole=edit", "--user", "member", "-n", "team"]).unwrap();
    for (namespace, name) in [("default", "one"), ("default", "two"), ("team", "ours")] {
        place_nowhere(api, namespace, name);
    }
    let placements = ["placements default/one", "placements default/two", "placements team/ours"];
    until_listed(api, "", &placements);
    until_listed(&member, "", &placements[2..]);
    assert_eq!(names(&member, "namespace=default"), [""; 0]);
    let total = |api: &Api| {
        let answer = ask(api, "check=placements&limit=1").unwrap();
        (answer["items"].as_array().unwrap().len(), answer["checks"][0]["total"].as_u64().unwrap())
    };
    assert_eq!([total(api), total(&member)], [(1, 3), (1, 1)]);

    fleet.kill_member("a");
    until_listed(api, "namespace=team", &["offline /a", "placements team/ours"]);

    // No agent is left to scan this dataset.
    let spec = json!({ "mounts": [{ "name": "data", "mountPoint": "s3://bucket/prefix" }] });
    let metadata = json!({ "name": "waiting" });
    let dataset =
        json!({ "apiVersion": "data.fluid.io/v1alpha1", "kind": "Dataset", "metadata": metadata, "spec": spec });
    api.apply(&dataset.to_string()).unwrap();
    let status = api.run("status");
    assert!(status.contains("wait for their first scan") && !status.contains("no data yet"), "{status}");
}
