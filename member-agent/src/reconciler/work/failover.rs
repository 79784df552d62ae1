//! Ends a pass whose source does not answer, so that the hub can give it another.

use std::time::Duration;

use fluvial_model::causes::chain;
use fluvial_model::report::Problem;
use fluvial_transfer::copy::STOP_LIMIT;
use fluvial_transfer::listing::OpenMount;
use fluvial_transfer::look::in_time;
use fluvial_transfer::{Access, Phase, Progress, TransferError};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::super::report::WorkError;

/// After this long without progress, the sources are probed. While they answer, the pauses grow.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(4);

async fn probe(sources: &[OpenMount]) -> Result<(), TransferError> {
    for OpenMount { backend, .. } in sources {
        in_time(backend.name(), backend.probe(Access::Read)).await?;
    }
    Ok(())
}

/// Fails within seconds if a server is down.
pub(super) async fn check_reachable(sources: &[OpenMount]) -> Result<(), TransferError> {
    probe(sources).await.or_else(|error| if error.is_transient() { Err(error) } else { Ok(()) })
}

/// Returns once a pass stands still and its sources fail.
async fn outage(sources: &[OpenMount], progress: watch::Receiver<Progress>) -> TransferError {
    let (mut pause, mut last) = (FIRST_PAUSE, (0, 0));
    loop {
        tokio::time::sleep(pause).await;
        let (done, is_reading) = {
            let now = progress.borrow();
            ((now.files_done, now.bytes_done), matches!(now.phase, Phase::Listing | Phase::Copying))
        };
        if std::mem::replace(&mut last, done) != done || !is_reading {
            pause = FIRST_PAUSE;
        } else if let Err(error) = probe(sources).await {
            return error;
        } else {
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }
}

/// Runs a pass, which `stop` cancels. It fails with [`Problem::COPY_UNREADABLE`] if one of `sources` cannot be read.
pub(super) async fn unless_unreadable<T>(
    pass: impl Future<Output = Result<T, WorkError>>,
    sources: &[OpenMount],
    progress: watch::Receiver<Progress>,
    stop: &CancellationToken,
) -> Result<T, WorkError> {
    let mut pass = Box::pin(pass);
    let error = tokio::select! {
        ended = &mut pass => match ended {
            Err(WorkError::Problem(problem)) => probe(sources).await.err().ok_or(WorkError::Problem(problem))?,
            ended => return ended,
        },
        error = outage(sources, progress), if !sources.is_empty() => {
            stop.cancel();
            // It writes what it has read already.
            if let Ok(Ok(done)) = tokio::time::timeout(STOP_LIMIT.min(FIRST_PAUSE * 2), pass).await {
                return Ok(done);
            }
            error
        }
    };
    Err(WorkError::Problem(Problem {
        reason: Problem::COPY_UNREADABLE.to_owned(),
        message: chain(&error),
        retrying: false,
    }))
}
