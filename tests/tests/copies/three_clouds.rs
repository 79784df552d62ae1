//! A dataset moves from S3 to GCS to Azure with the agent's identity, through outages and kills.
//!
//! Every token and metadata service is on loopback. A proxy in front of each store counts bytes and causes the faults.

use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};

use fluvial_tests::federation::{DEADLINE, Federation};
use fluvial_tests::servers::azurite::Azurite;
use fluvial_tests::servers::minio::Minio;
use fluvial_tests::tree;
use fluvial_tests::wait::wait_for;

use crate::stand_ins::gcs::Gcs;
use crate::stand_ins::proxy::{Act, ProxiedRequest, Proxy};
use crate::stand_ins::recorded::{BUCKET, lock};
use crate::stand_ins::tokens::Tokens;

const OUTAGE: Duration = Duration::from_secs(15);
/// The lifetime of an access token. It is shorter than the outage, so that a token expires during each migration.
const TOKEN_LIFE: Duration = Duration::from_secs(12);
const LARGE: usize = (32 << 20) + 1;
const SMALL: usize = 1000;
const SMALL_FILES: usize = 20;
const TOTAL: usize = LARGE + SMALL_FILES * SMALL;

#[derive(Default)]
struct Traffic {
    downloaded: usize,
    uploaded: usize,
    parts: usize,
    /// When the store's simulated outage began. The upload of the second part starts it.
    outage: Option<Instant>,
    /// Whether the proxy keeps refusing uploaded parts after the outage has ended.
    refuses_parts: bool,
    /// Whether the proxy refuses range downloads once two thirds of the large file's size has been downloaded.
    refuses_ranges: bool,
    is_stuck: bool,
}

struct Store {
    url: String,
    traffic: Arc<Mutex<Traffic>>,
}

impl Store {
    /// Starts a proxy for `endpoint`. `forward` handles each request that is neither a download nor hit by a fault.
    fn new(endpoint: &str, forward: impl Fn(&ProxiedRequest) -> Act + Send + Sync + 'static) -> Self {
        let port = url::Url::parse(endpoint).unwrap().port().unwrap();
        let traffic = Arc::<Mutex<Traffic>>::default();
        let shared = traffic.clone();
        let proxy = Proxy::start(port, move |asked| {
            let mut traffic = shared.lock().unwrap();
            traffic.parts += usize::from(asked.is_part());
            let is_down = traffic.parts > 1 && traffic.outage.get_or_insert_with(Instant::now).elapsed() < OUTAGE;
            let is_late_range = asked.is_download() && traffic.downloaded > LARGE * 2 / 3 && asked.has("range");
            let is_stuck = (traffic.refuses_ranges && is_late_range)
                || (traffic.refuses_parts && asked.is_part() && traffic.outage.is_some() && !is_down);
            traffic.is_stuck |= is_stuck;
            if is_down || is_stuck {
                return Act::Answer("503 Service Unavailable".into());
            }
            traffic.uploaded += asked.value("content-length").map_or(0, |length| length.parse().unwrap());
            if !asked.is_download() {
                return forward(asked);
            }
            // Do not count reads below `.fluvial-versions` as data: the claim is read again when the copy's description
            // is written.
            let shared = shared.clone();
            let is_data = !asked.target.contains(".fluvial-versions");
            Act::EditAnswer(Box::new(move |line| {
                if is_data && let Some(length) = line.to_ascii_lowercase().strip_prefix("content-length: ") {
                    shared.lock().unwrap().downloaded += length.parse::<usize>().unwrap();
                }
                Some(line.to_owned())
            }))
        });
        Self { url: endpoint.replace(&format!(":{port}"), &format!(":{}", proxy.port)), traffic }
    }

    fn traffic(&self) -> MutexGuard<'_, Traffic> {
        self.traffic.lock().unwrap()
    }
}

/// Azurite takes bearer tokens only over TLS, so the proxy checks them and signs with a SAS instead.
fn azure_front(azurite: &Azurite, tokens: Tokens) -> Store {
    Store::new(&azurite.endpoint, move |asked| {
        if !tokens.is_valid(asked.value("authorization").unwrap_or_default().trim_start_matches("Bearer ")) {
            return Act::Reply(401, "<Error><Code>InvalidAuthenticationInfo</Code></Error>".into());
        }
        let separator = if asked.target.contains('?') { '&' } else { '?' };
        Act::Ask(format!("{}{separator}{}", asked.target, fluvial_tests::servers::azurite::TOKEN))
    })
}

/// The bytes that an agent keeps on disk until a target takes them.
fn spooled(data_dir: &Path) -> usize {
    let entries = |directory: &Path| std::fs::read_dir(directory).into_iter().flatten().flatten();
    let files = entries(&data_dir.join("spool")).flat_map(|job| entries(&job.path()));
    files.filter_map(|file| Some(file.metadata().ok()?.len() as usize)).sum()
}

#[track_caller]
fn run(fleet: &Federation, line: &str) {
    fleet.api.fluvial(&line.split_whitespace().collect::<Vec<_>>()).unwrap_or_else(|error| panic!("{line}: {error}"));
}

#[test]
fn s3_to_gcs_to_azure_without_keys_reads_each_byte_once_despite_outages_and_kills() {
    let minio = Minio::start();
    let azurite = Azurite::start();
    let tokens = Tokens::start(TOKEN_LIFE);
    tokens.state().keys = Some((minio.access_key.clone(), minio.secret_key.clone()));
    let large = tree::bytes(1, LARGE);
    minio.create_bucket("raw");
    minio.put_object("raw", "data/large", &large);
    for number in 0..SMALL_FILES {
        minio.put_object("raw", &format!("data/{number}"), &large[number..][..SMALL]);
    }
    let issuer = tokens.clone();
    let bucket = Gcs::accepting(move |token| issuer.is_valid(token));
    let s3 = Store::new(&minio.endpoint, |_| Act::Pass);
    let gcs = Store::new(&format!("http://127.0.0.1:{}", bucket.port), |_| Act::Pass);
    let azure = azure_front(&azurite, tokens.clone());

    let mut fleet = Federation::start(1, &[]);
    let clouds = ["AWS_", "AZURE_", "CLOUDSDK_", "GCE_", "GOOGLE_", "IDENTITY_", "MSI_"];
    let inherited = std::env::vars().filter(|(name, _)| clouds.iter().any(|cloud| name.starts_with(cloud)));
    let home = ("HOME".to_owned(), fleet.folder().join("home").display().to_string());
    fleet.agent_environment =
        inherited.map(|(name, _)| (name, String::new())).chain(tokens.variables()).chain([home]).collect();
    fleet.add_member("cloud");
    let agent = "--option credentials=agent --option endpoint=";
    let account = "abfss://container@devstoreaccount1.dfs.core.windows.net";
    for line in [
        format!(
            "grant create raw --cluster cloud --namespace default --uri s3://raw/data --option endpoint={}",
            s3.url
        ),
        format!("dataset create data --mount s3://raw/data {agent}{} --wait", s3.url),
        format!("storage create gcs --cluster cloud --uri gs://{BUCKET}/homes {agent}{}", gcs.url),
        format!("storage create azure --cluster cloud --uri {account}/homes {agent}{}", azure.url),
    ] {
        run(&fleet, &line);
    }

    // At the first kill the agent is waiting for its source. At the second it holds parts in memory for the target.
    for (name, from, to, streams) in [("gcs", &s3, &gcs, "--parallelism 1"), ("azure", &gcs, &azure, "")] {
        let holds_parts = streams.is_empty();
        to.traffic().refuses_parts = holds_parts;
        from.traffic().refuses_ranges = !holds_parts;
        run(&fleet, &format!("migrate data --to {name} --name {name} --mode move {streams}"));
        wait_for(DEADLINE * 2, "the middle of the large file", || {
            let status = fleet.api.get("datamigrate", name).unwrap_or_default()["status"].take();
            let is_stuck = std::mem::take(&mut if holds_parts { to } else { from }.traffic().is_stuck);
            let is_settled = status["progress"]["filesDone"] == SMALL_FILES
                && to.traffic().uploaded + spooled(&fleet.member_dir("cloud")) >= from.traffic().downloaded;
            (is_stuck && (is_settled || !holds_parts)).then_some(()).ok_or(status)
        });
        fleet.kill_member("cloud");
        to.traffic().refuses_parts = false;
        from.traffic().refuses_ranges = false;
        fleet.run_member("cloud");
        fleet.api.complete(name);
        assert_eq!(spooled(&fleet.member_dir("cloud")), 0);

        let planned = fleet.api.get("datamigrate", name).unwrap()["status"]["plan"]["bytes"].as_u64().unwrap() as usize;
        let from = from.traffic();
        let to = to.traffic();
        assert!(to.outage.is_some());
        assert_eq!((planned, to.downloaded), (TOTAL, 0), "{name}: planned bytes, and bytes read back");
        assert!((TOTAL..TOTAL + SMALL_FILES * SMALL).contains(&from.downloaded), "{name}: read {}", from.downloaded);
        assert!(to.uploaded.abs_diff(planned) < planned / 20, "{name}: wrote {}", to.uploaded);
    }

    assert_eq!(lock(&bucket.contents).unfinished_uploads(), 0);
    let mut names = azurite.names();
    names.retain(|name| !name.contains(".fluvial-versions/"));
    assert_eq!(names.len(), SMALL_FILES + 1, "{names:?}");
    assert!(azurite.blob(names.iter().find(|name| name.ends_with("/large")).unwrap()) == large);
    for service in ["ec2", "gce", "vm"] {
        let issued = tokens.state().issued.keys().filter(|token| token.starts_with(service)).count();
        assert!(issued > 2, "{service} issued {issued} tokens: one for each run of the agent, and none renewed");
    }
}
