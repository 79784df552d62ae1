//! Hub queries, which are answered immediately and not persisted.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use fluvial_base::reporting::problem::Problem;
use fluvial_base::reporting::reason::Reason;
use fluvial_proto::v1::ask::Question;
use fluvial_proto::v1::{Ask, AskReply, ReadFile, ReadLog, WhichProcess};

use crate::files::reads::Files;
use crate::machine::platform::kubernetes::Kubernetes;
use crate::machine::processes::{self, Processes};
use crate::network::splices::Splices;
use crate::peers::health::Inspector;
use crate::reconciler::report::problem;
use crate::state::blocks;
use crate::state::identity::AgentFile;

/// Maximum reply size in bytes.
pub const MAX_READ: u32 = 1 << 20;
/// The timeout for reading a range of a file.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Access to job logs.
#[derive(Clone)]
pub struct Logs {
    pub processes: Processes,
    /// Set if jobs run as Kubernetes pods.
    pub kubernetes: Option<Kubernetes>,
}

/// Builds the reply that rejects a query because too many are queued. A call to a source gets the reason `Busy`, and
/// any other query `Unreachable`.
pub(super) fn busy(ask: &Ask) -> AskReply {
    let reason = if matches!(ask.question, Some(Question::SourceCall(_))) { Reason::Busy } else { Reason::Unreachable };
    reply(ask.id, Err(problem(reason, "the agent is handling too many requests at once; try again")))
}

/// Answers a query from the hub, by passing it to the component for its kind.
///
/// `process` is the id of this agent process. A query is refused as unsupported if its component (`files` or `machine`)
/// is absent.
pub(super) async fn answer(
    ask: Ask,
    process: Bytes,
    logs: Logs,
    splices: Splices,
    files: Option<Arc<Files>>,
    machine: Option<(Arc<Inspector>, AgentFile)>,
) -> AskReply {
    let answer = match (ask.question, files) {
        (Some(Question::ReadFile(question)), Some(files)) => {
            let question = ReadFile { length: question.length.min(MAX_READ), ..question };
            match tokio::time::timeout(READ_TIMEOUT, Box::pin(files.read_file(question))).await {
                Ok(answer) => answer,
                Err(_) => Err(problem(Reason::Unreachable, format!("read file: no answer within {READ_TIMEOUT:?}"))),
            }
        }
        (Some(Question::PreviewFile(question)), Some(files)) => Box::pin(files.preview_file(question)).await,
        (Some(Question::CheckStorage(question)), Some(files)) => files.check_storage(question).await,
        (Some(Question::TakeInventory(question)), Some(files)) => Box::pin(files.requests.inventory_page(question))
            .await
            .map(|page| serde_json::json!(page).to_string().into()),
        (Some(Question::Inspect(request)), Some(files)) => files.inspections.answer(request).await,
        (Some(Question::SourceCall(call)), Some(files)) => files.writes.answer(call).await,
        (Some(Question::FindBlocks(names)), Some(files)) => Ok(blocks::find(files.blocks(), names).await),
        (Some(Question::RangeHashes(ask)), Some(files)) => {
            Ok(blocks::own_range_hashes(&files.blocks(), ask.digest).await)
        }
        (Some(Question::DescribeEndpoint(_)), Some(files)) => Ok(serde_json::json!(files.endpoint).to_string().into()),
        (Some(Question::DescribeMachine(_)), _) if let Some((inspector, agent)) = &machine => {
            Ok(serde_json::json!(Box::pin(inspector.describe(agent)).await).to_string().into())
        }
        (Some(Question::WhichProcess(WhichProcess {})), _) => Ok(process),
        (Some(Question::ReadLog(question)), _) => read_log(question, logs).await,
        (Some(Question::JoinSplice(request)), _) => {
            let refusal = || problem(Reason::Unreachable, "it does not serve this operation through a hub now");
            splices.deliver(request).then(Bytes::new).ok_or_else(refusal)
        }
        (None | Some(Question::DescribeMachine(_)), _) | (_, None) => {
            Err(problem(Reason::Unsupported, "this agent does not support the request"))
        }
    };
    reply(ask.id, answer)
}

fn reply(id: u64, answer: Result<Bytes, Problem>) -> AskReply {
    match answer {
        Ok(data) => AskReply { id, data, problem: Bytes::new() },
        Err(problem) => {
            let problem = serde_json::to_vec(&problem).expect("two strings and a flag serialize to JSON");
            AskReply { id, data: Bytes::new(), problem: problem.into() }
        }
    }
}

/// Reads a range of a job's log. Returns the offset at which the data starts (a big-endian u64), followed by the data.
async fn read_log(ReadLog { operation, offset, length }: ReadLog, logs: Logs) -> Result<Bytes, Problem> {
    let internal_problem = |why: String| problem(Reason::Internal, format!("read log: {why}"));
    // Validate the operation id, which becomes part of a path.
    if !operation.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '-') {
        return Err(problem(Reason::Invalid, "read log: invalid operation id"));
    }
    let length = length.min(MAX_READ);
    let Logs { processes, kubernetes } = logs;
    if let Some(kubernetes) = kubernetes {
        let text = kubernetes.process_log(&operation, offset, length).await?;
        return Ok([&offset.to_be_bytes()[..], &text].concat().into());
    }
    let read = move || processes::log::read(&processes.log(&operation), offset, length);
    let read_result = fluvial_runtime::spawn_blocking(read)
        .await
        .map_err(|_| internal_problem("the agent is shutting down".to_owned()))?;
    let (start_offset, text) = read_result.map_err(|error| internal_problem(error.to_string()))?;
    Ok([&start_offset.to_be_bytes()[..], &text].concat().into())
}
