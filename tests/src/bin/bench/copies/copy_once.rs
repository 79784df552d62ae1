//! Runs one copy as the agent does: default streams and part size, with the journal and blocks on disk.
//!
//! It runs in its own process, like the peer, so that memory and CPU time are measured for the copy alone.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::Args;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_tests::servers::azurite::Azurite;
use fluvial_transfer::copy::{CopyContext, CopyJob, Mode, Progress, copy};
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::journal::Journal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The environment variables for the S3 server's address and keys. Arguments are not used, because every user of the
/// machine can see them.
pub(crate) const ENDPOINT: &str = "BENCH_S3_ENDPOINT";
pub(crate) const ACCESS_KEY: &str = "BENCH_S3_ACCESS_KEY";
pub(crate) const SECRET_KEY: &str = "BENCH_S3_SECRET_KEY";
pub(crate) const REGION: &str = "BENCH_S3_REGION";
pub(crate) const AZURITE_ENDPOINT: &str = "BENCH_AZURITE_ENDPOINT";

#[derive(Debug, Args)]
pub(crate) struct Arguments {
    /// `file:///DIR`, `s3://BUCKET/PREFIX` or `azblob://CONTAINER/PREFIX`.
    source: String,
    target: String,
    /// Directory for the journal and blocks.
    state: PathBuf,
    /// Make a pass over a mirror instead of a new copy.
    #[arg(long)]
    mirror: bool,
}

/// Builds a location, with its server and credentials from the environment.
pub(crate) fn location(uri: String) -> Result<Location> {
    let variable = |name: &str| std::env::var(name).with_context(|| format!("reading {name}"));
    let mut location = Location::new(uri);
    if location.uri.starts_with("azblob://") {
        location.options.insert("endpoint".into(), variable(AZURITE_ENDPOINT)?);
        location.options.insert("account_name".into(), "devstoreaccount1".into());
        location.secrets.insert("account_key".into(), Azurite::KEY.into());
    } else if location.uri.starts_with("s3://") {
        location.options.insert("endpoint".into(), variable(ENDPOINT)?);
        location.options.insert("region".into(), variable(REGION)?);
        location.secrets.insert("access_key_id".into(), variable(ACCESS_KEY)?.into());
        location.secrets.insert("secret_access_key".into(), variable(SECRET_KEY)?.into());
    }
    Ok(location)
}

pub(crate) async fn run(arguments: Arguments) -> Result<()> {
    let Arguments { source, target, state, mirror } = arguments;
    std::fs::create_dir_all(&state).context("creating the state directory")?;
    let source = location(source)?;
    let mut target = location(target)?;
    // As in an agent, both ends share their connections and credentials.
    target.context = source.context.clone();
    let sources = vec![SourceMount { path: RelativePath::root(), location: source }];
    // A real agent gets the root of the previous pass from its hub; here it is kept in a file.
    let previous = std::fs::read_to_string(state.join("root")).ok().and_then(|root| root.parse().ok());
    let mode = if mirror { Mode::Mirror { previous, rules: Default::default() } } else { Mode::Create };
    let job = CopyJob { mode, adapts: true, ..CopyJob::new("bench", sources, target) };
    let journal = Journal::open(state.join("journal.db"))?;
    let blocks = BlockStore::open(state.join("blocks"))?;
    let (progress, _) = watch::channel(Progress::default());
    let report = copy(job, CopyContext::new(journal, blocks, progress, CancellationToken::new())).await?;
    eprintln!("{}", serde_json::to_string(&report)?);
    std::fs::write(state.join("root"), report.root.to_string()).context("recording the root")
}
