//! Hub queries, which are answered immediately and not persisted.

use std::time::Duration;

use bytes::Bytes;
use fluvial_model::desired::Endpoint;
use fluvial_model::report::Problem;
use fluvial_proto::v1::ask::Question;
use fluvial_proto::v1::{Ask, AskReply, CheckStorage, ReadFile, ReadLog, WhichProcess};

use crate::ledger::Secrets;
use crate::platform::kubernetes::Kubernetes;
use crate::processes::{self, Processes};
use crate::reconciler::locate;
use crate::reconciler::report::WorkError;

/// Maximum reply size in bytes.
pub const LONGEST_READ: u32 = 1 << 20;
/// How long reading may take.
const READ_TIMEOUT: Duration = Duration::from_secs(30);
/// Shorter than the hub waits for an answer, so that a silent store is reported as such.
const CHECK_TIMEOUT: Duration = Duration::from_secs(20);

/// Access to job logs.
#[derive(Clone)]
pub struct Logs {
    pub processes: Processes,
    /// Set if jobs run as Kubernetes pods.
    pub kubernetes: Option<Kubernetes>,
}

fn problem(reason: &str, message: String) -> Problem {
    Problem { reason: reason.to_owned(), message, retrying: false }
}

/// The reply to a query rejected because too many are in flight.
pub(super) fn busy(ask: &Ask) -> AskReply {
    reply(ask.id, Err(problem("Unreachable", "the agent is handling too many requests at once; try again".to_owned())))
}

/// Answers a query. `process` identifies this agent process.
pub(super) async fn answer(ask: Ask, process: Bytes, logs: Logs) -> AskReply {
    let answer = match ask.question {
        Some(Question::ReadFile(question)) => {
            match tokio::time::timeout(READ_TIMEOUT, Box::pin(read_file(question))).await {
                Ok(answer) => answer,
                Err(_) => Err(problem("Unreachable", format!("read file: no answer within {READ_TIMEOUT:?}"))),
            }
        }
        Some(Question::WhichProcess(WhichProcess {})) => Ok(process),
        Some(Question::ReadLog(question)) => read_log(question, logs).await,
        Some(Question::CheckStorage(question)) => check_storage(question).await,
        None => Err(problem("Unsupported", "this agent does not support the request".to_owned())),
    };
    reply(ask.id, answer)
}

fn reply(id: u64, answer: Result<Bytes, Problem>) -> AskReply {
    match answer {
        Ok(data) => AskReply { id, data, problem: Bytes::new() },
        Err(problem) => {
            let problem = serde_json::to_vec(&problem).expect("two texts and a flag can be written as JSON");
            AskReply { id, data: Bytes::new(), problem: problem.into() }
        }
    }
}

/// Returns the start offset (big-endian u64) followed by the log data.
async fn read_log(ReadLog { operation, offset, length }: ReadLog, logs: Logs) -> Result<Bytes, Problem> {
    let failed = |why: String| problem("Internal", format!("read log: {why}"));
    // Validate the operation id, which becomes part of a path.
    if !operation.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-') {
        return Err(problem("Invalid", "read log: invalid operation id".to_owned()));
    }
    let length = length.min(LONGEST_READ);
    let Logs { processes, kubernetes } = logs;
    if let Some(kubernetes) = kubernetes {
        let text = kubernetes.process_log(&operation, offset, length).await?;
        return Ok([&offset.to_be_bytes()[..], &text].concat().into());
    }
    let read = move || processes::log::read(&processes.log(&operation), offset, length);
    let read = tokio::task::spawn_blocking(read).await.map_err(|_| failed("the agent is shutting down".to_owned()))?;
    let (begins, text) = read.map_err(|error| failed(error.to_string()))?;
    Ok([&begins.to_be_bytes()[..], &text].concat().into())
}

async fn read_file(question: ReadFile) -> Result<Bytes, Problem> {
    let ReadFile { sources, secrets, path, offset, length } = question;
    let invalid = |message: String| problem("Invalid", message);
    let sources: Vec<Endpoint> =
        serde_json::from_slice(&sources).map_err(|e| invalid(format!("read file: sources: {e}")))?;
    if let Some(claim) = sources.iter().find(|source| source.uri.is_claim()) {
        let why = format!("read file: {} is a claim, which pods of the cluster read: mount the dataset", claim.uri);
        return Err(problem("Unsupported", why));
    }
    let secrets = Secrets(secrets.into_iter().collect());
    let path = locate::path(&path).map_err(|error| invalid(format!("read file: {error}")))?;
    let read = async {
        let mounts = locate::mounts(&sources, &secrets)?;
        let length = u64::from(length.min(LONGEST_READ));
        Ok::<_, WorkError>(fluvial_transfer::read_range(&mounts, &path, offset, length).await?)
    };
    read.await.map_err(|trouble| match trouble {
        WorkError::Problem(problem) => Problem { retrying: false, ..problem },
        WorkError::Cancelled => problem("Internal", "read file: the agent is shutting down".to_owned()),
    })
}

async fn check_storage(CheckStorage { endpoint, secrets }: CheckStorage) -> Result<Bytes, Problem> {
    let endpoint: Endpoint =
        serde_json::from_slice(&endpoint).map_err(|error| problem("Invalid", format!("check storage: {error}")))?;
    let check = async {
        let location = locate::location(&endpoint, &Secrets(secrets.into_iter().collect()))?;
        fluvial_transfer::probe(&location, fluvial_transfer::Access::Write).await?;
        Ok::<_, WorkError>(())
    };
    match tokio::time::timeout(CHECK_TIMEOUT, check).await {
        Ok(Ok(())) => Ok(Bytes::new()),
        Ok(Err(WorkError::Problem(problem))) => Err(problem),
        Ok(Err(WorkError::Cancelled)) => Err(problem("Internal", "check storage: the agent is stopping".to_owned())),
        Err(_) => Err(problem("Unreachable", format!("{} did not answer within {CHECK_TIMEOUT:?}", endpoint.uri))),
    }
}
