//! Before a deletion: keep or remove the copies in Storages that it would leave behind.
//!
//! Invariant: files are removed only on an explicit flag or answer, and the object is deleted only once they are gone.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use fluvial_api::kinds::{DataMigrate, Dataset, MigrateMode};
use fluvial_api::resource::Resource as _;
use fluvial_api::uri::Uri;
use http::Method;
use kube::Client;
use serde::Deserialize;
use serde_json::json;
use tokio::time::Instant;

use crate::commands::progress::Progress;
use crate::commands::query::QUERY;
use crate::commands::{migrate, operation};
use crate::{client, objects, output};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// What to do with the copies.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct CopyOptions {
    /// Leave the files of dataset copies in their Storages. The default for scripts; on a terminal you are asked.
    #[arg(long, conflicts_with = "remove_copies")]
    keep_copies: bool,
    /// First remove the dataset copies that the deletion would leave in Storages. Sources are not touched.
    #[arg(long)]
    remove_copies: bool,
}

/// The object that is about to be deleted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target<'a> {
    /// The singular name of its kind.
    pub kind: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
    /// Its path in the API.
    pub path: &'a str,
}

#[derive(Debug, Deserialize)]
struct Row {
    namespace: String,
    dataset: String,
    uri: String,
    bytes: u64,
}

#[derive(Deserialize)]
struct Accepted {
    removing: Vec<String>,
}

impl Target<'_> {
    /// The query for its copies, if objects of its kind have any.
    fn sql(&self) -> Option<String> {
        let equals = |column: &str, value: &str| format!("{column} = '{}'", value.replace('\'', "''"));
        let condition = match self.kind {
            "dataset" => format!("{} and {}", equals("namespace", self.namespace), equals("dataset", self.name)),
            "namespace" | "storage" | "cluster" => equals(self.kind, self.name),
            _ => return None,
        };
        Some(format!("select namespace, dataset, uri, bytes from homes where {condition} order by uri"))
    }
}

impl CopyOptions {
    /// Removes the target's copies if requested, and waits up to `timeout` until they are gone.
    ///
    /// # Errors
    /// If the user cancels, the hub refuses, or the time is up. The target must not be deleted then.
    pub(crate) async fn apply(self, client: &Client, target: Target<'_>, timeout: Duration) -> Result<()> {
        let Some(sql) = target.sql() else {
            if self.remove_copies {
                bail!("--remove-copies is for a dataset, namespace, storage or cluster, not for a {}", target.kind);
            }
            return Ok(());
        };
        let interactive = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        if self.keep_copies || !(self.remove_copies || interactive) {
            return Ok(());
        }
        let copies = list(client, &sql).await?;
        if copies.is_empty() {
            return Ok(());
        }
        // Nothing is removed for a deletion that would be refused. Its warnings that copies stay do not apply yet.
        let path = &client::with_query(target.path, [("dryRun", "All")]);
        client::open(client, client::Call { method: Method::DELETE, path, content: None, accept: client::JSON })
            .await?;
        if !self.remove_copies && !confirm_removal(&copies).await? {
            return Ok(());
        }
        let not_deleted = || format!("{} \"{}\" is not deleted", target.kind, target.name);
        let removing = request_removal(client, target, &copies).await.with_context(not_deleted)?;
        wait(client, target, &sql, &removing, timeout).await.with_context(not_deleted)?;
        for copy in copies.iter().filter(|copy| removing.contains(&copy.uri)) {
            eprintln!("removed {} ({})", output::plain(&copy.uri), output::bytes(copy.bytes));
        }
        if removing.iter().any(|uri| Uri::parse(uri).is_ok_and(|uri| uri.is_object_store())) {
            eprintln!(
                "note: a bucket with versioning or soft delete keeps the old versions of these objects, and bills for \
                 them, until a lifecycle rule expires them"
            );
        }
        Ok(())
    }
}

/// The copies that the caller may see. The hub warns of any others when the object is deleted.
async fn list(client: &Client, sql: &str) -> Result<Vec<Row>> {
    let answer = client::post(client, QUERY, &json!({ "sql": sql })).await.context("listing the copies")?;
    serde_json::from_str(&answer).context("reading the list of copies")
}

/// Whether the user wants the copies removed.
async fn confirm_removal(copies: &[Row]) -> Result<bool> {
    eprintln!("These copies would stay in their Storages:");
    for Row { namespace, dataset, uri, bytes } in copies {
        eprintln!("  {namespace}/{dataset}: {} ({})", output::plain(uri), output::bytes(*bytes));
    }
    eprint!("[k]eep the files, [r]emove them permanently, or [c]ancel? ");
    let line = fluvial_seams::spawn_blocking(|| std::io::stdin().lines().next()).await?;
    match line.transpose().context("reading the answer")?.unwrap_or_default().trim() {
        "k" | "keep" => Ok(false),
        "r" | "remove" => Ok(true),
        _ => bail!("cancelled: nothing is deleted"),
    }
}

/// Returns the URIs that are to be removed. A mirror that is its dataset's source is not among them.
async fn request_removal(client: &Client, target: Target<'_>, copies: &[Row]) -> Result<BTreeSet<String>> {
    let mut removing = BTreeSet::new();
    let datasets: BTreeSet<_> = copies.iter().map(|copy| (&copy.namespace, &copy.dataset)).collect();
    let filter = matches!(target.kind, "storage" | "cluster").then_some((target.kind, target.name));
    // A dry run over all datasets first: one refusal leaves every copy in place.
    for dry_run in [Some(("dryRun", "All")), None] {
        for (namespace, name) in &datasets {
            let path = format!("{}/copies", objects::path(&Dataset::INFO, namespace, Some(name.as_str())));
            let path = client::with_query(&path, filter.into_iter().chain(dry_run));
            let call = client::Call { method: Method::DELETE, path: &path, content: None, accept: client::JSON };
            let answer: Accepted =
                serde_json::from_slice(&client::bytes(client, call).await?).context("reading the hub's answer")?;
            removing.extend(answer.removing);
        }
    }
    Ok(removing)
}

async fn wait(
    client: &Client,
    target: Target<'_>,
    sql: &str,
    removing: &BTreeSet<String>,
    timeout: Duration,
) -> Result<()> {
    let (mut deadline, mut verified) = (Instant::now() + timeout, BTreeSet::new());
    loop {
        let left = list(client, sql).await.context("the removal of its copies continues")?;
        let Some(row @ Row { namespace, dataset, uri, .. }) = left.iter().find(|copy| removing.contains(&copy.uri))
        else {
            return Ok(());
        };
        // The right to remove copies does not include that to read the dataset.
        let found = objects::require::<Dataset>(client, namespace, dataset).await.ok();
        let status = found.and_then(|found| found.status).unwrap_or_default();
        if let Some(why) = status.removal.as_ref().and_then(|removal| removal.refusal.as_ref()) {
            let kept = format!("{} of dataset {dataset} is kept: {}", output::plain(uri), output::plain(why));
            let mut others =
                status.homes.iter().filter(|home| status.is_current(home) && !removing.contains(&home.uri));
            let other = others.find(|home| verified.insert(home.uri.clone())).context(kept.clone())?;
            verify(client, row, &other.storage).await.context(kept)?;
            request_removal(client, target, std::slice::from_ref(row)).await?;
            deadline = Instant::now() + timeout;
        }
        if Instant::now() >= deadline {
            bail!(
                "{} is still there after {timeout:?}, and its removal continues (see `fluvial describe dataset \
                 {dataset} -n {namespace}`): run this command again to finish",
                output::plain(uri)
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Has a copy that stays read, so that the hub can rely on it in place of the source.
async fn verify(client: &Client, Row { namespace, dataset, .. }: &Row, storage: &str) -> Result<()> {
    eprintln!("verifying the copy of {dataset} in Storage {storage}, which is to stay");
    let mut request = DataMigrate::new(namespace, "", migrate::spec(dataset, Some(storage), None, MigrateMode::Verify));
    request.metadata.generate_name = format!("{dataset}-");
    let (name, _) = operation::make(client, &request).await?;
    let ended = migrate::follow(client, namespace, &name, operation::DAY, &mut Progress::stderr()).await?;
    eprintln!("{}", output::plain(&ended.operation.message));
    Ok(())
}
