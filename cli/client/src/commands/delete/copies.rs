//! Before a deletion: keep or remove the copies in Storages that it would leave behind.
//!
//! Invariant: files are removed only on an explicit flag or answer, and the object is deleted only once they are gone.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::Args;
use fluvial_kinds::kinds::dataset::{self, IN_USE, UNTRACKED};
use fluvial_kinds::kinds::{DataMigrate, Dataset, MigrateMode};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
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
        let filter = matches!(target.kind, "storage" | "cluster").then_some((target.kind, target.name));
        remove(client, &copies, &sql, filter, timeout).await.with_context(not_deleted).map(drop)
    }
}

/// Removes the copies of one dataset from one Storage, after the same checks as before a deletion.
pub(crate) async fn remove_from(
    client: &Client,
    namespace: &str,
    dataset: &str,
    storage: &str,
    timeout: Duration,
) -> Result<()> {
    let homes = objects::require::<Dataset>(client, namespace, dataset).await?.status.unwrap_or_default().homes;
    let storages: BTreeSet<&str> = homes.iter().map(|home| home.storage.as_str()).collect();
    if !storages.contains(storage) {
        let others = if storages.is_empty() { "none".to_owned() } else { Vec::from_iter(storages).join(", ") };
        bail!("dataset \"{dataset}\" has no copy in Storage \"{}\"; those with one: {others}", output::plain(storage));
    }
    let sql = format!(
        "select namespace, dataset, uri, bytes from homes where namespace = '{namespace}' and dataset = '{dataset}' and \
         storage = '{storage}' order by uri"
    );
    if remove(client, &list(client, &sql).await?, &sql, Some(("storage", storage)), timeout).await? == 0 {
        bail!("the copy in Storage \"{storage}\" is the source of dataset \"{dataset}\" since a cutover, so it stays");
    }
    Ok(())
}

/// Removes the copies that `sql` lists, says so, and returns their number.
async fn remove(
    client: &Client,
    copies: &[Row],
    sql: &str,
    filter: Option<(&str, &str)>,
    timeout: Duration,
) -> Result<usize> {
    let mut removal = Removal { client, filter, sql, timeout, removing: BTreeSet::new() };
    removal.run(copies).await?;
    let removing = removal.removing;
    for copy in copies.iter().filter(|copy| removing.contains(&copy.uri)) {
        eprintln!("removed {} ({})", output::plain(&copy.uri), output::bytes(copy.bytes));
    }
    if removing.iter().any(|uri| Uri::parse(uri).is_ok_and(|uri| uri.is_object_store())) {
        eprintln!(
            "note: a bucket with versioning or soft delete keeps the old versions of these objects, and bills for \
                 them, until a lifecycle rule expires them"
        );
    }
    Ok(removing.len())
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
    let line = fluvial_runtime::spawn_blocking(|| std::io::stdin().lines().next()).await?;
    match line.transpose().context("reading the answer")?.unwrap_or_default().trim() {
        "k" | "keep" => Ok(false),
        "r" | "remove" => Ok(true),
        _ => bail!("cancelled: nothing is deleted"),
    }
}

/// How far a request goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The hub says whether it would take it.
    DryRun,
    /// Sources are scanned, and agents look at the places.
    Check,
    Remove,
}

/// The removal of a target's copies.
struct Removal<'a> {
    client: &'a Client,
    /// The Storage or the cluster that the removal is limited to, as a query parameter.
    filter: Option<(&'a str, &'a str)>,
    sql: &'a str,
    timeout: Duration,
    /// The URIs that are to go. A copy that is its dataset's source is not among them.
    removing: BTreeSet<String>,
}

impl Removal<'_> {
    /// Each stage ends for all datasets before the next begins, so one refusal leaves every copy in place.
    async fn run(&mut self, copies: &[Row]) -> Result<()> {
        let datasets: BTreeSet<_> = copies.iter().map(|copy| (&*copy.namespace, &*copy.dataset)).collect();
        for stage in [Stage::DryRun, Stage::Check, Stage::Remove] {
            for dataset in &datasets {
                self.request(*dataset, stage).await?;
            }
            for dataset in datasets.iter().filter(|_| stage != Stage::DryRun) {
                self.wait(*dataset, stage).await?;
            }
        }
        Ok(())
    }

    async fn request(&mut self, (namespace, name): (&str, &str), stage: Stage) -> Result<()> {
        let option = match stage {
            Stage::DryRun => Some(("dryRun", "All")),
            Stage::Check => Some(("check", "true")),
            Stage::Remove => None,
        };
        let path = format!("{}/copies", objects::path(&Dataset::INFO, namespace, Some(name)));
        let path = client::with_query(&path, self.filter.into_iter().chain(option));
        let call = client::Call { method: Method::DELETE, path: &path, content: None, accept: client::JSON };
        let answer: Accepted =
            serde_json::from_slice(&client::bytes(self.client, call).await?).context("reading the hub's answer")?;
        self.removing.extend(answer.removing);
        Ok(())
    }

    /// Waits until a dataset's copies have passed the checks, or are gone. Copies that must stand in for them are verified.
    async fn wait(&mut self, (namespace, name): (&str, &str), stage: Stage) -> Result<()> {
        let (mut deadline, mut verified) = (Instant::now() + self.timeout, BTreeSet::new());
        let mut pause = POLL_INTERVAL / 8;
        loop {
            let left = list(self.client, self.sql).await.context("the removal of its copies may continue")?;
            let is_left = |copy: &&Row| {
                (&*copy.namespace, &*copy.dataset) == (namespace, name) && self.removing.contains(&copy.uri)
            };
            let row = left.iter().find(is_left);
            // The right to remove copies does not include that to read the dataset.
            let found = objects::require::<Dataset>(self.client, namespace, name).await.ok();
            let status = found.and_then(|found| found.status).unwrap_or_default();
            let spared = status.conditions.iter().find(|it| it.kind == UNTRACKED && it.reason == IN_USE);
            let spared = spared.and_then(|condition| condition.message.split("; ").next()).filter(|_| row.is_none());
            if let Some(why) = spared.filter(|why| self.removing.iter().any(|uri| why.starts_with(&format!("{uri} "))))
            {
                bail!("a copy of dataset {name} is kept: {}", output::plain(why));
            }
            let Some(row) = row else { return Ok(()) };
            let uri = output::plain(&row.uri);
            match status.removal.as_deref() {
                Some(removal @ dataset::Removal { refusal: Some(why), .. }) => {
                    let kept = format!("{uri} of dataset {name} is kept: {}", output::plain(why));
                    // A hub from before `verify` relies on a current copy.
                    let current =
                        status.homes.iter().filter(|it| status.is_current(it) && !self.removing.contains(&it.uri));
                    let current = current.map(|home| &home.storage).filter(|_| why.contains("`fluvial verify"));
                    let storage = removal.verify.iter().chain(current).find(|it| verified.insert((*it).clone()));
                    if let Err(error) = verify(self.client, row, storage.context(kept.clone())?).await {
                        eprintln!("{error:#}");
                    }
                    self.request((namespace, name), stage).await.context(kept)?;
                    deadline = Instant::now() + self.timeout;
                }
                removal if stage == Stage::Check && removal.is_none_or(|it| it.approved_time.is_some()) => {
                    return Ok(());
                }
                _ => {}
            }
            if Instant::now() >= deadline {
                let state = if stage == Stage::Check { "is still being checked" } else { "continues" };
                bail!(
                    "{uri} is still there after {:?}, and its removal {state} (see `fluvial describe dataset {name} -n \
                     {namespace}`): run this command again to finish",
                    self.timeout
                );
            }
            tokio::time::sleep(pause).await;
            pause = POLL_INTERVAL.min(pause * 2);
        }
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
