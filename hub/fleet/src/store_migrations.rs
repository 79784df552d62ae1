//! Brings the hubs' shared store from an earlier format to the current one.
//!
//! | format | change |
//! |---|---|
//! | 1 | the first, also that of a store without a number |
//! | 2 | a pass has a kind; a mount's reason and a dataset's untracked copies are fields, and not only messages |
//!
//! The number is a key of the store, so a restored snapshot brings its own. The leader runs the missing steps. Until it
//! has finished, no hub serves requests or runs a controller, and a hub that finds a newer format stops.
//!
//! Invariant: every step can be repeated, every write is conditional on the value that it replaces, and the number is
//! written last. So the next leader continues a migration that was interrupted.

use std::sync::Arc;
use std::time::Duration;

use fluvial_base::reporting::causes::chain;
use fluvial_base::reporting::reason::Reason;
use fluvial_base::store::{ASSIGNMENTS, KeyValue, Revision, Txn, TxnOutcome};
use fluvial_hub_core::objects::follow;
use fluvial_kinds::kinds::data::dataset::{Dataset, UntrackedCopy};
use fluvial_kinds::kinds::data::datasetmount::DatasetMount;
use fluvial_kinds::resource::Resource as _;
use fluvial_model::protocol::migrations::upgrade_work;
use fluvial_raft::store::{Consistency, ListRequest, Store, StoreError};
use futures::future::{BoxFuture, try_join_all};
use serde_json::{Value, json};
use tokio::sync::watch;

/// The format of this build. Raise it with every new step.
pub const FORMAT: u32 = 2;
/// The key of the store's format, as decimal text.
pub const FORMAT_KEY: &str = "/system/format";
/// How many values are read, and then rewritten, at a time.
const PAGE: usize = 100;
/// The pause after a failure: about one election.
const RETRY: Duration = Duration::from_millis(200);

/// Changes a stored value to the shape of a later format, and returns whether it differs.
type Upgrade = fn(&mut Value) -> bool;

/// The format of the store as this hub has last seen it, or 0 before that.
#[derive(Debug, Clone, Default)]
pub struct StoreFormat(watch::Sender<u32>);

impl StoreFormat {
    /// Whether this hub may act on the store.
    pub fn is_current(&self) -> bool {
        *self.0.borrow() == FORMAT
    }

    /// Starts `task` once the store has the current format, and drops it if the store gets a newer one.
    pub fn while_current(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let format = self.clone();
        Box::pin(async move {
            format.at_least(FORMAT).await;
            tokio::select! {
                biased;
                _ = format.at_least(FORMAT + 1) => {}
                () = task => {}
            }
        })
    }

    /// Waits until the store has a newer format than this build, and returns why the hub must stop.
    pub async fn refused(&self) -> String {
        let found = self.at_least(FORMAT + 1).await;
        format!("the store has format {found}, but this hub reads formats up to {FORMAT}: upgrade this hub")
    }

    async fn at_least(&self, lowest: u32) -> u32 {
        let mut formats = self.0.subscribe();
        // The channel cannot close, because `self` is a sender.
        formats.wait_for(|found| *found >= lowest).await.map_or(lowest, |found| *found)
    }

    /// Follows the store's format forever, and migrates the store while this hub leads. The migration waits while
    /// `obstacle` names a reason.
    pub fn run(
        self,
        store: Arc<dyn Store>,
        obstacle: impl Fn() -> Option<String> + Send + Sync + 'static,
    ) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut last_warning = String::new();
            loop {
                if let Err(error) = self.keep_current(&*store, &obstacle).await {
                    let warning = chain(&error);
                    if !self.is_current() && store.leadership().borrow().is_self && warning != last_warning {
                        tracing::warn!("the store is not migrated to format {FORMAT} yet: {warning}");
                        last_warning = warning;
                    }
                }
                tokio::time::sleep(RETRY).await;
            }
        })
    }

    /// Looks at the format whenever it or the leader changes. Returns when the store shuts down.
    async fn keep_current(
        &self,
        store: &dyn Store,
        obstacle: &(dyn Fn() -> Option<String> + Sync),
    ) -> Result<(), StoreError> {
        let mut leadership = store.leadership();
        let (_, mut changes) = follow(store, FORMAT_KEY).await?;
        loop {
            let is_leader = leadership.borrow_and_update().is_self;
            let (found, _) = stored_format(store, Consistency::Stale).await?;
            self.0.send_replace(found);
            if found < FORMAT && is_leader {
                if let Some(reason) = obstacle() {
                    return Err(StoreError::unavailable(reason));
                }
                migrate(store).await?;
            }
            tokio::select! {
                biased;
                events = changes.next() => drop(events?),
                changed = leadership.changed() => if changed.is_err() { return Ok(()) },
            }
        }
    }
}

/// The store's format, and the revision that wrote it, if any did.
async fn stored_format(store: &dyn Store, consistency: Consistency) -> Result<(u32, Option<Revision>), StoreError> {
    let Some(stored) = store.get(FORMAT_KEY, consistency).await? else { return Ok((1, None)) };
    let format = serde_json::from_slice(&stored.value)
        .map_err(|_| StoreError::Corrupt { what: format!("{FORMAT_KEY} holds an invalid number") })?;
    Ok((format, Some(stored.mod_revision)))
}

/// Runs the steps that the store lacks.
async fn migrate(store: &dyn Store) -> Result<(), StoreError> {
    let (found, revision) = stored_format(store, Consistency::Linearizable).await?;
    let mut changed = 0;
    if found < 2 {
        changed += rewrite_all(store, ASSIGNMENTS, upgrade_work).await?;
        changed += rewrite_all(store, &DatasetMount::INFO.prefix(), add_mount_reason).await?;
        changed += rewrite_all(store, &Dataset::INFO.prefix(), add_untracked_copies).await?;
    }
    if found < FORMAT {
        let number = FORMAT.to_string().into_bytes();
        // A conflict means that another leader has finished first.
        let txn = match revision {
            Some(revision) => Txn::replace(FORMAT_KEY, revision, number),
            None => Txn::create(FORMAT_KEY, number),
        };
        store.txn(txn).await?;
    }
    if changed > 0 {
        tracing::info!(changed, "migrated the store from format {found} to {FORMAT}");
    }
    Ok(())
}

/// Upgrades all values under `prefix`, and returns how many have changed.
async fn rewrite_all(store: &dyn Store, prefix: &str, upgrade: Upgrade) -> Result<usize, StoreError> {
    let mut request = ListRequest { prefix: prefix.to_owned(), ..ListRequest::page(PAGE) };
    let mut changed = 0;
    loop {
        let page = store.list(request.clone()).await?;
        request.after = page.items.last().map(|stored| stored.key.clone());
        let writes: Vec<_> = page.items.into_iter().map(|stored| rewrite(store, stored, upgrade)).collect();
        changed += try_join_all(writes).await?.into_iter().filter(|has_changed| *has_changed).count();
        if !page.more {
            return Ok(changed);
        }
    }
}

/// Upgrades one value, or the value that has replaced it meanwhile. Returns whether it was written.
async fn rewrite(store: &dyn Store, mut stored: KeyValue, upgrade: Upgrade) -> Result<bool, StoreError> {
    loop {
        // A damaged value is left as it is, so that it does not keep the hubs from serving the others.
        let Ok(mut value @ Value::Object(_)) = serde_json::from_slice(&stored.value) else { return Ok(false) };
        if !upgrade(&mut value) {
            return Ok(false);
        }
        match store.txn(Txn::replace(stored.key, stored.mod_revision, value.to_string().into_bytes())).await? {
            TxnOutcome::Committed { .. } => return Ok(true),
            TxnOutcome::Conflict { current: Some(current), .. } => stored = current,
            TxnOutcome::Conflict { current: None, .. } => return Ok(false),
        }
    }
}

/// Gives a reason to a DatasetMount whose status has only a message. The phrases are those of format 1.
fn add_mount_reason(mount: &mut Value) -> bool {
    let text = |field: &str| mount["status"][field].as_str().unwrap_or_default();
    let phrases = [
        ("NoSuchVersion", Reason::NoSuchVersion),
        ("VersionGone", Reason::VersionGone),
        ("EngineNotReady: ", Reason::EngineNotReady),
        ("there is no dataset", Reason::DatasetNotFound),
    ];
    let found = phrases.into_iter().find(|(start, _)| text("reason").is_empty() && text("message").starts_with(start));
    let Some((_, reason)) = found else { return false };
    mount["status"]["reason"] = json!(reason);
    true
}

/// Lists the untracked copies of a Dataset that names them only in the message of its condition `UntrackedCopies`.
fn add_untracked_copies(dataset: &mut Value) -> bool {
    let status = &dataset["status"];
    let mut conditions = status["conditions"].as_array().into_iter().flatten();
    let Some(condition) = conditions.find(|condition| condition["type"] == "UntrackedCopies") else { return false };
    let Some(message) = condition["message"].as_str().filter(|_| status["untracked"][0].is_null()) else {
        return false;
    };
    // The condition has only the newest copy's reason, so `take` gives it to the first entry.
    let mut reason = Reason::from(condition["reason"].as_str().unwrap_or_default());
    let copy = |note: &str| {
        let uri = note.split_once(" (Storage ").or_else(|| note.split_once(' ')).map_or(note, |(uri, _)| uri);
        UntrackedCopy { uri: uri.to_owned(), reason: std::mem::take(&mut reason), message: note.to_owned() }
    };
    let copies: Vec<_> = message.split("; ").map(copy).collect();
    dataset["status"]["untracked"] = json!(copies);
    true
}

#[cfg(test)]
mod tests {
    use fluvial_kinds::catalog::PROJECTION;
    use fluvial_raft::testing::single_node;

    use super::*;

    async fn put(store: &dyn Store, key: &str, value: &str) {
        store.txn(Txn::create(key, value.into())).await.unwrap();
    }

    async fn get(store: &dyn Store, key: &str) -> KeyValue {
        store.get(key, Consistency::Linearizable).await.unwrap().unwrap()
    }

    async fn read(store: &dyn Store, key: &str) -> Value {
        serde_json::from_slice(&get(store, key).await.value).unwrap()
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_interrupted_migration_is_finished_before_a_controller_starts() {
        let directory = tempfile::tempdir().unwrap();
        let store: Arc<dyn Store> = Arc::new(single_node::start(directory.path(), PROJECTION).await);
        let mount_key = |number: usize| DatasetMount::INFO.key("a", &format!("m{number:03}"));
        let mount = json!({ "status": { "message": "VersionGone: no copy has version 3" } }).to_string();
        for number in 0..=PAGE {
            put(&*store, &mount_key(number), &mount).await;
        }
        let notes = "s3://b/d is claimed by another fleet; file:///my disk/d (Storage disk, cluster a)";
        let condition = json!({ "type": "UntrackedCopies", "reason": "InUse", "message": notes });
        let dataset_key = Dataset::INFO.key("a", "d");
        put(&*store, &dataset_key, &json!({ "status": { "conditions": [condition] } }).to_string()).await;
        put(&*store, &format!("{ASSIGNMENTS}a/damaged"), "{").await;
        // The last leader got as far as the first mount.
        assert!(rewrite(&*store, get(&*store, &mount_key(0)).await, add_mount_reason).await.unwrap());
        let first_mount = get(&*store, &mount_key(0)).await;

        let format = StoreFormat::default();
        let task = tokio::spawn(format.clone().run(store.clone(), || None));
        format.while_current(Box::pin(async {})).await;
        assert_eq!(read(&*store, FORMAT_KEY).await, FORMAT);
        assert_eq!(get(&*store, &mount_key(0)).await, first_mount);
        assert_eq!(read(&*store, &mount_key(PAGE)).await["status"]["reason"], "VersionGone");
        let mut dataset = read(&*store, &dataset_key).await;
        assert!(!add_untracked_copies(&mut dataset));
        let copies: Vec<UntrackedCopy> = serde_json::from_value(dataset["status"]["untracked"].take()).unwrap();
        let copies: Vec<_> = copies.iter().map(|copy| (copy.uri.as_str(), copy.reason.clone())).collect();
        assert_eq!(copies, [("s3://b/d", Reason::InUse), ("file:///my disk/d", Reason::Unset)]);
        task.abort();
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_value_that_is_replaced_during_the_migration_keeps_the_change() {
        let directory = tempfile::tempdir().unwrap();
        let store = single_node::start(directory.path(), PROJECTION).await;
        put(&store, "/mount", r#"{"status": {"message": "VersionGone"}}"#).await;
        let listed = get(&store, "/mount").await;
        let changed = br#"{"status": {"message": "there is no dataset d"}}"#.to_vec();
        store.txn(Txn::replace("/mount", listed.mod_revision, changed)).await.unwrap();
        assert!(rewrite(&store, listed, add_mount_reason).await.unwrap());
        assert_eq!(read(&store, "/mount").await["status"]["reason"], "DatasetNotFound");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn a_store_of_a_newer_format_is_left_alone() {
        let directory = tempfile::tempdir().unwrap();
        let store: Arc<dyn Store> = Arc::new(single_node::start(directory.path(), PROJECTION).await);
        put(&*store, FORMAT_KEY, "99").await;
        let format = StoreFormat::default();
        let task = tokio::spawn(format.clone().run(store.clone(), || None));
        assert!(format.refused().await.contains("format 99"));
        format.while_current(Box::pin(async { panic!("a controller has started") })).await;
        migrate(&*store).await.unwrap();
        assert_eq!(read(&*store, FORMAT_KEY).await, 99);
        task.abort();
    }
}
