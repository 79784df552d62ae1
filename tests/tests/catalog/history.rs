//! Questions about earlier versions: their lists of files, their unchanged files, and their lineage.

use std::fs;

use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::wait::wait_for;
use jiff::Timestamp;

fn rows(api: &Api, sql: &str) -> String {
    api.fluvial(&["query", "-o", "csv", sql]).unwrap().lines().skip(1).collect::<Vec<_>>().join(" ")
}

fn write(up: &Up, path: &str, text: &str) {
    let path = up.folder().join("folders").join(path);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, text).unwrap();
}

fn create(up: &Up, name: &str) {
    let source = up.folder().join("folders").join(name);
    fs::create_dir_all(&source).unwrap();
    up.api.run(&format!("dataset create {name} --source {} --access-mode ReadWriteMany --wait", source.display()));
}

// Limit: a version remembers up to 17 periods in which it was current.
// Promise: catalog/listed-times
#[test]
fn a_time_selects_the_list_that_was_current_then() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    write(&up, "data/sunday", "1");
    create(&up, "data");
    api.path_storage("shelf", "a", &up.folder().join("shelf"));
    api.run("sync data --to shelf --wait");
    write(&up, "data/monday", "2");
    api.run("dataset rescan data");
    let tuesday = format!("{:.9}", Timestamp::now());
    fs::remove_file(up.folder().join("folders/data/monday")).unwrap();
    write(&up, "data/wednesday", "3");
    api.run("dataset rescan data");
    write(&up, "new/first", "4");
    create(&up, "new");

    let changes = format!("select dataset, change, path from file_changes where from_version = '{tuesday}'");
    assert_eq!(rows(api, &changes), "data,removed,monday data,added,wednesday new,added,first");
    assert_eq!(api.run(&format!("dataset ls data@{tuesday}")), "monday\nsunday\n");
    assert_eq!(api.run(&format!("dataset diff data@{tuesday}")), "- monday\n+ wednesday\n");
    assert_eq!(api.run(&format!("dataset diff new@{tuesday}")), "+ first\n");

    api.kubectl(&["annotate", "dataset", "data", "fluvial.io/keep-versions=1"]).unwrap();
    let refusal =
        wait_for(DEADLINE, "version 2 to expire", || api.fluvial(&["query", &changes]).err().ok_or("answered"));
    assert!(refusal.contains("nearest earlier one is version 1"), "{refusal}");
}

// Promise: catalog/unchanged-files
#[test]
fn the_unchanged_files_of_a_tag_are_read_from_the_source() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    write(&up, "data/stays", "old");
    write(&up, "data/changes", "old");
    create(&up, "data");
    api.run("dataset tag data v1 --allow-loss");
    write(&up, "data/added", "new");
    api.run("dataset rescan data");
    assert_eq!(api.run("dataset cat data@v1 changes"), "old");
    api.wait_until("dataset", "data", "/status/versions/0/comparedWith/hasAllFiles", |has_all| *has_all == true);
    api.run("process data@v1 --mount-path /mnt --name read --wait -- cat /mnt/changes");
    assert_eq!(api.run("op logs read").trim_end(), "old");

    write(&up, "data/changes", "new");
    api.run("dataset rescan data");
    assert_eq!(api.run("dataset cat data@v1 stays"), "old");
    let refusal = api.fluvial(&["dataset", "cat", "data@v1", "changes"]).unwrap_err();
    assert!(refusal.contains("has changed, and no copy of version 1 (v1)"), "{refusal}");
}

// Lineage marks failed jobs, and inputs whose dataset was deleted, also if another has its name now. SQL shows
// inherited makers a moment after a version appears.
#[test]
fn lineage_survives_a_readme_and_marks_what_has_failed_or_gone() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    write(&up, "raw/rows", "1");
    ["raw", "features", "model"].into_iter().for_each(|name| create(&up, name));
    let job = |name: &str, input: &str, output: &str, script: &str| {
        let volume = format!("{output}=/media");
        api.fluvial(&[
            "process",
            input,
            "--mount-path=/mnt",
            "--volume",
            &volume,
            "--name",
            name,
            "--wait",
            "--",
            "sh",
            "-c",
            script,
        ])
    };
    job("prepare", "raw@1", "features", "touch /media/f").unwrap();
    write(&up, "features/README.md", "notes");
    api.run("dataset tag features documented --allow-loss");
    job("fit", "features@documented", "model", "touch /media/weights; exit 3").unwrap_err();
    write(&up, "model/README.md", "card");
    api.run("dataset tag model prod --allow-loss");
    assert!(api.run("dataset lineage raw").contains("fit (failed)"));

    api.kubectl(&["delete", "dataprocesses", "--all"]).unwrap();
    api.kubectl(&["annotate", "dataset", "model", "features", "fluvial.io/keep-versions=1"]).unwrap();
    api.kubectl(&["delete", "dataset", "raw"]).unwrap();
    create(&up, "raw");
    let lineage = api.run("dataset lineage model@prod");
    assert!(lineage.contains("fit (failed)") && lineage.contains("raw@1 (deleted)"), "{lineage}");
    let sql = "select job, failed, input_deleted from lineage l join datasets d \
               on d.name = l.output_dataset and d.version = l.output_version order by job";
    wait_for(DEADLINE, "the inherited makers", || {
        Some(rows(api, sql)).filter(|found| found != "fit,1,0 prepare,0,1").map_or(Ok(()), Err)
    });
}

// Promise: catalog/reported
#[test]
fn a_reported_run_is_recorded_once_and_only_with_the_right_to_change_its_output() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    write(&up, "raw/rows", "1");
    write(&up, "model/config", "1");
    ["raw", "model"].into_iter().for_each(|name| create(&up, name));
    let ann = Api { kubeconfig: up.folder().join("ann") };
    api.run(&format!("user create ann -f {}", ann.kubeconfig.display()));
    let place =
        |path: &str| serde_json::json!([{ "namespace": "file", "name": up.folder().join("folders").join(path) }]);
    let send = |api: &Api, kind: &str, side: &str, path: &str| {
        let event = serde_json::json!({
            "eventType": kind, "eventTime": Timestamp::now(), "run": { "runId": "1" }, "job": { "name": "dag.fit" }, side: place(path),
        });
        let file = up.folder().join("event.json");
        fs::write(&file, event.to_string()).unwrap();
        api.kubectl(&["create", "--raw", "/api/v1/lineage", "-f", file.to_str().unwrap()])
    };
    assert!(send(&ann, "COMPLETE", "outputs", "model").unwrap().contains("not recorded"));
    api.run("dataset share model --with ann");
    assert!(send(&ann, "COMPLETE", "outputs", "model").unwrap_err().contains("forbidden"));

    send(api, "START", "inputs", "raw/rows").unwrap();
    write(&up, "model/weights", "2");
    for _ in 0..2 {
        send(api, "COMPLETE", "outputs", "model/weights").unwrap();
    }
    let sql = "select job, reported, input_dataset, input_version, output_version from lineage";
    wait_for(DEADLINE, "the run", || {
        Some(rows(api, sql)).filter(|found| found != "dag.fit,1,raw,1,2").map_or(Ok(()), Err)
    });
    assert!(api.run("dataset lineage raw").contains("dag.fit (reported)"));
}
