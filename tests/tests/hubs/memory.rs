//! Sends every kind of request whose memory use depends on user input to a hub with a memory limit.

use std::fs;
use std::process::Command;

use fluvial_tests::bed::{fluvial_bin, repo_root, script};
use fluvial_tests::connection::{Call, Connection, Protocol, kubeconfig_tls};
use fluvial_tests::federation::{Api, DEADLINE, Federation};
use fluvial_tests::hostile::{get, resident};
use fluvial_tests::wait::{wait_for, wait_for_async};
use http::Method;
use serde_json::{Value, json};

const DATASETS: &str = "/apis/data.fluid.io/v1alpha1/namespaces/default/datasets";
const FLOWS: &str = "/apis/fluvial.io/v1alpha1/namespaces/default/dataflows";
const QUERY: &str = "/apis/fluvial.io/v1alpha1/query";
/// The limit on the hub's memory. Without the hub's own memory budget, each test case would exceed it.
const CAP_BYTES: u64 = 512 << 20;

fn call(method: Method, path: &str, content_type: &'static str, body: String) -> Call {
    Call { method, path: path.to_owned(), content_type, body: body.into() }
}

fn post(path: &str, body: &Value) -> Call {
    call(Method::POST, path, "application/json", body.to_string())
}

fn query(sql: &str) -> Call {
    post(QUERY, &json!({ "sql": sql }))
}

fn large_rows(count: usize) -> Call {
    let numbers = format!("with recursive n(i) as (select 1 union all select i + 1 from n where i < {count})");
    query(&format!("{numbers} select repeat('a', 100000) from n"))
}

/// Creates the dataset `wide-NUMBER` with two tables of 18,000 columns, and waits for its description.
pub(super) fn create_wide_dataset(federation: &Federation, number: usize) {
    let name = format!("wide-{number}");
    let source = federation.folder().join(&name);
    fs::create_dir(&source).unwrap();
    for table in ["a", "b"] {
        let columns: Vec<String> = (0..18_000).map(|column| format!("col_{table}{number}_{column}")).collect();
        let text = format!("{}\n{}\n", columns.join(","), "1,".repeat(columns.len() - 1) + "1");
        fs::write(source.join(format!("{table}.csv")), text).unwrap();
    }
    federation.api.path_dataset(&name, &source);
    wait_for(DEADLINE, "the description", || {
        let tables = federation.api.query(&format!("select count(*) as n from tables where dataset = '{name}'"))?;
        if tables[0]["n"] == 2 { Ok(()) } else { Err(tables.to_string()) }
    });
}

/// The compressed start of a run that reads 50 tables, each with a schema of this many columns.
fn lineage_event(columns: usize) -> Call {
    let fields: Vec<String> = (0..columns).map(|number| format!(r#"{{"name":"c{number}","type":"int"}}"#)).collect();
    let facets = format!(r#"{{"schema":{{"fields":[{}]}}}}"#, fields.join(","));
    let inputs: Vec<String> =
        (0..50).map(|number| format!(r#"{{"namespace":"s3://lake","name":"t{number}","facets":{facets}}}"#)).collect();
    let event = json!({
        "eventType": "START",
        "eventTime": jiff::Timestamp::now().to_string(),
        "run": { "runId": "0190a0a0-0000-7000-8000-000000000001" },
        "job": { "namespace": "etl", "name": "join" },
        "inputs": "INPUTS",
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, event.to_string().replace(r#""INPUTS""#, &format!("[{}]", inputs.join(",")))).unwrap();
    let compressed = Command::new("gzip").arg("-1c").arg(file.path()).output().unwrap().stdout;
    Call { body: compressed.into(), ..post("/api/v1/lineage", &Value::Null) }
}

/// A hub with a memory limit, and clients for its administrator and the editor `ann`.
struct Hub {
    federation: Federation,
    ann: Api,
}

impl Hub {
    fn start() -> Self {
        let federation = Federation::start_with(1, &[], &["--memory-budget=64Mi"]);
        let cap = [format!("--pid={}", federation.hub_process(1)), format!("--data={CAP_BYTES}")];
        assert!(Command::new("prlimit").args(cap).status().unwrap().success());
        let ann = Api { kubeconfig: federation.folder().join("ann") };
        federation.api.run(&format!("user create ann -f {}", ann.kubeconfig.display()));
        federation.api.kubectl(&["create", "rolebinding", "ann", "--clusterrole=edit", "--user=ann"]).unwrap();
        Self { federation, ann }
    }

    async fn connect(&self, user: &Api) -> Connection {
        let address = self.federation.urls[0].trim_start_matches("https://");
        Connection::open(address, &kubeconfig_tls(&user.kubeconfig).unwrap(), Protocol::Http2).await.unwrap()
    }
}

// Input that expands beyond a limit is refused with the cause. That covers YAML aliases, a flow's parameters, JSON
// patches, and SQL values and results.
//
// For `instr`, `replace`, `json_patch` and `trim`, the product of the first two arguments' lengths may be 2²⁸.
// Percentiles, modes and deviations are outside the budget.
// Promise: hub-limits/memory-budget
#[tokio::test(flavor = "multi_thread")]
async fn input_that_expands_is_refused_with_its_cause() {
    let hub = Hub::start();
    let mut ann = hub.connect(&hub.ann).await;
    let aliases = format!("sql: &a {}\nmore: [{}]", "a".repeat(100_000), "*a,".repeat(30_000));
    let script = json!({ "image": "none", "command": ["sh"], "source": "echo ${parameters.files}\n".repeat(8000) });
    let step = json!({ "name": "work", "kind": "DataProcess", "spec": { "dataset": { "name": "d", "mountPath": "/data" }, "processor": { "script": script } } });
    let flow = json!({ "metadata": { "name": "f" }, "spec": { "parameters": { "files": "a".repeat(200_000) }, "steps": [step] } });
    let values: Vec<String> = (0..200)
        .map(|n| format!("length(concat({0}, {0}, {0}))", format_args!("repeat('a', {})", 300_000 + n)))
        .collect();
    ann.succeed(post(
        DATASETS,
        &json!({ "metadata": { "name": "d" }, "spec": { "mounts": [{ "name": "d", "mountPoint": "local:///d" }] } }),
    ))
    .await
    .unwrap();
    let copies: Value =
        (0..40).map(|n| json!({ "op": "copy", "from": "/spec", "path": format!("/spec/copy{n}") })).collect();
    for (what, request, code, cause) in [
        ("YAML aliases", call(Method::POST, QUERY, "application/yaml", aliases.clone()), 413, "aliases expand"),
        ("a long list of digits", post(QUERY, &json!({ "sql": vec![1; 700_000] })), 413, "--memory-budget"),
        ("a flow's parameters", post(FLOWS, &flow), 422, "bytes"),
        ("a result", large_rows(600), 413, "query results"),
        ("many large values", query(&format!("select {}", values.join(", "))), 422, "exceeds a limit"),
        ("one large value", query("select repeat('a', 2000000000)"), 422, "too large"),
        ("a slow function", query("select instr(repeat('a', 1000000), repeat('a', 500000) || 'b')"), 422, "too large"),
        (
            "a patch that doubles",
            call(Method::PATCH, &format!("{DATASETS}/d"), "application/json-patch+json", copies.to_string()),
            422,
            "copies add more",
        ),
    ] {
        let reply = ann.call(request).await.unwrap();
        let message = String::from_utf8_lossy(&reply.body);
        assert!(reply.status == code && message.contains(cause), "{what}: {} {message:.600}", reply.status);
    }
    let manifest = hub.federation.folder().join("aliases.yaml");
    fs::write(&manifest, aliases).unwrap();
    let refusal = hub.ann.fluvial(&["apply", "-f", manifest.to_str().unwrap()]).unwrap_err();
    assert!(refusal.contains("aliases"), "{refusal}");

    let merged = "metadata: {name: merged, annotations: &common {a: b}, labels: {<<: *common, c: d}}\n\
                  spec: {mounts: [{name: d, mountPoint: 'local:///merged'}]}";
    ann.succeed(call(Method::POST, DATASETS, "application/yaml", merged.into())).await.unwrap();
    assert_eq!(hub.ann.get("dataset", "merged").unwrap()["metadata"]["labels"], json!({ "a": "b", "c": "d" }));
}

// A refusal lists what its user holds. A user whose share is full can still delete objects.
// Promise: hub-limits/memory-budget
#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_fill_only_their_users_share_and_are_given_up() {
    let hub = Hub::start();
    let mut ann = hub.connect(&hub.ann).await;
    let mut admin = hub.connect(&hub.federation.api).await;
    for number in 0..40 {
        let metadata = json!({ "name": format!("d{number}"), "annotations": { "note": "a".repeat(200_000) } });
        let mounts = json!([{ "name": "d", "mountPoint": format!("local:///d{number}") }]);
        ann.succeed(post(DATASETS, &json!({ "metadata": metadata, "spec": { "mounts": mounts } }))).await.unwrap();
    }
    let requests = [large_rows(100), get(DATASETS), get(&format!("{DATASETS}?watch=true"))];
    let mut unread = Vec::new();
    for request in &requests {
        let mut is_refused = false;
        while !is_refused {
            assert!(unread.len() < 400, "{} is never refused", request.path);
            let mut connection = hub.connect(&hub.ann).await;
            let response = connection.begin(request.clone()).await.unwrap();
            is_refused = response.status() == 429;
            assert!(is_refused || response.status() == 200, "{}: {}", request.path, response.status());
            unread.push((connection, response));
        }
        admin.succeed(large_rows(10)).await.unwrap();
        admin.succeed(get(&format!("{DATASETS}?limit=5"))).await.unwrap();
    }
    ann.succeed(call(Method::DELETE, &format!("{DATASETS}/d0"), "application/json", String::new())).await.unwrap();
    let metrics = admin.succeed(get("/metrics")).await.unwrap();
    assert!(!String::from_utf8_lossy(&metrics).contains("fluvial_hub_memory_refusals_total 0"));

    // The hub must release the memory of the unread responses by itself, although their connections stay open.
    wait_for_async(DEADLINE, "the user's share to be free again", async || ann.succeed(large_rows(100)).await).await;
    let deleted = ann.succeed(call(Method::DELETE, DATASETS, "application/json", String::new())).await.unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&deleted).unwrap()["items"].as_array().unwrap().len(), 39);
}

// Promise: hub-limits/memory-budget
#[tokio::test(flavor = "multi_thread")]
async fn events_searches_and_queries_over_wide_tables_take_at_most_twice_the_budget() {
    let mut hub = Hub::start();
    hub.federation.add_member("a");
    (0..3).for_each(|number| create_wide_dataset(&hub.federation, number));
    let mut ann = hub.connect(&hub.ann).await;
    ann.succeed(lineage_event(5)).await.unwrap();
    let process = hub.federation.hub_process(1);
    // This resets the process's peak to its present size.
    fs::write(format!("/proc/{process}/clear_refs"), "5").unwrap();
    let before = resident(process);

    let search = get("/apis/fluvial.io/v1alpha1/search?text=col_a1_17999");
    let columns = query("select count(*) from columns where dataset = 'wide-0' and lower(name) = 'email'");
    let about = get(&format!("{DATASETS}/wide-1/about"));
    let requests = [
        lineage_event(5000),
        get("/apis/fluvial.io/v1alpha1/search?text=col"),
        query("select distinct name from columns order by lower(name)"),
        get(&format!("{DATASETS}/wide-2/about?since=1")),
        about.clone(),
    ];
    for _ in 0..2 {
        let mut calls = Vec::new();
        for request in requests.iter().cycle().take(8 * requests.len()).cloned() {
            let mut connection = hub.connect(&hub.ann).await;
            calls.push(async move { connection.call(request).await.unwrap() });
        }
        for reply in futures::future::join_all(calls).await {
            let message = String::from_utf8_lossy(&reply.body);
            assert!([200, 413, 422, 429, 503].contains(&reply.status.as_u16()), "{} {message:.600}", reply.status);
        }
    }
    // Each of them is served when it comes alone.
    for request in [search, columns, about] {
        wait_for_async(DEADLINE, &request.path, async || ann.succeed(request.clone()).await).await;
    }
    let status = fs::read_to_string(format!("/proc/{process}/status")).unwrap();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    let peak_kib: u64 = peak.trim().trim_end_matches(" kB").parse().unwrap();
    let added_mib = (peak_kib << 10).saturating_sub(before) >> 20;
    assert!(added_mib <= 128, "the requests added {added_mib} MiB");

    // Each table of a join holds a description of its own.
    let join = "select 1 from tables a, tables b, tables c, tables d limit 1";
    let refusal = ann.call(query(join)).await.unwrap();
    let message = String::from_utf8_lossy(&refusal.body);
    assert!([413, 429].contains(&refusal.status.as_u16()) && message.contains("descriptions of tables"), "{message}");
}

#[test]
fn three_small_hubs_serve_another_team_during_careless_scripts() {
    let mut python = script("python3", &[]);
    let status =
        python.arg(repo_root().join("tests/careless.py")).arg(fluvial_bin()).arg("--minutes=0.6").status().unwrap();
    assert!(status.success(), "careless.py: {status}");
}
