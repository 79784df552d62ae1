//! `fluvial hub snapshot`: save, restore and inspect hub snapshots.
//!
//! Invariant: the password appears in no error.

mod save;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use clap::Subcommand;
use clap::error::ErrorKind;
use fluvial_base::helpers::text;
use fluvial_client::args::duration;
use fluvial_client::commands::common::options::{SecretValue, secret_value};
use fluvial_client::commands::fleet::hubs::HUBS;
use fluvial_client::{client, output};
use fluvial_hub_fleet::snapshot::format::{self, Contents};
use fluvial_hub_fleet::snapshot::{self, RestoreOptions, RestoreReport, SnapshotError};
use secrecy::ExposeSecret as _;
use serde_json::{Value, json};

pub(super) use self::save::read_stopped_hub;
use crate::admin_kubeconfig;

/// The default of `--settle`.
pub(super) const SETTLE: Duration = Duration::from_secs(15 * 60);

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Save the hubs' state to an encrypted file.
    ///
    /// If the hubs have no majority, it saves what the one that answers has, with a warning.
    Save(save::Options),
    /// Create a hub from a snapshot after all hubs were lost.
    Restore {
        file: PathBuf,
        #[arg(long)]
        data_dir: PathBuf,
        /// The address to listen on. Agents try those that hubs had before, unless they run with --hub.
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

/// Runs a subcommand of `fluvial hub snapshot`.
pub(super) async fn run(kubeconfig: Option<PathBuf>, command: Command) -> Result<()> {
    match command {
        Command::Save(options) => {
            let password = read_password(&options.password)?;
            ensure!(
                !password.value.expose_secret().trim().is_empty(),
                "--password: it is blank, and the snapshot holds the fleet's keys; give a password"
            );
            let save::Saved { file, contents } = Box::pin(save::run(kubeconfig, options, password.value)).await?;
            output::print(&format!("{} has {}", file.display(), summary(&contents)))
        }
        Command::Restore { file, data_dir, listen, kubeconfig, advertise, password, settle } => {
            let report = restore(file, &password, data_dir.clone(), listen, advertise, settle).await?;
            let url = format!("https://{}", report.record.advertise);
            admin_kubeconfig::write(&data_dir, &url, &kubeconfig)?;
            fluvial_client::eprintln_or_drop!(
                "restored {} as hub {} at revision {} for {url}; start it: fluvial hub run --data-dir {}",
                summary(&report.contents),
                report.record.node_id,
                report.revision,
                data_dir.display()
            );
            Ok(())
        }
        Command::Inspect { file, output } => {
            let contents = fluvial_runtime::spawn_blocking(move || format::inspect(&file)).await??;
            match output {
                output::Form::Table => output::print(&table(&contents)),
                form => output::value(&as_json(&contents), form),
            }
        }
        Command::Settle => {
            let client = client::connect(kubeconfig).await?;
            let answer = client::delete(&client, &format!("{HUBS}/recovery")).await?;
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
    // Earlier releases took the white space of a blank file for the password, and their snapshots must still open.
    if password.value.expose_secret().is_empty()
        && let Some(blank) = password.untrimmed.take()
    {
        password.value = blank;
    }
    Ok(password)
}

/// Builds a data directory from a snapshot. `password` is `env:NAME` or `file:PATH`.
///
/// `settle` is how long after the hub's first start agents keep the caches and mounts that are newer than the snapshot.
pub(super) async fn restore(
    file: PathBuf,
    password: &str,
    data_dir: PathBuf,
    listen: SocketAddr,
    advertise: Option<String>,
    settle: Duration,
) -> Result<RestoreReport> {
    let password = read_password(password)?;
    let restore_with = move |password| {
        let file = file.clone();
        let data_dir = data_dir.clone();
        let advertise = advertise.clone();
        snapshot::restore(RestoreOptions { file, password, data_dir, listen, advertise, settle })
    };
    // The snapshot may have been encrypted with the untrimmed text of the password file, so try that too.
    let restore = move || match (restore_with(password.value), password.untrimmed) {
        (Err(SnapshotError::Password), Some(untrimmed)) => restore_with(untrimmed),
        (restored, _) => restored,
    };
    // Restoring does blocking I/O and is CPU-heavy.
    Ok(fluvial_runtime::spawn_blocking(restore).await??)
}

/// Says in one phrase what a snapshot holds, and what it lacks.
fn summary(contents: &Contents) -> String {
    let blocks = text::count(contents.footer.blocks, "block", "blocks");
    let missing = match contents.footer.missing_blocks {
        0 => String::new(),
        missing => format!(" ({missing} more not found on any hub)"),
    };
    let objects = text::count(contents.footer.objects, "object", "objects");
    let left_out = match contents.footer.unreadable_secrets {
        0 => String::new(),
        count => {
            let names = &contents.footer.unreadable_secret_names;
            let more = if count > names.len() as u64 { " and others" } else { "" };
            let secrets = text::count(count, "Secret", "Secrets");
            format!(
                ", without {secrets} that the hub's data.key does not decrypt ({}{more})",
                text::plain(&names.join(", "))
            )
        }
    };
    format!("{objects} and {blocks}{missing} of revision {}{left_out}", contents.header.revision)
}

/// A snapshot's header and totals as JSON, for `inspect`.
fn as_json(contents: &Contents) -> Value {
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
        "unreadableSecrets": footer.unreadable_secrets,
        "unreadableSecretNames": footer.unreadable_secret_names,
        "contentBytes": footer.bytes,
        "fileBytes": bytes,
        "blake3": digest.to_string(),
    })
}

fn table(contents: &Contents) -> String {
    let described = as_json(contents);
    let rows = described.as_object().into_iter().flatten();
    let rows = rows.map(|(name, value)| vec![name.clone(), output::cell(value)]).collect();
    output::table(&["FIELD", "VALUE"], rows, &[])
}
