//! Gathers the concurrent reads of one source into batches, and spreads these over the connections.
//!
//! Batches are sent in the order of their reads, so the ranges of one part travel at the same time, and parts finish
//! one after another. No memory is reserved here: the callers have reserved it for the data that they request.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use fluvial_proto::clients::RelayServiceClient;
use fluvial_proto::v1;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout_at};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::connections::{Connections, Slot};
use super::frames;
use super::wire::{BATCH_RANGES, failure_from_wire, size_on_wire, with_framing};
use crate::state::memory::CHUNK;

/// The longest that a batch waits for more reads. It waits one millisecond for each batch that is in flight, so a lone
/// read hardly waits.
const MAX_GATHERING: Duration = Duration::from_millis(10);
/// The timeout for a batch's response. It is long because the other agent reads the whole batch before it answers.
const SILENCE: Duration = Duration::from_secs(120);
/// The expected size on the wire of a range's result, apart from its data.
const RESULT_BYTES: u64 = 8;

type Answer = Result<(v1::RelayResult, Bytes), Status>;
type Read = (v1::RelayRange, oneshot::Sender<Answer>);

/// The queue of batched reads of one source. Dropping it ends all its calls.
pub(super) struct Batches {
    queue: mpsc::Sender<Read>,
    _dispatcher: AbortOnDropHandle<()>,
}

impl Batches {
    pub(super) fn start(connections: Arc<Connections>, operation: &str, source: u32) -> Self {
        let empty = v1::RelayBatchRequest { operation: operation.to_owned(), source, ranges: Vec::new() };
        let (queue, reads) = mpsc::channel(4 * BATCH_RANGES);
        Self { queue, _dispatcher: AbortOnDropHandle::new(fluvial_runtime::spawn(dispatch(connections, empty, reads))) }
    }

    /// Reads a range of at most [`CHUNK`] bytes.
    pub(super) async fn read(&self, range: v1::RelayRange) -> Answer {
        let ended = || Status::unavailable("the agent is shutting down");
        let (sender, answer) = oneshot::channel();
        self.queue.send((range, sender)).await.map_err(|_| ended())?;
        answer.await.map_err(|_| ended())?
    }
}

/// Gathers reads into batches, and sends each batch when a connection has room. Runs until the queue closes.
/// `empty_request` is the request to which a batch's ranges are added.
async fn dispatch(
    connections: Arc<Connections>,
    empty_request: v1::RelayBatchRequest,
    mut reads: mpsc::Receiver<Read>,
) {
    let mut calls = JoinSet::new();
    // A read that did not fit into the previous batch, and so begins the next one.
    let mut left_over_read = None;
    while let Some(first_read) = if left_over_read.is_some() { left_over_read.take() } else { reads.recv().await } {
        let Some(slot) = connections.slot().await else { return };
        while calls.try_join_next().is_some() {}

        // Gather more reads until the batch is full, waiting one millisecond for each batch in flight.
        let deadline = Instant::now() + Duration::from_millis(calls.len() as u64).min(MAX_GATHERING);
        let mut batch_bytes = first_read.0.length;
        let mut batch = vec![first_read];
        while batch_bytes < CHUNK
            && batch.len() < BATCH_RANGES
            && let Ok(Some(read)) = timeout_at(deadline, reads.recv()).await
        {
            batch_bytes += read.0.length;
            if batch_bytes > CHUNK { left_over_read = Some(read) } else { batch.push(read) }
        }

        // Drop the reads whose callers have gone, and charge the estimated size to the rate limit before sending.
        batch.retain(|(_, caller)| !caller.is_closed());
        if !batch.is_empty() {
            let charged_bytes = with_framing(batch.iter().map(|(range, _)| range.length + RESULT_BYTES).sum());
            connections.charge(charged_bytes).await;
            calls.spawn(send(connections.clone(), slot, empty_request.clone(), batch, charged_bytes));
        }
    }
}

/// Sends a batch, and passes each range's answer to its caller; if the call fails, all callers get that error. Corrects
/// the estimate `charged` on the rate limit with the bytes that arrived.
async fn send(connections: Arc<Connections>, slot: Slot, empty: v1::RelayBatchRequest, batch: Vec<Read>, charged: u64) {
    let (ranges, callers): (Vec<_>, Vec<_>) = batch.into_iter().unzip();
    let request = v1::RelayBatchRequest { ranges, ..empty };
    let (answers, arrived) = receive(&connections, RelayServiceClient::clone(&slot.client), request)
        .await
        .unwrap_or_else(|status| (vec![Err(status); callers.len()], charged));
    connections.settle(charged, arrived).await;
    for (caller, answer) in callers.into_iter().zip(answers) {
        // The send fails if the caller's copy has been stopped, which is no error.
        let _ = caller.send(answer);
    }
}

/// Requests a batch and decodes the streamed response. Returns an answer for each range, and the response's size on the
/// wire in bytes.
async fn receive(
    connections: &Connections,
    mut client: RelayServiceClient,
    request: v1::RelayBatchRequest,
) -> Result<(Vec<Answer>, u64), Status> {
    let requested_lengths: Vec<u64> = request.ranges.iter().map(|range| range.length).collect();
    let max_bytes = requested_lengths.iter().sum::<u64>() as usize;
    let mut response = connections.wait(SILENCE, client.read_batch(request)).await?.into_inner();
    let mut results = None;
    let mut contents = Vec::with_capacity(max_bytes);
    let mut wire_bytes = 0;
    while let Some(mut frame) = connections.wait(SILENCE, response.message()).await? {
        wire_bytes += size_on_wire(&frame);
        // The first frame has the results of all ranges. The frames' data together is the ranges' contents, in order.
        results.get_or_insert(std::mem::take(&mut frame.results));
        let data = frames::decode(frame).filter(|data| contents.len() + data.len() <= max_bytes);
        contents.extend_from_slice(&data.ok_or_else(malformed)?);
    }
    Ok((divide(&requested_lengths, results.unwrap_or_default(), contents.into())?, wire_bytes))
}

/// Splits the data of a batch into one answer for each range. `asked` has the requested lengths. Fails if the results
/// do not match those lengths or the size of the data.
fn divide(asked: &[u64], results: Vec<v1::RelayResult>, mut contents: Bytes) -> Result<Vec<Answer>, Status> {
    if results.len() != asked.len()
        || results.iter().zip(asked).any(|(result, asked)| result.length > *asked)
        || results.iter().map(|result| result.length).sum::<u64>() != contents.len() as u64
    {
        return Err(malformed());
    }
    let answer = |mut result: v1::RelayResult| {
        let length = result.length as usize;
        // Copy the data out of a batch with several ranges. A slice would keep the whole batch in memory until its last
        // file is written.
        let data = if asked.len() == 1 { contents.clone() } else { Bytes::copy_from_slice(&contents[..length]) };
        contents.advance(length);
        result.failure.take().map_or(Ok((result, data)), |failure| Err(failure_from_wire(failure)))
    };
    Ok(results.into_iter().map(answer).collect())
}

fn malformed() -> Status {
    Status::data_loss("the response to a batch does not fit its request")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_must_fit_its_request() {
        let divided = |lengths: &[u64]| {
            let results = lengths.iter().map(|&length| v1::RelayResult { length, ..Default::default() }).collect();
            let answers = divide(&[3, 2], results, "abc".into()).ok()?;
            Some(answers.into_iter().map(|answer| answer.unwrap().1).collect::<Vec<_>>())
        };
        assert_eq!(divided(&[1, 2]).unwrap(), ["a", "bc"]);
        for wrong in [&[3][..], &[1, 1], &[2, 2], &[0, 3], &[1, 2, 0], &[u64::MAX, 4]] {
            assert_eq!(divided(wrong), None, "{wrong:?}");
        }
    }
}
