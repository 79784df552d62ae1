//! `fluvial hub snapshot`: save, restore and inspect hub snapshots.
//!
//! Invariants: a file atomically replaces an older one once it is complete and synced; only a key derived from the
//! password leaves this process, and the password appears in no error.

use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Subcommand;
use clap::error::ErrorKind;
use fluvial_hub::run;
use fluvial_hub::snapshot::key::Derivation;
use fluvial_hub::snapshot::{self, Contents, RestoreOptions, SnapshotError};
use http::Method;
use http_body_util::BodyExt as _;
use kube::Client;
use secrecy::{ExposeSecret as _, SecretString};
use serde_json::{Value, json};

use fluvial_client::args::duration;
use fluvial_client::client::{self, Call, Failure, JSON, write_private};
use fluvial_client::commands::hubs::HUBS;
use fluvial_client::commands::options::{SecretValue, secret_value};
use fluvial_client::output;

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Save the hubs' state to an encrypted file.
    Save {
        file: PathBuf,
        /// The password to encrypt the file with.
        #[arg(long, value_name = "env:NAME|file:PATH")]
        password: String,
    },
    /// Create a hub from a snapshot after all hubs were lost.
    Restore {
        file: PathBuf,
        #[arg(long)]
        data_dir: PathBuf,
        /// The address to listen on; agents only try addresses that hubs had before.
        #[arg(long)]
        listen: SocketAddr,
        /// Where to write a new kubeconfig for the administrator.
        #[arg(long)]
        kubeconfig: PathBuf,
        /// The HOST:PORT that others connect to. Default: the --listen address.
        #[arg(long)]
        advertise: Option<String>,
        /// The password that the file was saved with.
        #[arg(long, value_name = "env:NAME|file:PATH")]
        password: String,
        /// How long after the hub's first start agents keep caches and mounts that are newer than the snapshot.
        #[arg(long, default_value = "15m", value_parser = duration)]
        settle: Duration,
    },
    /// Verify a snapshot and show what it holds. Needs no password.
    Inspect {
        file: PathBuf,
        #[arg(short, long, value_enum, default_value_t)]
        output: output::Form,
    },
    /// End the grace period after a restore, so that agents drop what the hub does not know.
    Settle,
}

pub(super) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    match command {
        Command::Save { file, password } => {
            let password = read_password(&password)?;
            let client = client::connect(kubeconfig).await?;
            let contents = save(&client, &file, password.value).await?;
            output::print(&format!("{} has {}", file.display(), summary(&contents)))
        }
        Command::Restore { file, data_dir, listen, kubeconfig, advertise, password, settle } => {
            let password = read_password(&password)?;
            let place = data_dir.clone();
            let restore_with = move |password| {
                let (file, data_dir, advertise) = (file.clone(), place.clone(), advertise.clone());
                snapshot::restore(RestoreOptions { file, password, data_dir, listen, advertise, settle })
            };
            let restore = move || match (restore_with(password.value), password.untrimmed) {
                (Err(SnapshotError::Password), Some(untrimmed)) => restore_with(untrimmed),
                (restored, _) => restored,
            };
            // Restoring does blocking I/O and is CPU-heavy.
            let report = fluvial_seams::spawn_blocking(restore).await??;
            let url = format!("https://{}", report.record.advertise);
            write_private(&kubeconfig, &run::admin_kubeconfig(&data_dir, &url)?)?;
            eprintln!(
                "restored {} as hub {} at revision {} for {url}; start it: fluvial hub run --data-dir {}",
                summary(&report.contents),
                report.record.node_id,
                report.revision,
                data_dir.display()
            );
            Ok(())
        }
        Command::Inspect { file, output } => {
            let contents = fluvial_seams::spawn_blocking(move || snapshot::inspect(&file)).await??;
            match output {
                output::Form::Table => output::print(&table(&contents)),
                form => output::value(&described(&contents), form),
            }
        }
        Command::Settle => {
            let client = client::connect(kubeconfig).await?;
            let answer = client::write(&client, Method::DELETE, &format!("{HUBS}/recovery"), None).await?;
            let ended = answer.get("ended").and_then(Value::as_bool) == Some(true);
            output::print(if ended { "the recovery is over" } else { "no recovery was in progress" })
        }
    }
}

/// Reads a password from `env:NAME` or `file:PATH`. Anything else exits with a usage error that does not echo the
/// input, which may be the password.
fn read_password(text: &str) -> Result<SecretValue> {
    if !["env:", "file:", "@"].iter().any(|prefix| text.starts_with(prefix)) {
        let message = "--password: expected env:NAME or file:PATH; others can see what is on a command line\n";
        clap::Error::raw(ErrorKind::ValueValidation, message).exit()
    }
    let mut password = secret_value(text).context("reading the password")?;
    // No key can be derived from an empty password.
    if password.value.expose_secret().is_empty()
        && let Some(blank) = password.untrimmed.take()
    {
        eprintln!("warning: the password file is blank, so the password is easy to guess");
        password.value = blank;
    }
    Ok(password)
}

/// Downloads a snapshot from the hub into `file`.
async fn save(client: &Client, file: &Path, password: SecretString) -> Result<Contents> {
    let shown = || format!("writing {}", file.display());
    let folder = file.parent().filter(|path| !path.as_os_str().is_empty()).unwrap_or(Path::new("."));
    // The temporary file is readable only by its owner, and is removed on failure.
    let mut part = tempfile::Builder::new().prefix(".fluvial-snapshot-").tempfile_in(folder).with_context(shown)?;
    let derivation = Derivation::fresh();
    let key = {
        let derivation = derivation.clone();
        fluvial_seams::spawn_blocking(move || derivation.derive(&password)).await??
    };
    let request = json!({ "derivation": derivation, "key": STANDARD.encode(key.as_slice()) });
    let path = format!("{HUBS}/snapshot");
    let content = Some((JSON, serde_json::to_vec(&request).context("writing the request")?));
    let call = Call { method: Method::POST, path: &path, content, accept: "*/*" };
    let mut body = client::open(client, call).await?.into_body();
    loop {
        let frame = tokio::time::timeout(client::RESPONSE_TIMEOUT, body.frame()).await.map_err(|_| Failure::Silent)?;
        let Some(frame) = frame else { break };
        let frame = frame.map_err(|error| {
            anyhow!(error).context("the hub's response ended before the whole snapshot was received")
        })?;
        if let Ok(data) = frame.into_data() {
            part.write_all(&data).with_context(shown)?;
        }
    }
    let contents = snapshot::inspect(part.path())?;
    part.as_file().sync_all().with_context(shown)?;
    part.persist(file).with_context(shown)?;
    std::fs::File::open(folder).and_then(|folder| folder.sync_all()).with_context(shown)?;
    Ok(contents)
}

fn summary(contents: &Contents) -> String {
    let blocks = output::count(contents.footer.blocks, "block", "blocks");
    let missing = match contents.footer.missing_blocks {
        0 => String::new(),
        missing => format!(" ({missing} more not found on any hub)"),
    };
    let objects = output::count(contents.footer.objects, "object", "objects");
    format!("{objects} and {blocks}{missing} of revision {}", contents.header.revision)
}

fn described(contents: &Contents) -> Value {
    let Contents { format, header, footer, bytes, digest, .. } = contents;
    json!({
        "format": format,
        "fluvial": header.fluvial,
        "created": header.created,
        "trustDomain": header.trust_domain,
        "cluster": header.cluster,
        "revision": header.revision,
        "epoch": header.epoch,
        "objects": footer.objects,
        "blocks": footer.blocks,
        "missingBlocks": footer.missing_blocks,
        "contentBytes": footer.bytes,
        "fileBytes": bytes,
        "blake3": digest.to_string(),
    })
}

fn table(contents: &Contents) -> String {
    let described = described(contents);
    let rows = described.as_object().into_iter().flatten();
    let rows = rows.map(|(name, value)| vec![name.clone(), output::cell(value)]).collect();
    output::table(&["FIELD".to_owned(), "VALUE".to_owned()], rows, &[])
}
