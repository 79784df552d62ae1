//! Handles the copies that deleting a dataset, namespace, Storage or cluster would leave behind: they are kept or
//! removed first.
//!
//! Invariant: files are removed only if the user asks for that by a flag or at the prompt, and the object is deleted
//! only after the files are gone.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use fluvial_base::helpers::quoting::sql_literal;
use fluvial_base::helpers::text;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display;
use fluvial_kinds::kinds::data::dataset::{self, Dataset};
use fluvial_kinds::kinds::operations::datamigrate::{DataMigrate, MigrateMode};
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::uri::Uri;
use http::Method;
use kube::Client;
use serde::Deserialize;
use serde_json::json;

use crate::commands::common::progress::Progress;
use crate::commands::common::{migration, operation};
use crate::commands::objects::query::QUERY;
use crate::wait::{self, Check};
use crate::{client, objects, output};

/// What to do with the copies.
#[derive(Debug, Clone, Copy, Default, Args)]
pub(crate) struct CopyOptions {
    /// Leave the files of dataset copies in their Storages. The default for scripts; on a terminal you are asked.
    #[arg(long, conflicts_with = "remove_copies")]
    keep_copies: bool,
    /// First remove the dataset copies that the deletion would leave in Storages. Sources are not touched.
    #[arg(long)]
    remove_copies: bool,
    /// Go on even if the last copy of a version is lost.
    #[arg(long)]
    allow_loss: bool,
}

/// The object that is about to be deleted.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target<'a> {
    /// The singular name of the object's kind.
    pub kind: &'a str,
    pub namespace: &'a str,
    pub name: &'a str,
    /// The object's API path.
    pub path: &'a str,
}

/// One copy of a dataset, as a row of the SQL table `homes`.
#[derive(Debug, Deserialize)]
struct Row {
    namespace: String,
    dataset: String,
    uri: String,
    bytes: u64,
}

/// The hub's response to a request for removal, with the URIs of the copies that it agrees to remove.
#[derive(Deserialize)]
struct Accepted {
    removing: Vec<String>,
    /// The last copies that are known to go with them.
    lost: Option<String>,
}

impl<'a> Target<'a> {
    /// The SQL query that lists the object's copies from `homes`, the table of dataset copies. `None` for a kind that
    /// has no copies.
    fn sql(self) -> Option<String> {
        let equals = |column: &str, value: &str| format!("{column} = {}", sql_literal(value));
        let condition = match self.kind {
            "dataset" => format!("{} and {}", equals("namespace", self.namespace), equals("dataset", self.name)),
            "namespace" | "storage" | "cluster" => equals(self.kind, self.name),
            _ => return None,
        };
        Some(format!("select namespace, dataset, uri, bytes from homes where {condition} order by uri"))
    }

    /// The Storage or the cluster that the removal of its copies is limited to, as a query parameter.
    fn filter(self) -> Option<(&'a str, &'a str)> {
        matches!(self.kind, "storage" | "cluster").then_some((self.kind, self.name))
    }

    /// Prints the hub's warnings about what goes with the object.
    async fn preview(self, client: &Client) -> Result<()> {
        client::delete(client, &client::with_query(self.path, [("dryRun", "All"), ("preview", "true")])).await?;
        Ok(())
    }
}

impl CopyOptions {
    /// Adds the parameter `allowLoss` to the `path` of a DELETE request. When it is false, the hub refuses a deletion
    /// that would lose the last copy of a version.
    pub(crate) fn guarded(self, path: &str) -> String {
        client::with_query(path, [("allowLoss", if self.allow_loss { "true" } else { "false" })])
    }

    /// Fails if the hub would refuse to delete the object at `path`. Prints no warnings.
    pub(crate) async fn try_out(self, client: &Client, path: &str) -> Result<()> {
        let path = &format!("{}&dryRun=All", self.guarded(path));
        client::open(client, client::Call { method: Method::DELETE, path, content: None, accept: client::JSON })
            .await?;
        Ok(())
    }

    /// The query for the copies of `target`; `None` if its kind has none, in which case `--remove-copies` is an error.
    fn sql(self, target: Target<'_>) -> Result<Option<String>> {
        let sql = target.sql();
        if sql.is_none() && self.remove_copies {
            bail!("--remove-copies is for a dataset, namespace, storage or cluster, not for a {}", target.kind);
        }
        Ok(sql)
    }

    /// Fails if the hub would refuse to delete `target` once its copies are gone. What a Storage would lose is checked
    /// by the removal of its copies, which can verify those that stay.
    async fn try_out_without_copies(self, client: &Client, target: Target<'_>) -> Result<()> {
        Self { allow_loss: self.allow_loss || target.kind == "storage", ..self }.try_out(client, target.path).await
    }

    /// A dry run of `--remove-copies`: prints what would be removed, lost and taken along. Returns false, and prints
    /// nothing, if no copy is to be removed.
    pub(crate) async fn try_removal(self, client: &Client, target: Target<'_>) -> Result<bool> {
        let Some(sql) = self.sql(target)?.filter(|_| self.remove_copies) else { return Ok(false) };
        let copies = list(client, &sql).await?;
        if copies.is_empty() {
            return Ok(false);
        }
        target.preview(client).await?;
        self.try_out_without_copies(client, target).await?;
        let (filter, allow_loss) = (target.filter(), self.allow_loss);
        let mut removal =
            Removal { client, filter, allow_loss, sql: &sql, timeout: Duration::ZERO, removing: BTreeSet::new() };
        let datasets: BTreeSet<_> = copies.iter().map(|copy| (&*copy.namespace, &*copy.dataset)).collect();
        for dataset in datasets {
            if let Some(lost) = removal.request(dataset, Stage::DryRun).await? {
                eprintln!("warning: this would lose {}", text::plain(&lost));
            }
        }
        for copy in copies.iter().filter(|copy| removal.removing.contains(&copy.uri)) {
            eprintln!("would remove {} ({})", text::plain(&copy.uri), display::human_bytes(copy.bytes));
        }
        Ok(true)
    }

    /// Removes the dataset copies of `target` if the user asks for that by flag or at the prompt, and waits up to
    /// `timeout` until they are gone.
    ///
    /// # Errors
    /// If the user cancels, the hub refuses, or the time is up. The target must not be deleted then.
    pub(crate) async fn apply(self, client: &Client, target: Target<'_>, timeout: Duration) -> Result<()> {
        let Some(sql) = self.sql(target)? else { return Ok(()) };
        let is_interactive = std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        let may_remove = self.remove_copies || is_interactive;
        if self.keep_copies || !may_remove {
            return Ok(());
        }
        let copies = list(client, &sql).await?;
        if copies.is_empty() {
            return Ok(());
        }
        // Dry-run the deletion first, so that no copy is removed if the hub would refuse it. The hub's warnings that
        // copies stay are not printed, since the copies may yet be removed.
        self.try_out_without_copies(client, target).await?;
        if !self.remove_copies {
            target.preview(client).await?;
            if !confirm_removal(&copies).await? {
                return Ok(());
            }
        }
        let failure_context = || format!("{} \"{}\" is not deleted", target.kind, target.name);
        remove(client, &copies, &sql, (target.filter(), self.allow_loss), timeout)
            .await
            .with_context(failure_context)
            .map(drop)
    }
}

/// Removes the copies of one dataset from one Storage, after the same checks as before a deletion.
pub(crate) async fn remove_from(
    client: &Client,
    namespace: &str,
    dataset: &str,
    storage: &str,
    allow_loss: bool,
    timeout: Duration,
) -> Result<()> {
    let copies = objects::require::<Dataset>(client, namespace, dataset).await?.status.unwrap_or_default().homes;
    let storages: BTreeSet<&str> = copies.iter().map(|copy| copy.storage.as_str()).collect();
    if !storages.contains(storage) {
        let storage_list = if storages.is_empty() { "none".to_owned() } else { Vec::from_iter(storages).join(", ") };
        bail!(
            "dataset \"{dataset}\" has no copy in Storage \"{}\"; those with one: {storage_list}",
            text::plain(storage)
        );
    }
    let sql = format!(
        "select namespace, dataset, uri, bytes from homes where namespace = '{namespace}' and dataset = '{dataset}' and \
         storage = '{storage}' order by uri"
    );
    let options = (Some(("storage", storage)), allow_loss);
    let removed_count = remove(client, &list(client, &sql).await?, &sql, options, timeout).await?;
    if removed_count == 0 {
        bail!("the copy in Storage \"{storage}\" is the source of dataset \"{dataset}\" since a cutover, so it stays");
    }
    Ok(())
}

/// Removes `copies`, prints each removed one, and returns their number. `sql` lists the copies that are still there.
///
/// `filter` is the kind and name of the Storage or cluster that the removal is limited to.
async fn remove(
    client: &Client,
    copies: &[Row],
    sql: &str,
    (filter, allow_loss): (Option<(&str, &str)>, bool),
    timeout: Duration,
) -> Result<usize> {
    let mut removal = Removal { client, filter, allow_loss, sql, timeout, removing: BTreeSet::new() };
    removal.run(copies).await?;
    let removing = removal.removing;
    for copy in copies.iter().filter(|copy| removing.contains(&copy.uri)) {
        eprintln!("removed {} ({})", text::plain(&copy.uri), display::human_bytes(copy.bytes));
    }
    if removing.iter().any(|uri| Uri::parse(uri).is_ok_and(|uri| uri.is_object_store())) {
        eprintln!(
            "note: a bucket with versioning or soft delete keeps the old versions of these objects, and bills for \
                 them, until a lifecycle rule expires them"
        );
    }
    Ok(removing.len())
}

/// Lists the copies that the user may see. The hub warns of the other copies when the object is deleted.
async fn list(client: &Client, sql: &str) -> Result<Vec<Row>> {
    let answer = client::post(client, QUERY, &json!({ "sql": format!("/* sqlite */ {sql}") }))
        .await
        .context("listing the copies")?;
    serde_json::from_str(&answer).context("reading the list of copies")
}

/// Asks on the terminal whether the copies are to be removed. Fails if the user cancels.
async fn confirm_removal(copies: &[Row]) -> Result<bool> {
    eprintln!("These copies would stay in their Storages:");
    for Row { namespace, dataset, uri, bytes } in copies {
        eprintln!("  {namespace}/{dataset}: {} ({})", text::plain(uri), display::human_bytes(*bytes));
    }
    match output::ask("[k]eep the files, [r]emove them permanently, or [c]ancel?").await?.as_str() {
        "k" | "keep" => Ok(false),
        "r" | "remove" => Ok(true),
        _ => bail!("cancelled: nothing is deleted"),
    }
}

/// The stages of a removal, in their order.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    /// The hub only says whether it would accept the request.
    DryRun,
    /// Sources are scanned and agents check the copies' locations, but nothing is removed yet.
    Check,
    Remove,
}

/// The removal of a target's copies.
struct Removal<'a> {
    client: &'a Client,
    /// The Storage or the cluster that the removal is limited to, as a query parameter.
    filter: Option<(&'a str, &'a str)>,
    allow_loss: bool,
    sql: &'a str,
    timeout: Duration,
    /// The URIs of the copies that the hub has agreed to remove. A copy that has become its dataset's source is not
    /// among them.
    removing: BTreeSet<String>,
}

impl Removal<'_> {
    /// Runs the stages. All datasets finish a stage before the next begins, so a refusal in the checks leaves every
    /// copy in place.
    async fn run(&mut self, copies: &[Row]) -> Result<()> {
        let datasets: BTreeSet<_> = copies.iter().map(|copy| (&*copy.namespace, &*copy.dataset)).collect();
        for stage in [Stage::DryRun, Stage::Check, Stage::Remove] {
            for dataset in &datasets {
                self.request(*dataset, stage).await?;
            }
            if stage != Stage::DryRun {
                for dataset in &datasets {
                    self.wait(*dataset, stage).await?;
                }
            }
        }
        Ok(())
    }

    /// Requests one stage of the removal for a dataset, and records which copies the hub agrees to remove. Returns
    /// the last copies that are known to go with them.
    async fn request(&mut self, (namespace, name): (&str, &str), stage: Stage) -> Result<Option<String>> {
        let option = match stage {
            Stage::DryRun => Some(("dryRun", "All")),
            Stage::Check => Some(("check", "true")),
            Stage::Remove => None,
        };
        let path = format!("{}/copies", objects::path(&Dataset::INFO, namespace, Some(name)));
        let loss = self.allow_loss.then_some(("allowLoss", "true"));
        let path = client::with_query(&path, self.filter.into_iter().chain(option).chain(loss));
        let call = client::Call { method: Method::DELETE, path: &path, content: None, accept: client::JSON };
        let answer: Accepted =
            serde_json::from_slice(&client::bytes(self.client, call).await?).context("reading the hub's answer")?;
        self.removing.extend(answer.removing);
        Ok(answer.lost)
    }

    /// Waits until a dataset's copies have passed the checks or, in the last stage, are gone. If the hub first wants a
    /// remaining copy verified, runs that verification and repeats the request.
    async fn wait(&mut self, (namespace, name): (&str, &str), stage: Stage) -> Result<()> {
        let mut verified = BTreeSet::new();
        // Each verification starts a new wait, with the whole timeout.
        while self.wait_once((namespace, name), stage, &mut verified).await? == Waited::Verified {}
        Ok(())
    }

    /// Waits until a stage of the removal is over. If the hub refuses the removal until a remaining copy is verified,
    /// verifies one and repeats the request. `tried_storages` names the Storages that were already tried.
    async fn wait_once(
        &mut self,
        (namespace, name): (&str, &str),
        stage: Stage,
        tried_storages: &mut BTreeSet<String>,
    ) -> Result<Waited> {
        let timeout = self.timeout;
        let mut uri = format!("a copy of dataset {name}");
        let wait_result = wait::until(timeout, async |_| {
            let listed_copies = list(self.client, self.sql).await.context("the removal of its copies may continue")?;
            let is_being_removed = |copy: &&Row| {
                (&*copy.namespace, &*copy.dataset) == (namespace, name) && self.removing.contains(&copy.uri)
            };
            let row = listed_copies.iter().find(is_being_removed);
            // A user who may remove copies may still lack the right to read the dataset.
            let stored_dataset = objects::require::<Dataset>(self.client, namespace, name).await.ok();
            let status = stored_dataset.and_then(|stored_dataset| stored_dataset.status).unwrap_or_default();
            // None of the dataset's copies is listed any more. They were removed, unless the hub has only stopped
            // tracking one and has kept its files because they are in use.
            let Some(row) = row else {
                return match status.untracked.first() {
                    Some(copy) if copy.reason == Reason::InUse && self.removing.contains(&copy.uri) => {
                        bail!("a copy of dataset {name} is kept: {}", text::plain(&copy.message))
                    }
                    _ => Ok(Check::Done(Waited::Ended)),
                };
            };
            uri = text::plain(&row.uri);
            match status.removal.as_deref() {
                // The hub refuses the removal: verify a copy that will stay, then ask again.
                Some(removal @ dataset::Removal { refusal: Some(why), .. }) => {
                    let refusal_message = format!("{uri} of dataset {name} is kept: {}", text::plain(why));
                    // Each Storage is tried only once. When none is left, the refusal is final.
                    let storage = removal.verify.iter().find(|storage| tried_storages.insert((*storage).clone()));
                    if let Err(error) = verify(self.client, row, storage.context(refusal_message.clone())?).await {
                        eprintln!("{error:#}");
                    }
                    self.request((namespace, name), stage).await.context(refusal_message)?;
                    Ok(Check::Done(Waited::Verified))
                }
                // The checks are over: the hub has approved the removal, or has none pending.
                removal if stage == Stage::Check && removal.is_none_or(|removal| removal.approved_time.is_some()) => {
                    if let Some(loss) = removal.and_then(|removal| removal.loss.as_deref()) {
                        eprintln!("warning: {} is given up", text::plain(loss));
                    }
                    Ok(Check::Done(Waited::Ended))
                }
                _ => Ok(Check::QUIET),
            }
        })
        .await?;
        let state = if stage == Stage::Check { "is still being checked" } else { "continues" };
        wait_result.map_err(|why| {
            anyhow!(
                "{uri} is still there after {timeout:?}{why}, and its removal {state} (see `fluvial describe dataset {name} -n \
                 {namespace}`): run this command again to finish"
            )
        })
    }
}

/// How a wait for a removal has ended.
#[derive(PartialEq, Eq)]
enum Waited {
    /// The stage is over.
    Ended,
    /// A remaining copy was verified, and the removal was requested again.
    Verified,
}

/// Verifies the dataset's copy in `storage`, a copy that is not being removed. The hub can then rely on that copy
/// instead of the source.
async fn verify(client: &Client, Row { namespace, dataset, .. }: &Row, storage: &str) -> Result<()> {
    eprintln!("verifying the copy of {dataset} in Storage {storage}, which is to stay");
    let mut request =
        DataMigrate::new(namespace, "", migration::spec(dataset, Some(storage), None, MigrateMode::Verify));
    request.metadata.generate_name = format!("{dataset}-");
    let name = operation::make(client, &request).await?.name;
    let ended = migration::follow(client, namespace, &name, operation::DAY, &mut Progress::stderr()).await?;
    eprintln!("{}", text::plain(&ended.operation.message));
    Ok(())
}
