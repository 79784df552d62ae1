//! Surveys a Storage for an adoption: reads and checks the description of each copy, and gives the hub its manifests.
//!
//! One copy may take longer than the hub waits for an answer, so a survey runs in the background, and the hub fetches its pages.
//! It ends when the hub stops asking.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use fluvial_model::causes::chain;
use fluvial_model::claim::Claim;
use fluvial_model::description::{Contents, Description, FoundCopy, SurveyPage};
use fluvial_model::desired::{DatasetKey, Endpoint};
use fluvial_model::manifest::Root;
use fluvial_model::report::Problem;
use fluvial_proto::v1::SurveyStorage;
use fluvial_transfer::description::{self, Series};
use fluvial_transfer::survey::{self, Candidate};
use fluvial_transfer::{BlockStore, Location};
use futures::StreamExt as _;
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::super::report::{self, WorkError};
use super::context::{Survey, WorkContext};
use crate::ledger::Secrets;
use crate::{blocks, locate};

/// Copies that are looked at together.
const CONCURRENCY: usize = 4;
const MAX_SURVEYS: usize = 8;
/// A page ends with this many copies or bytes, or after this time.
const PAGE_COPIES: usize = 128;
const PAGE_BYTES: usize = 256 << 10;
const PAGE_TIME: Duration = Duration::from_secs(5);
/// How long a survey waits for the hub to ask for its next page.
const IDLE_TIMEOUT: Duration = Duration::from_mins(2);
/// How many series of a copy are tried, and how many tags of its claim are passed on.
const MAX_SERIES: usize = 3;
const MAX_TAGS: usize = 1000;

fn problem(reason: &str, message: &str) -> Problem {
    Problem { reason: reason.to_owned(), message: message.to_owned(), retrying: false }
}

fn into_problem(error: impl Into<WorkError>) -> Problem {
    match error.into() {
        WorkError::Problem(problem) => problem,
        WorkError::Cancelled => problem(Problem::UNREACHABLE, "the agent is shutting down"),
    }
}

fn lock(surveys: &Mutex<HashMap<String, Survey>>) -> std::sync::MutexGuard<'_, HashMap<String, Survey>> {
    surveys.lock().unwrap_or_else(PoisonError::into_inner)
}

impl WorkContext {
    /// Answers the hub's request for the next page of a survey, which the first request begins.
    pub(crate) async fn survey_page(self: &Arc<Self>, request: SurveyStorage) -> Result<SurveyPage, Problem> {
        let (id, number) = (request.id.clone(), request.page);
        let known = lock(&self.surveys).remove(&id).filter(|survey| survey.next_page == number);
        let mut found = match known {
            Some(survey) => survey.found,
            None if number == 0 => self.begin_survey(request).await?,
            None => return Err(problem("Expired", "the survey was interrupted: run the command again")),
        };
        let (mut page, mut bytes, end) = (SurveyPage::default(), 0, Instant::now() + PAGE_TIME);
        while page.copies.len() < PAGE_COPIES && bytes < PAGE_BYTES {
            let Ok(next) = tokio::time::timeout_at(end, found.recv()).await else { break };
            let Some(copy) = next.transpose()? else { return Ok(SurveyPage { is_last: true, ..page }) };
            bytes += serde_json::json!(copy).to_string().len();
            page.copies.push(copy);
        }
        lock(&self.surveys).insert(id.clone(), Survey { found, next_page: number + 1 });
        let context = Arc::downgrade(self);
        fluvial_runtime::spawn(async move {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            if let Some(context) = context.upgrade() {
                lock(&context.surveys).retain(|known, survey| *known != id || survey.next_page != number + 1);
            }
        });
        Ok(page)
    }

    async fn begin_survey(
        self: &Arc<Self>,
        SurveyStorage { endpoint, secrets, dry_run, .. }: SurveyStorage,
    ) -> Result<mpsc::Receiver<Result<FoundCopy, Problem>>, Problem> {
        if lock(&self.surveys).len() >= MAX_SURVEYS {
            return Err(problem(Problem::UNREACHABLE, "the agent is surveying too many Storages at once; try again"));
        }
        let endpoint = Endpoint::from_json(&endpoint)
            .map_err(|error| problem("Invalid", &format!("invalid storage from the hub: {error}")))?;
        let mut secrets = Secrets(secrets.into_iter().collect());
        Box::pin(self.admit_target(DatasetKey::default(), &endpoint, &mut secrets)).await.map_err(into_problem)?;
        let storage = locate::location(&endpoint, &secrets).map_err(into_problem)?;
        let (context, (sender, found)) = (self.clone(), mpsc::channel(CONCURRENCY));
        fluvial_runtime::spawn(async move {
            let survey = async {
                let candidates = survey::candidates(&storage).await.map_err(into_problem)?;
                let look = |candidate| Box::pin(context.look_at(&storage, candidate, dry_run));
                let mut copies = futures::stream::iter(candidates).map(look).buffered(CONCURRENCY);
                while let Some(copy) = copies.next().await {
                    // A closed channel ends the survey below.
                    let _ = sender.send(Ok(copy)).await;
                }
                Ok::<(), Problem>(())
            };
            tokio::select! {
                () = sender.closed() => {}
                ended = Box::pin(survey) => if let Err(problem) = ended {
                    let _ = sender.send(Err(problem)).await;
                },
            }
        });
        Ok(found)
    }

    async fn look_at(&self, storage: &Location, candidate: Candidate, dry_run: bool) -> FoundCopy {
        let path = candidate.path.clone().unwrap_or_else(|| format!("(description {})", candidate.key));
        let (mut claim, series) = match candidate.look(storage).await {
            Ok(found) => found,
            Err(error) => return FoundCopy { path, claim: None, contents: Err(chain(&error)) },
        };
        claim.iter_mut().for_each(|claim| claim.tags.truncate(MAX_TAGS));
        let mut first_failure = None;
        for series in series.iter().take(MAX_SERIES) {
            match self.read_series(storage, &candidate, claim.as_ref(), series, dry_run).await {
                Ok(mut contents) => {
                    let skipped = first_failure.map(|why| format!("an older description was used, because {why}"));
                    contents.warning = skipped.or(contents.warning);
                    return FoundCopy {
                        path: contents.description.copy.path.clone(),
                        claim,
                        contents: Ok(Box::new(contents)),
                    };
                }
                Err(why) => _ = first_failure.get_or_insert(why),
            }
        }
        let why = first_failure.unwrap_or_else(|| {
            "it has a claim but no description: create its dataset, and sync to this path with --take-over".to_owned()
        });
        FoundCopy { path, claim, contents: Err(why) }
    }

    /// The blocks go into a store of their own, so that those which this agent happens to have complete no manifest.
    async fn read_series(
        &self,
        storage: &Location,
        candidate: &Candidate,
        claim: Option<&Claim>,
        series: &Series,
        dry_run: bool,
    ) -> Result<Contents, String> {
        let failed = |error: fluvial_transfer::TransferError| chain(&error);
        let invalid = |why: String| format!("its description is not valid: {why}");
        let scratch = self.blocks.scratch().map_err(failed)?;
        let store = BlockStore::open(scratch.path()).map_err(failed)?;
        let stored = description::read(storage, &candidate.key, series, &store).await.map_err(failed)?;
        let Some(text) = stored.text else {
            return Err(invalid(stored.damage.unwrap_or_else(|| "it is gone".to_owned())));
        };
        let described: Description = serde_json::from_str(&text).map_err(|error| invalid(error.to_string()))?;
        let described = described.checked().map_err(invalid)?;
        if description::key(&described.copy.path) != candidate.key || claim.is_some_and(|it| !described.matches(it)) {
            return Err("its description is that of another copy".to_owned());
        }
        let names = described.roots();
        let roots: Vec<Root> = names.iter().filter_map(|root| root.parse().ok()).collect();
        let (to_check, in_store) = (roots.clone(), store.clone());
        let checked = fluvial_runtime::spawn_blocking(move || survey::check_manifests(&to_check, &in_store)).await;
        let totals = checked.map_err(|_| "the agent is shutting down")?.map_err(invalid)?;
        names
            .iter()
            .zip(totals)
            .try_for_each(|(root, totals)| described.check_totals(root, totals))
            .map_err(invalid)?;
        let Some((root, kept)) = roots.split_first() else { return Err(invalid("it has no manifest".to_owned())) };
        let place = (described.copy.path.as_str(), described.copy.area.as_str());
        let findings = Box::pin(survey::compare(storage, place, *root, kept, &store)).await.map_err(failed)?;
        if claim.is_none() && findings.differing.is_some() {
            return Err("it has no claim and lacks files, as a copy does that was removed".to_owned());
        }
        if !dry_run {
            for root in &roots {
                Box::pin(blocks::push(&self.link, &store, *root)).await.map_err(|error| chain(&error))?;
            }
        }
        Ok(Contents {
            warning: stored
                .damage
                .map(|why| format!("the changes after {:.0} are lost, because {why}", described.time)),
            description: described,
            differing: findings.differing,
            inventory: report::inventory(&findings.inventory),
        })
    }
}
