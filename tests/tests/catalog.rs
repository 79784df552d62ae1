//! Checks `docs/reference/catalog.md` against a real fleet: its tables, its example queries, searches, and what each
//! user sees.

mod contents;
mod describing;
mod history;
mod matching;
mod previews;
mod reported_runs;
mod whole_answers;

use std::fmt::Write as _;
use std::fs;

use fluvial_base::manifest::hash::Digest;
use fluvial_kinds::catalog::TABLES;
use fluvial_tests::bed::repo_root;
use fluvial_tests::federation::{Api, DEADLINE, Up};
use fluvial_tests::steps::file_uri;
use fluvial_tests::wait::wait_for;
use serde_json::{Value, json};

const PAGE: &str = "docs/reference/catalog.md";
const GENERATED: &str = "<!-- The rest of this page is generated from model/kinds/src/catalog. -->\n";

/// The expected rows of each example query in `docs/reference/catalog.md`, when it runs against [`fleet`].
const ANSWERS: [&str; 12] = [
    "default,images,train/cat.jpg,3 default,logs,cat.jpg,3",
    "",
    "default,logs,3 default,model,5",
    "default,logs,3",
    "default,images,2,0,train,0",
    "default,images,2000000 default,model,3 default,logs,0",
    "added,train/big_dog.jpg,,2000000",
    "train,2,2000003",
    "default,logs default,model",
    "default,images,2.0",
    "default,images,admin,Photos of pets",
    "train,admin,model,2",
];

fn page() -> String {
    fs::read_to_string(repo_root().join(PAGE)).unwrap()
}

#[test]
fn the_manual_has_the_tables_of_the_code() {
    let page = page();
    let mut expected = format!("{}{GENERATED}", page.split_once(GENERATED).unwrap().0);
    for table in TABLES {
        let name = table.name;
        let description = table.description;
        writeln!(expected, "\n### `{name}`\n\n{description}\n\n| Column | Type | Description |\n|---|---|---|")
            .unwrap();
        for column in table.columns {
            writeln!(expected, "| `{}` | {} | {} |", column.name, column.kind.as_str(), column.description).unwrap();
        }
    }
    if std::env::var_os("FLUVIAL_UPDATE_DOCS").is_some() {
        return fs::write(repo_root().join(PAGE), expected).unwrap();
    }
    assert!(page == expected, "{PAGE} is out of date: run this test with FLUVIAL_UPDATE_DOCS=1");
}

/// Runs `fluvial` with the words of `line` followed by the arguments `more`, and returns its output.
#[track_caller]
fn run(api: &Api, line: &str, more: &[&str]) -> String {
    api.fluvial(&[&line.split(' ').collect::<Vec<_>>(), more].concat()).unwrap()
}

/// Waits until the query returns `expected`, which is CSV with spaces between the rows.
#[track_caller]
fn answers(api: &Api, sql: &str, expected: &str) {
    wait_for(DEADLINE, &format!("{expected:?} from {sql}"), || {
        let rows = run(api, "query -o csv", &[sql]).lines().skip(1).collect::<Vec<_>>().join(" ");
        if rows == expected { Ok(()) } else { Err(rows) }
    });
}

fn user(up: &Up, name: &str) -> Api {
    let kubeconfig = up.folder().join(name);
    run(&up.api, "user create", &[name, "-f", kubeconfig.to_str().unwrap()]);
    Api { kubeconfig }
}

/// Starts a fleet with three datasets: `images`, which has a synced copy, `logs`, and the writable `model`.
fn fleet() -> Up {
    let up = Up::start(1, &["a"]);
    let uri = |name| file_uri(&up.folder().join(name));
    for (name, file, content, more) in [
        ("images", "train/cat.jpg", "cat", ["--description", "Photos of pets"]),
        ("logs", "cat.jpg", "cat", ["--label", "team=o.p.s"]),
        ("model", "config", "{}", ["--access-mode", "ReadWriteMany"]),
    ] {
        let file = up.folder().join(name).join(file);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, content).unwrap();
        run(&up.api, "dataset create --wait", &[name, "--mount", &uri(name), more[0], more[1]]);
    }
    fs::create_dir(up.folder().join("disk")).unwrap();
    run(&up.api, "storage create disk --cluster a --price-per-gb-month 1000 --uri", &[&uri("disk")]);
    run(&up.api, "sync images --to disk --wait", &[]);
    up
}

#[test]
fn the_manual_answers_the_usual_questions() {
    let up = fleet();
    let api = &up.api;
    run(api, "dataset tag images baseline", &[]);
    fs::write(up.folder().join("images/train/big_dog.jpg"), vec![1; 2_000_000]).unwrap();
    run(api, "sync images --to disk --wait", &[]);
    answers(
        api,
        "select kind, version from copies where dataset = 'images' and current order by 1",
        "mirror,2 source,2",
    );
    run(api, "repository create vault --cluster a --password secret --uri", &[&file_uri(&up.folder().join("vault"))]);
    run(api, "backup images --repository vault --name safe --wait", &[]);
    let job = "process images --name train --mount-path /mnt --volume model=/media --wait --";
    // The job writes to a temporary name that scans ignore. Otherwise a scan during the job could record a version with
    // a half-written file.
    let script = format!("cd /media; cp /mnt/train/cat.jpg .fluvial-tmp-{0:032}; mv .fluvial-tmp-{0:032} weights", 0);
    run(api, job, &["sh", "-c", &script]);
    run(api, "dataset cat model weights", &[]);

    let page = page();
    let stranger = user(&up, "bob");
    let questions: Vec<&str> = page.split("```sql\n").skip(1).map(|rest| rest.split_once("```").unwrap().0).collect();
    assert_eq!(questions.len(), ANSWERS.len());
    for (sql, expected) in questions.into_iter().zip(ANSWERS) {
        answers(api, sql, expected);
        answers(&stranger, sql, "");
    }
    answers(api, "select kind from copies where dataset = 'images' and current order by 1", "mirror snapshot source");
    let sql = "select name, version, outputs ->> 0 from operations where name in ('safe', 'train') order by 1";
    answers(api, sql, "safe,2, train,2,model@2");
    run(api, "process logs --name count --mount-path /mnt --wait -- true", &[]);
    answers(api, "select job, input_dataset from lineage where output_dataset is null", "count,logs");
}

/// Runs `fluvial search`, and returns the datasets that it finds followed by the files.
fn search(api: &Api, arguments: &[&str]) -> String {
    let found: Value = serde_json::from_str(&run(api, "search -o json", arguments)).unwrap();
    let list = |of: &str, field: &'static str| {
        found[of].as_array().unwrap().iter().map(move |item| item[field].as_str().unwrap())
    };
    list("datasets", "name").chain(list("files", "path")).collect::<Vec<_>>().join(" ")
}

#[test]
fn searches_find_what_the_user_may_see() {
    let up = fleet();
    let api = &up.api;
    let digest = Digest::of(b"cat").to_string();
    wait_for(DEADLINE, "the file index", || {
        let schema: Value = serde_json::from_str(&run(api, "query --schema", &[])).unwrap();
        if schema["fileIndex"] == "ready" { Ok(()) } else { Err(schema["fileIndex"].clone()) }
    });
    for (text, expected) in [
        ("OF PETS", "images"),
        ("pets of", "images"),
        ("team=o.p", "logs"),
        ("c*.JPG", "train/cat.jpg cat.jpg"),
        ("/train/c", "train/cat.jpg"),
        (&digest, "train/cat.jpg"),
        ("c_t", ""),
        ("100%'", ""),
    ] {
        assert_eq!([search(api, &[text]), search(api, &[text, "--all-versions"])], [expected; 2], "{text}");
    }
    assert_eq!(search(api, &["cat.jpg", "-n", "other"]), "");
    assert!(run(api, "search cat.jpg", &[]).contains("train/cat.jpg"));

    let ann = user(&up, "ann");
    let bob = user(&up, "bob");
    run(api, "dataset share images --with ann", &[]);
    answers(&ann, "select dataset, path from files", "images,train/cat.jpg");
    let is_told = |user: &Api| run(user, "describe dataset images", &[]).contains("Caches: you may not list them");
    assert_eq!([is_told(&ann), is_told(api)], [true, false]);
    assert_eq!([search(&ann, &["of pets"]), search(&ann, &["cat.jpg"])], ["images", "train/cat.jpg"]);
    // Ann may not see `logs`, so she gets no rows. An error about the missing version would reveal that the dataset
    // exists.
    answers(&ann, "select count(*) from main.files where dataset = 'logs' and version = 9", "0");
    api.kubectl(&["create", "role", "lister", "--verb=get,list", "--resource=datasets.data.fluid.io"]).unwrap();
    api.kubectl(&["create", "rolebinding", "lister", "--role=lister", "--user=bob"]).unwrap();
    answers(&bob, "select (select count(*) from datasets), (select count(*) from files)", "3,0");
    answers(&bob, &format!("select count(*) from ({})", ["select 1 from datasets"; 13].join(" union all ")), "39");

    let sql = "-- a comment\nselect 1 as n;\n";
    let file = up.folder().join("one.sql");
    fs::write(&file, sql).unwrap();
    let piped = api.command().args(["query", "-o", "csv"]).stdin(fs::File::open(&file).unwrap()).output().unwrap();
    let from_file = run(api, "query -o csv -f", &[file.to_str().unwrap()]);
    assert_eq!([run(api, "query -ocsv", &[sql]), from_file, String::from_utf8(piped.stdout).unwrap()], ["n\n1\n"; 3]);
    assert!(api.fluvial(&["query", "--shema"]).unwrap_err().contains("--schema"));
}

#[test]
fn runs_and_steps_have_the_creator_of_their_schedule_or_flow() {
    let up = Up::start(1, &["a"]);
    let api = &up.api;
    let source = up.folder().join("source");
    fs::create_dir(&source).unwrap();
    api.path_dataset("d", &source);
    run(api, "load d --name often --schedule", &["* * * * * *"]);
    let spec = json!({ "steps": [{ "name": "warm", "kind": "DataLoad", "spec": { "dataset": { "name": "d" } } }] });
    let flow = json!({ "apiVersion": "fluvial.io/v1alpha1", "kind": "DataFlow", "metadata": { "name": "chain" }, "spec": spec });
    api.apply(&flow.to_string()).unwrap();
    let sql = "select distinct substr(name, 1, 5), creator from operations where name like '%-%' order by 1";
    answers(api, sql, "chain,admin often,admin");
}
