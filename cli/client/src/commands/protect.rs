//! `fluvial protect`: creates or changes a CopyRule, or shows what it would do.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use fluvial_kinds::display::amount;
use fluvial_kinds::kinds::copyrule::{DatasetPlan, RETRY_REQUESTED, RulePlan};
use fluvial_kinds::kinds::{
    CopyRule, CopyRuleSpec, DataMigrate, DataMigrateSpec, Dataset, DatasetChoice, MigrateMode, Storage, StorageChoice,
    StorageRef,
};
use fluvial_kinds::meta::{Condition, ConditionStatus, ObjectMeta};
use fluvial_kinds::readiness::READY;
use fluvial_kinds::resource::Resource as _;
use fluvial_kinds::selector::LabelSelector;
use http::Method;
use kube::Client;
use serde_json::{Value, json};

use super::migrate;
use super::operation::{self, DAY};
use super::options::Options;
use super::places::{self, Registrar, Resolved};
use super::progress::Progress;
use crate::args::{Namespace, duration};
use crate::client::{self, JSON, MERGE_PATCH};
use crate::kinds::in_path;
use crate::location::is_location;
use crate::wait::{WaitReason, interruptible};
use crate::{objects, output};

/// The maximum number of datasets for which the command explains why the rule cannot be met.
const EXPLAINED: usize = 3;
const NAMED_LOSSES: usize = 10;

#[derive(Debug, Args)]
pub struct Arguments {
    /// The datasets, folders or URIs to protect.
    #[arg(value_name = "SOURCE", required_unless_present = "dataset_selector")]
    datasets: Vec<String>,
    /// Also the datasets with these labels, such as tier=gold, now and later.
    #[arg(short = 'l', long, visible_alias = "selector", value_name = "LABELS", value_parser = LabelSelector::parse)]
    dataset_selector: Option<LabelSelector>,
    /// How many copies to keep beside the source, each in another Storage. Default: one for each --to.
    #[arg(long, value_name = "N", required_unless_present = "to")]
    copies: Option<u32>,
    /// Keep no two copies in the same cloud, region, zone or cluster, or with the same value of this label.
    #[arg(long, value_name = "KEY")]
    spread_by: Option<String>,
    /// A Storage, folder or URI to choose from; repeat it for more. Default: all Storages. With a folder or a URI at either
    /// end, the command waits, and starts a local fleet if none is configured.
    #[arg(long, visible_alias = "storage", value_name = "TARGET")]
    to: Vec<String>,
    #[command(flatten)]
    options: Options,
    /// Choose from the Storages with these labels.
    #[arg(long, value_name = "LABELS", value_parser = LabelSelector::parse)]
    storage_selector: Option<LabelSelector>,
    /// Replace a copy that has been unreachable for this long. Default: 1h.
    #[arg(long, value_name = "DURATION")]
    replace_after: Option<String>,
    /// Read, check and repair each copy this often. Default: 7d.
    #[arg(long, value_name = "DURATION")]
    verify_every: Option<String>,
    /// The pause between two listings of a source. Default: from 10s to 10m, longer while nothing changes.
    #[arg(long, value_name = "DURATION")]
    interval: Option<String>,
    /// Keep earlier versions for this long, thinned to about ten restore points; 0 keeps none. Default: 7d.
    #[arg(long, value_name = "DURATION")]
    keep: Option<String>,
    /// Where one store has both ends, have it copy the objects that its own checksums can prove. They get no digests.
    #[arg(long)]
    server_side: bool,
    /// The rule's name; one that exists is replaced. Default: that of the dataset, or of the labels.
    #[arg(long)]
    name: Option<String>,
    /// Only show which Storages would be chosen, and the cost.
    #[arg(long, conflicts_with = "wait")]
    dry_run: bool,
    /// Wait until all copies are complete; exit with 1 if the rule cannot be met.
    #[arg(long)]
    wait: bool,
    /// How long to wait; the rule stays afterwards. Default: 24h.
    #[arg(long, value_parser = duration)]
    timeout: Option<Duration>,
    #[command(flatten)]
    namespace: Namespace,
    #[arg(short, long, value_enum, default_value_t)]
    output: output::Form,
}

/// The default name of a rule for these datasets. It is deterministic, so repeating a command updates the same rule.
fn default_name(datasets: &DatasetChoice) -> String {
    match (&datasets.names[..], &datasets.selector) {
        ([only], None) => only.clone(),
        (names, selector) => {
            let labels = selector.iter().flat_map(|it| &it.match_labels).flat_map(|(key, value)| [key, value]);
            let words =
                names.iter().take(1).chain(labels).map(|word| word.replace(|c: char| !c.is_ascii_alphanumeric(), ""));
            let words: String = words.filter(|word| !word.is_empty()).map(|word| word.to_lowercase() + "-").collect();
            let hash = fluvial_base::manifest::short_hash(&serde_json::json!(datasets).to_string(), 5);
            format!("{words:.50}{hash}")
        }
    }
}

impl Arguments {
    /// Whether any source or target is a folder or a URI.
    pub(crate) fn has_locations(&self) -> bool {
        self.datasets.iter().chain(&self.to).any(|text| is_location(text))
    }

    pub(crate) const fn is_dry_run(&self) -> bool {
        self.dry_run
    }

    fn copies(&self) -> u32 {
        self.copies.unwrap_or_else(|| u32::try_from(self.to.len()).unwrap_or(u32::MAX))
    }
}

pub(crate) async fn run(kubeconfig: Option<PathBuf>, mut arguments: Arguments) -> Result<()> {
    let client = client::connect(kubeconfig).await?;
    let namespace = &in_path("namespace", arguments.namespace.of(&client))?.to_owned();
    places::refuse_bare_folders(&client, namespace, &arguments.datasets, &arguments.to).await?;
    if arguments.has_locations() {
        return Box::pin(protect_locations(&client, namespace, &mut arguments)).await;
    }
    ensure!(
        arguments.options.is_empty(),
        "options are for URIs: see `fluvial dataset set-source` and `fluvial storage set`"
    );
    for dataset in arguments.datasets.iter().filter(|name| !name.contains('@')) {
        objects::check_exists::<Dataset>(&client, namespace, dataset).await?;
    }
    Box::pin(apply(&client, namespace, &arguments)).await
}

/// Registers the locations and creates the rule. A rule cannot name a path, but keeps the copies that exist, so a
/// sync first puts the copies at the requested paths.
async fn protect_locations(client: &Client, namespace: &str, arguments: &mut Arguments) -> Result<()> {
    let mut registrar = Registrar::new(client, namespace, arguments.options.sorted()?, arguments.dry_run).await?;
    let is_single = arguments.datasets.len() == 1 && arguments.dataset_selector.is_none();
    let prepared = async {
        let Resolved { datasets, mut storages } =
            registrar.resolve(&arguments.datasets, &arguments.to, is_single).await?;
        (arguments.datasets, arguments.to) = (datasets, storages.iter().map(|it| it.name.clone()).collect());
        storages.retain(|storage| is_single && !storage.path.is_empty() && !arguments.dry_run);
        storages.truncate(arguments.copies() as usize);
        if storages.is_empty() {
            return registrar.wait_for_scans().await;
        }
        registrar.while_readable(first_sync(client, namespace, arguments, storages)).await
    };
    if let Err(error) = Box::pin(prepared).await {
        Box::pin(registrar.remove_unused()).await;
        return Err(error);
    }
    arguments.wait = !arguments.dry_run;
    let outcome = Box::pin(apply(client, namespace, arguments)).await;
    if arguments.dry_run {
        Box::pin(registrar.remove_unused()).await;
    }
    outcome
}

/// Syncs the only dataset to those of the Storages that have no copy of it yet.
async fn first_sync(client: &Client, namespace: &str, arguments: &Arguments, storages: Vec<StorageRef>) -> Result<()> {
    let name = arguments.datasets.concat();
    let homes = objects::require::<Dataset>(client, namespace, &name).await?.status.unwrap_or_default().homes;
    let mut missing = Vec::new();
    for storage in storages {
        match homes.iter().find(|home| home.mirror && home.storage == storage.name) {
            None => missing.push(storage),
            Some(home) if storage.path == "/" || home.uri.ends_with(&format!("/{}", storage.path)) => {}
            Some(home) => eprintln!("warning: a rule has one copy in Storage {}, and keeps {}", storage.name, home.uri),
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let spec = migrate::spec_with_paths(&name, missing, MigrateMode::Sync);
    let (spec, within) =
        (DataMigrateSpec { server_side: arguments.server_side, ..spec }, arguments.timeout.unwrap_or(DAY));
    let mut request = DataMigrate::new(namespace, "", spec);
    request.metadata.generate_name = format!("{name}-");
    let name = operation::make(client, &request).await?.name;
    migrate::complete(&name, &migrate::follow(client, namespace, &name, within, &mut Progress::stderr()).await?)
}

/// Stores the rule or shows its plan. Any locations in the arguments have been replaced by names.
async fn apply(client: &Client, namespace: &str, arguments: &Arguments) -> Result<()> {
    let spec = CopyRuleSpec {
        datasets: DatasetChoice { names: arguments.datasets.clone(), selector: arguments.dataset_selector.clone() },
        copies: arguments.copies(),
        storages: StorageChoice { names: arguments.to.clone(), selector: arguments.storage_selector.clone() },
        spread_by: arguments.spread_by.clone().unwrap_or_default(),
        replace_after: arguments.replace_after.clone(),
        verify_every: arguments.verify_every.clone(),
        interval: arguments.interval.clone(),
        keep: arguments.keep.clone(),
        server_side: arguments.server_side,
    };
    for storage in &spec.storages.names {
        objects::check_exists::<Storage>(client, "", storage).await?;
    }
    let name = arguments.name.clone().unwrap_or_else(|| default_name(&spec.datasets));
    let mut rule = CopyRule::new(namespace, &name, spec);
    let path =
        objects::path(&CopyRule::INFO, namespace, Some(in_path("rule", name.split('@').next().unwrap_or_default())?));
    if arguments.dry_run {
        let plan = plan(client, &path, &rule).await?;
        return match arguments.output {
            output::Form::Table => show_plan(&objects::decode_answer(&plan)?),
            form => output::value(&plan, form),
        };
    }
    let Stored { object: stored, outcome } = store(client, &path, &mut rule).await?;
    let is_table = arguments.output == output::Form::Table;
    if is_table {
        output::print(&format!("copyrule.fluvial.io/{name} {outcome}"))?;
    }
    if !arguments.wait {
        // Ignore errors: a user who may not see the plan can still find the problems in the rule's status.
        let planned = plan(client, &path, &rule).await.and_then(|plan| objects::decode_answer(&plan));
        planned.iter().flat_map(problems).for_each(|line| eprintln!("warning: {line}"));
        return if is_table { Ok(()) } else { output::value(&stored, arguments.output) };
    }
    let rule = objects::decode::<CopyRule>(&stored)?;
    let waiting = wait(client, &rule, arguments.timeout.unwrap_or(DAY));
    let met = interruptible(&format!("copyrule {name}"), waiting).await?;
    if is_table {
        output::print(&summary(client, &met).await)
    } else {
        output::value(&met.to_value()?, arguments.output)
    }
}

async fn plan(client: &Client, path: &str, rule: &CopyRule) -> Result<Value> {
    Ok(client::write(client, Method::POST, &format!("{path}/plan"), Some((JSON, &rule.to_value()?))).await?)
}

/// Says why a rule cannot be met, for the first few datasets.
fn problems(plan: &RulePlan) -> Vec<String> {
    let line =
        |item: &DatasetPlan| Some(format!("{}: the rule cannot be met: {}", item.dataset, item.problem.as_ref()?));
    plan.items.iter().filter_map(line).take(EXPLAINED).map(|line| output::plain(&line)).collect()
}

/// One line for each copy that the rule would remove, and for each dataset that would lose restore points.
fn losses(plan: &RulePlan) -> Vec<String> {
    let mut lines = Vec::new();
    for DatasetPlan { dataset, removes, expiring_restore_points: expiring, .. } in &plan.items {
        if !removes.is_empty() {
            let storages = removes.join(", ");
            lines.push(format!("{dataset}: the rule removes its copy in {storages}, once the others are verified"));
        }
        if *expiring > 0 {
            let points = output::count(*expiring, "restore point", "restore points");
            lines.push(format!("{dataset}: the rule gives up {points}"));
        }
    }
    let more = lines.len().saturating_sub(NAMED_LOSSES);
    lines.truncate(NAMED_LOSSES);
    if more > 0 {
        lines.push(format!("and {more} more; --dry-run -o json lists them"));
    }
    lines.iter().map(|line| output::plain(line)).collect()
}

/// A rule as the hub has stored it.
struct Stored {
    object: Value,
    /// The word for the user: `created`, `configured` or `unchanged`.
    outcome: &'static str,
}

/// Creates the rule, or replaces the spec of the one that exists.
async fn store(client: &Client, path: &str, rule: &mut CopyRule) -> Result<Stored> {
    const ATTEMPTS: usize = 8;
    let (namespace, name) = (rule.metadata.namespace.clone(), rule.metadata.name.clone());
    for attempt in 1.. {
        let known = if name.contains('@') { None } else { objects::get::<CopyRule>(client, &namespace, &name).await? };
        let (method, path, outcome) = match &known {
            Some(known) if known.spec == rule.spec => {
                return Ok(Stored { object: known.to_value()?, outcome: "unchanged" });
            }
            Some(_) => (Method::PUT, path.to_owned(), "configured"),
            None => (Method::POST, objects::path(&CopyRule::INFO, &namespace, None), "created"),
        };
        if known.is_some() && attempt == 1 {
            // Ignore errors: a user who may not see the plan may still change the rule.
            let planned = plan(client, &path, rule).await.and_then(|plan| objects::decode_answer(&plan));
            planned.iter().flat_map(losses).for_each(|line| eprintln!("warning: {line}"));
        }
        if let Some(known) = known {
            rule.metadata = known.metadata;
        }
        match client::write(client, method, &path, Some((JSON, &rule.to_value()?))).await {
            // The hub has updated the rule's status meanwhile, so read the rule again and retry.
            Err(failure) if failure.code() == Some(409) && attempt < ATTEMPTS => {}
            written => return Ok(Stored { object: written?, outcome }),
        }
    }
    bail!("rule \"{name}\" keeps changing")
}

/// The rule's condition `Ready`, if it describes the rule's present generation.
fn readiness(rule: &CopyRule) -> Option<&Condition> {
    let status = rule.status.as_ref().filter(|status| status.observed_generation == rule.metadata.generation)?;
    status.conditions.iter().find(|condition| condition.kind == READY)
}

/// Waits until the rule is met, or until the hub says that a user must act.
async fn wait(client: &Client, rule: &CopyRule, limit: Duration) -> Result<CopyRule> {
    let ObjectMeta { namespace, name, .. } = &rule.metadata;
    if readiness(rule).is_some_and(|ready| ready.status != ConditionStatus::True) {
        // The user may have removed an obstacle since the hub last tried.
        let patch = json!({ "metadata": { "annotations": { RETRY_REQUESTED: jiff::Timestamp::now().to_string() } } });
        let path = objects::path(&CopyRule::INFO, namespace, Some(name));
        match client::write(client, Method::PATCH, &path, Some((MERGE_PATCH, &patch))).await {
            Err(failure) if failure.code() != Some(403) => return Err(failure.into()),
            _ => {}
        }
    }
    let mut reason = WaitReason::new();
    let judge = |rule: Option<CopyRule>| {
        let rule = rule.with_context(|| format!("rule \"{name}\" was deleted meanwhile"))?;
        let Some(ready) = readiness(&rule) else { return Ok(None) };
        if ready.status == ConditionStatus::True {
            return Ok(Some(rule));
        }
        if ready.reason != "Copying" {
            bail!("rule \"{name}\" is not met, and stays in force: {}", output::plain(&ready.message));
        }
        reason.update(&ready.message);
        Ok(None)
    };
    objects::until(client, namespace, name, limit, &format!("rule \"{name}\""), judge).await
}

/// The closing line for a rule that is met: how many copies it keeps and, for a single dataset, where.
async fn summary(client: &Client, rule: &CopyRule) -> String {
    let (datasets, copies) =
        (rule.status.as_ref().map_or(0, |it| it.protected), output::count(rule.spec.copies.into(), "copy", "copies"));
    if datasets == 1
        && let Some(name) = rule.spec.datasets.names.first()
        && let Ok(Some(Dataset { status: Some(status), .. })) =
            objects::get(client, &rule.metadata.namespace, name).await
        && let Some(state) = status.protection.iter().flat_map(|it| &it.rules).find(|it| it.rule == rule.metadata.name)
    {
        return format!(
            "{name}: {copies} of version {}, in {}",
            status.version,
            output::plain(&state.storages.join(", "))
        );
    }
    format!("{}: {copies} each", output::count(datasets, "dataset", "datasets"))
}

fn keep_text(seconds: u32) -> String {
    const DAY_SECONDS: u32 = 24 * 3600;
    if seconds.is_multiple_of(DAY_SECONDS) {
        output::count((seconds / DAY_SECONDS).into(), "day", "days")
    } else {
        format!("{:#}", jiff::SignedDuration::from_secs(seconds.into()))
    }
}

fn show_plan(plan: &RulePlan) -> Result<()> {
    let cost = |cost: Option<f64>| cost.map_or_else(|| "unknown".to_owned(), amount);
    let rows =
        plan.items.iter().flat_map(|item| item.copies.iter().map(move |copy| (item, copy))).map(|(item, copy)| {
            let (names, state) =
                ([&item.dataset, &copy.storage, &copy.cloud], if copy.exists { "exists" } else { "new" });
            let figures = [
                state.to_owned(),
                output::bytes(copy.bytes),
                output::bytes(copy.kept_bytes),
                cost(copy.cost),
                cost(copy.cost_per_month),
            ];
            names.map(|name| output::plain(name)).into_iter().chain(figures).collect()
        });
    let headings = ["DATASET", "STORAGE", "CLOUD", "COPY", "TO COPY", "KEPT", "COST", "A MONTH"].map(str::to_owned);
    let mut lines = vec![output::table(&headings, rows.collect(), &[4, 5, 6, 7]).trim_end().to_owned(), String::new()];
    lines.extend(problems(plan));
    if let [only] = &plan.items[..] {
        for (storage, why) in &only.reasons {
            let storage = if storage == "*" { "the other Storages" } else { storage };
            lines.push(output::plain(&format!("not chosen: {storage}: {why}")));
        }
    }
    lines.extend(losses(plan));
    let points: u64 = plan.items.iter().map(|item| item.restore_points).sum();
    lines.push(match plan.keep_seconds {
        0 => "no restore points are kept".to_owned(),
        seconds => format!(
            "restore points are kept for {}, at the cost of the files that change; there are {points} now",
            keep_text(seconds)
        ),
    });
    let shown = if plan.items.len() as u64 == plan.datasets {
        String::new()
    } else {
        format!("the first {} of ", plan.items.len())
    };
    let costs = match (plan.cost, plan.cost_per_month) {
        (None, None) => "; without prices, the cost is unknown".to_owned(),
        (once, monthly) => format!("; cost: {} once, {} a month", cost(once), cost(monthly)),
    };
    lines.push(format!(
        "planned only: for {shown}{}, at most {} to copy{costs}",
        output::count(plan.datasets, "dataset", "datasets"),
        output::bytes(plan.bytes),
    ));
    if plan.unmet > 1 {
        lines.push(format!("the rule cannot be met for {} of them", plan.unmet));
    }
    output::print(&lines.join("\n"))
}
