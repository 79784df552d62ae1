//! The part of `fluvial verify` that concerns a dataset's caches.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use fluvial_base::cache::{CachePhase, CacheVerification};
use fluvial_base::helpers::text;
use fluvial_kinds::display::human_bytes;
use fluvial_kinds::kinds::data::dataset::annotations::VERIFY_CACHES_REQUESTED;
use fluvial_kinds::kinds::fleet::cachelocation::{CacheLocation, CacheLocationStatus};
use fluvial_kinds::status::unreachable::UNREACHABLE;
use kube::Client;
use serde_json::json;

use crate::client;
use crate::commands::data::dataset;
use crate::objects;

/// A pending request to a dataset's caches to verify their files.
pub(super) struct Requested {
    token: String,
    caches: Vec<CacheLocation>,
}

/// Asks the caches of the dataset `name` to verify their files, by annotating the dataset. Returns `None` if it has no
/// caches or, with a warning, if the user may not ask.
pub(super) async fn request(client: &Client, namespace: &str, name: &str) -> Result<Option<Requested>> {
    let ask = async {
        let mut caches = objects::list::<CacheLocation>(client, namespace).await?;
        caches.retain(|cache| cache.spec.dataset == name);
        if caches.is_empty() {
            return Ok(None);
        }
        let token = jiff::Timestamp::now().to_string();
        let patch = json!({ "metadata": { "annotations": { VERIFY_CACHES_REQUESTED: token } } });
        client::patch(client, &dataset::path(namespace, name)?, &patch).await?;
        anyhow::Ok(Some(Requested { token, caches }))
    };
    match ask.await {
        Err(error) if client::is_forbidden(&error) => {
            eprintln!("warning: the dataset's caches are not verified: {error:#}");
            Ok(None)
        }
        asked => asked,
    }
}

impl Requested {
    /// Waits for the results, and passes a line for each cache to `print`.
    ///
    /// # Errors
    /// If a cache had damaged files, unless `repair` is set and it has fetched them again.
    pub(super) async fn report(
        &self,
        client: &Client,
        limit: Duration,
        repair: bool,
        print: fn(&str) -> Result<()>,
    ) -> Result<()> {
        let mut damaged_files = 0;
        let mut verified_caches = 0;
        for CacheLocation { metadata, spec, .. } in &self.caches {
            let description = format!("the verification of the cache in {}", spec.cluster);
            let result_if_final = |cache: Option<CacheLocation>| match cache {
                Some(cache) => self.final_result(&description, cache.status.unwrap_or_default(), repair),
                None => Ok(Some(CacheVerification { skipped: "it has been removed".to_owned(), ..Default::default() })),
            };
            let verification =
                objects::until(client, &metadata.namespace, &metadata.name, limit, &description, result_if_final)
                    .await?;
            damaged_files += verification.damaged;
            verified_caches += usize::from(verification.skipped.is_empty());
            print(&format!("cache in {}: {}", spec.cluster, text::plain(&describe(&verification))))?;
        }
        ensure!(repair || damaged_files == 0, "the caches had damaged files");
        if verified_caches < self.caches.len() {
            eprintln!(
                "warning: {} of {} caches were not verified",
                self.caches.len() - verified_caches,
                self.caches.len()
            );
        }
        Ok(())
    }

    /// The result of this request in a cache's `status`, or `None` if the caller must keep waiting.
    ///
    /// With `repair`, a result with damaged files is final only when the cache has fetched them again, and it is an
    /// error if that fails. `what` names the verification in that error.
    fn final_result(&self, what: &str, status: CacheLocationStatus, repair: bool) -> Result<Option<CacheVerification>> {
        let phases = || status.versions.iter().map(|version| &version.phase).chain([&status.phase]);
        let is_in = |phase: CachePhase| phases().any(|current| current == phase.as_str());
        // Accept the result of this request or of a later one. Request tokens are timestamps, so they can be compared.
        let is_recent =
            |found: &&CacheVerification| found.request == self.token || is_later(&found.request, &self.token);
        match status.verification.as_deref().filter(is_recent) {
            Some(found) if found.damaged == 0 || !repair => Ok(Some(found.clone())),
            Some(_) if is_in(CachePhase::Failed) || status.phase == UNREACHABLE => {
                bail!("after {what}, it cannot be filled: {}", text::plain(&status.message))
            }
            Some(found) if !is_in(CachePhase::Filling) => Ok(Some(found.clone())),
            _ => Ok(None),
        }
    }
}

/// Whether `one` is a later timestamp than `other`. False if either cannot be parsed.
fn is_later(one: &str, other: &str) -> bool {
    let time = |text: &str| text.parse::<jiff::Timestamp>().ok();
    time(one).zip(time(other)).is_some_and(|(one, other)| one > other)
}

/// Describes the result of one cache's verification for the user.
fn describe(CacheVerification { files, bytes, damaged, damaged_paths, skipped, .. }: &CacheVerification) -> String {
    if !skipped.is_empty() {
        return format!("not verified, because {skipped}");
    }
    let amount_read = format!("{files} {}, {}", if *files == 1 { "file" } else { "files" }, human_bytes(*bytes));
    let ellipsis = if *damaged > damaged_paths.len() as u64 { ", …" } else { "" };
    match damaged {
        0 => format!("intact ({amount_read})"),
        _ => format!(
            "{damaged} damaged of {amount_read}, removed to be fetched again: {}{ellipsis}",
            damaged_paths.join(", ")
        ),
    }
}
