//! Tables, READMEs, the ranked search and digests, with a real agent and a real bucket.

use fluvial_base::manifest::hash::Digest;
use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::servers::memory_s3::MemoryS3;
use fluvial_tests::wait::wait_for;
use serde_json::Value;

fn create(api: &Api, store: &MemoryS3, name: &str, options: &[&str]) {
    let source = format!("s3://lake/{name}");
    let arguments = [&["dataset", "create", name, "--wait", "--source", &source], options].concat();
    api.fluvial_with(&arguments, &MemoryS3::options(&store.endpoint())).unwrap();
}

fn rows(api: &Api, sql: &str) -> String {
    api.fluvial(&["query", "-o", "csv", sql]).unwrap().lines().skip(1).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn until_rows(api: &Api, sql: &str, expected: &str) {
    wait_for(DEADLINE, &format!("{expected:?} from {sql}"), || {
        Some(rows(api, sql)).filter(|found| found != expected).map_or(Ok(()), Err)
    });
}

/// Runs `fluvial search`. Returns an entry for each dataset found, with what matched best, followed by an entry for
/// each file.
fn search(api: &Api, text: &str) -> Vec<String> {
    let found: Value = serde_json::from_str(&api.fluvial(&["search", "-o", "json", text]).unwrap()).unwrap();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let dataset = |hit: &Value| format!("{} by {}", text(&hit["name"]), text(&hit["matches"][0]["field"]));
    let files = found["files"].as_array().unwrap().iter().map(|hit| text(&hit["path"]));
    found["datasets"].as_array().unwrap().iter().map(dataset).chain(files).collect()
}

// Promise: catalog/described
// Promise: catalog/off
#[test]
fn each_version_has_its_columns_until_that_is_turned_off() {
    const COLUMNS: &str = "select version, name from columns where version > 0 and path = 'people.csv'";
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let store = MemoryS3::start();
    store.put_object("lake", "crm/people.csv", b"id,email\n1,ann@example.org\n");
    store.put_object("lake", "crm/orders.jsonl", b"{\"total\": 1.5}\n");
    create(api, &store, "crm", &[]);
    until_rows(api, COLUMNS, "1,id 1,email");

    store.put_object("lake", "crm/people.csv", b"id,town\n1.5,Oslo\n2,Bern\n");
    store.take_requests();
    api.run("dataset rescan crm");
    until_rows(api, COLUMNS, "1,id 1,email 2,id 2,town");
    assert_eq!(store.take_requests().get, 1);
    assert_eq!(rows(api, "select version, path, row_count from tables"), "2,orders.jsonl,1 2,people.csv,2");
    assert_eq!(rows(api, "select path from file_changes where reason like 'size%'"), "people.csv");
    let diff = api.run("dataset diff crm@1");
    for change in ["~ id (int64 -> double) in people.csv", "+ town (string)", "- email (string)"] {
        assert!(diff.contains(change), "{diff}");
    }

    api.run("dataset annotate crm --read-contents false");
    until_rows(api, COLUMNS, "");
    let target = up.folder().join("copy").display().to_string();
    api.fluvial_with(&["sync", "s3://lake/crm", "--to", &target], &MemoryS3::options(&store.endpoint())).unwrap();
    api.fluvial(&["sync", &target, "--to", &format!("{target}-2")]).unwrap();
    let registered = rows(api, "select name from datasets where name != 'crm' order by created_at desc limit 1");
    let about = api.read(&format!("/apis/data.fluid.io/v1alpha1/namespaces/default/datasets/{registered}/about"));
    assert_eq!(serde_json::from_str::<Value>(&about.unwrap()).unwrap()["contentsState"], "Off");
}

// Each hit names up to three places. Where more than 100 hits lie beyond the limit, the best are chosen by the field
// and then by the length of the name, and files in the order of their datasets. Words of fewer than three characters
// use no index.
// Promise: catalog/ranked
// Promise: catalog/contents-rights
#[test]
fn a_search_ranks_its_hits_and_shows_contents_only_to_those_who_may_read_them() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let store = MemoryS3::start();
    store.put_object("lake", "customers-copy-final/a", b"");
    store.put_object("lake", "customers/Socie\u{301}te\u{301}s.txt", b"");
    store.put_object("lake", "orders/t.csv", b"customers,total\n1,2\n");
    store.put_object("lake", "notes/README.md", "About our customers at the Société".as_bytes());
    for name in ["customers-copy-final", "notes", "orders", "customers"] {
        create(api, &store, name, &[]);
    }
    until_rows(api, "select count(described_version) from datasets", "4");
    let ann = Api { kubeconfig: up.folder().join("ann") };
    api.run(&format!("user create ann -f {}", ann.kubeconfig.display()));
    assert_eq!(search(&ann, "customers"), [""; 0]);
    api.kubectl(&[
        "create",
        "role",
        "lister",
        "--verb=get,list",
        "--resource=datasets.data.fluid.io,datasets.data.fluid.io/tree",
    ])
    .unwrap();
    api.kubectl(&["create", "rolebinding", "lister", "--role=lister", "--user=ann"]).unwrap();

    // Searches must give the same results before and after the datasets have been indexed.
    let check = || {
        let all = ["customers by name", "customers-copy-final by name", "orders by column", "notes by readme"];
        assert_eq!(search(api, "CUSTOMERS"), all);
        assert_eq!(search(&ann, "customers"), all[..2]);
        assert_eq!(search(api, "societe"), ["notes by readme", "Socie\u{301}te\u{301}s.txt"]);
        assert_eq!(search(api, "default/orders"), ["orders by name"]);
        assert_eq!(search(api, "ou ab"), ["notes by readme"]);
    };
    check();
    wait_for(DEADLINE, "the index", || {
        let schema: Value = serde_json::from_str(&api.run("query --schema")).unwrap();
        if schema["fileIndex"] == "ready" { Ok(()) } else { Err(schema["fileIndex"].clone()) }
    });
    check();
    assert_eq!(rows(&ann, "select (select count(*) from files), (select count(*) from columns)"), "4,0");
    assert!(!ann.run("describe notes").contains("Société") && !ann.run("describe orders").contains("total"));
    api.run("dataset share notes --with ann");
    assert!(ann.run("describe notes").contains("Société") && api.run("describe notes").contains("user ann"));
}

// Promise: catalog/incomplete-answers
#[test]
fn an_incomplete_answer_warns_those_who_may_read_the_contents() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let store = MemoryS3::start();
    store.put_object("lake", "whole/t.csv", b"id,total\n1,2\n");
    store.put_object("lake", "broken/t.parquet", b"PAR1 and nothing else");
    store.put_object("lake", "off/t.csv", b"id,email\n1,ann@example.org\n");
    create(api, &store, "whole", &[]);
    create(api, &store, "broken", &[]);
    create(api, &store, "off", &["--read-contents", "false"]);
    let lacking = "select name, skipped_files from datasets where lacks_columns = 1 order by 1";
    until_rows(api, lacking, "broken,1 off,");
    assert!(rows(api, "select columns_problem from datasets where name = 'off'").contains("is off"));
    assert!(api.run("describe broken").contains("1 file skipped"));

    let ann = Api { kubeconfig: up.folder().join("ann") };
    api.run(&format!("user create ann -f {}", ann.kubeconfig.display()));
    let resources = "--resource=datasets.data.fluid.io,datasets.data.fluid.io/tree";
    api.kubectl(&["create", "role", "lister", "--verb=get,list", resources]).unwrap();
    api.kubectl(&["create", "rolebinding", "lister", "--role=lister", "--user=ann"]).unwrap();
    api.run("dataset share off --with ann");
    until_rows(&ann, lacking, "broken,1 off,");
    assert_eq!(rows(api, "select dataset, path from skipped_paths"), "broken,t.parquet");
    assert_eq!(rows(&ann, "select dataset, path from skipped_paths"), "");

    let sql = "select dataset from columns where name = 'email'";
    for arguments in [["query", "-o", "csv", sql], ["query", "-o", "json", sql], ["search", "-o", "json", "email"]] {
        for (who, expected) in [(api, "(default/broken, default/off)"), (&ann, "(default/off)")] {
            let output = who.command().args(arguments).output().unwrap();
            assert!(
                output.status.success() && String::from_utf8_lossy(&output.stderr).contains(expected),
                "{output:?}"
            );
        }
    }
}

// Promise: catalog/digests-in-place
#[test]
fn digests_are_computed_in_place_and_stay_while_their_files_do() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let store = MemoryS3::start();
    store.put_object("lake", "raw/a", b"same");
    store.put_object("lake", "raw/b", b"same");
    create(api, &store, "raw", &["--owner", "ops"]);
    api.run("dataset rescan raw --digests");
    assert_eq!(search(api, &Digest::of(b"same").to_string()), ["a", "b"]);

    store.put_object("lake", "raw/c", b"other");
    store.take_requests();
    api.run("dataset rescan raw --digests");
    assert_eq!(store.take_requests().get, 1);
    api.run("dataset rename raw cooked");
    until_rows(api, "select name, owner, version, lacks_digests from datasets", "cooked,ops,2,0");
}
