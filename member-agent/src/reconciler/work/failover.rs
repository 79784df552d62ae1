//! Ends a pass or a scan whose source does not answer, so that the hub can assign another source or show the outage.

use std::time::Duration;

use fluvial_base::reporting::reason::Reason;
use fluvial_stores::access::location::Access;
use fluvial_stores::error::TransferError;
use fluvial_stores::open::OpenMount;
use fluvial_transfer::copy::{Phase, Progress, STOP_LIMIT};
use fluvial_transfer::inspect::health::in_time;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use super::super::report::WorkError;

/// The sources are probed once a pass has made no progress for this long. While they answer, the pause between probes
/// doubles up to the longest.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(4);
/// How often the sources of a long scan are probed, and how many probes in a row must fail.
const SCAN_PROBE_PAUSE: Duration = Duration::from_secs(10);
const SILENT_PROBES: usize = 3;

/// Tests that every source can be read. Each probe has a timeout of a few seconds.
pub(super) async fn probe(sources: &[OpenMount]) -> Result<(), TransferError> {
    for OpenMount { backend, .. } in sources {
        in_time(backend.name(), backend.probe(Access::Read)).await?;
    }
    Ok(())
}

/// Fails within seconds if the server of a source is down. Permanent errors are ignored here.
pub(super) async fn check_reachable(sources: &[OpenMount]) -> Result<(), TransferError> {
    probe(sources).await.or_else(|error| if error.is_transient() { Err(error) } else { Ok(()) })
}

/// Returns once the servers of a scan's sources have not answered for most of a minute. Without this, the backends' own
/// retries would take several minutes to fail.
pub(super) async fn silence(sources: &[OpenMount]) -> TransferError {
    // File systems are not probed, because a disk that is merely busy is slow to answer too.
    let servers: Vec<OpenMount> =
        sources.iter().filter(|mount| !mount.backend.capabilities().has_directories()).cloned().collect();
    let mut failures = 0;
    loop {
        tokio::time::sleep(SCAN_PROBE_PAUSE).await;
        match check_reachable(&servers).await {
            Ok(()) => failures = 0,
            Err(error) if failures + 1 == SILENT_PROBES => return error,
            Err(_) => failures += 1,
        }
    }
}

/// Returns once a pass has stopped making progress and a probe of its sources fails.
async fn outage(sources: &[OpenMount], progress: watch::Receiver<Progress>) -> TransferError {
    let mut pause = FIRST_PAUSE;
    let mut previous_counts = (0, 0);
    loop {
        tokio::time::sleep(pause).await;
        let (done_counts, is_reading) = {
            let current = progress.borrow();
            ((current.files_done, current.bytes_done), matches!(current.phase, Phase::Listing | Phase::Copying))
        };
        let has_advanced = done_counts != previous_counts;
        previous_counts = done_counts;
        if has_advanced || !is_reading {
            pause = FIRST_PAUSE;
        } else if let Err(error) = probe(sources).await {
            return error;
        } else {
            pause = (pause * 2).min(LONGEST_PAUSE);
        }
    }
}

/// Runs a pass, and fails with [`Reason::CopyUnreadable`] if one of `sources` cannot be read, so that the hub can
/// choose another source.
///
/// The caller must ensure that cancelling `stop` stops the pass.
pub(super) async fn unless_unreadable<T>(
    pass: impl Future<Output = Result<T, WorkError>>,
    sources: &[OpenMount],
    progress: watch::Receiver<Progress>,
    stop: &CancellationToken,
) -> Result<T, WorkError> {
    let mut pass = Box::pin(pass);
    let error = tokio::select! {
        ended = &mut pass => match ended {
            // Blame the sources only if they fail a probe too. Otherwise return the pass's own problem.
            Err(WorkError::Problem(problem)) => probe(sources).await.err().ok_or(WorkError::Problem(problem))?,
            ended => return ended,
        },
        error = outage(sources, progress), if !sources.is_empty() => {
            stop.cancel();
            // Give the pass time to write the data that it has already read. It may even finish.
            if let Ok(Ok(done)) = tokio::time::timeout(STOP_LIMIT.min(FIRST_PAUSE * 2), pass).await {
                return Ok(done);
            }
            error
        }
    };
    Err(WorkError::new(Reason::CopyUnreadable, &error, false))
}

#[cfg(test)]
mod tests {
    use fluvial_base::manifest::path::RelativePath;
    use fluvial_stores::access::location::Location;
    use tokio::time::Instant;

    use super::*;

    fn bucket_on(silent: &std::net::TcpListener) -> [OpenMount; 1] {
        let mut bucket = Location::new("s3://bucket/set");
        bucket.options.insert("endpoint".into(), format!("http://{}", silent.local_addr().unwrap()));
        bucket.options.insert("region".into(), "us-east-1".into());
        bucket.secrets.extend(["access_key_id", "secret_access_key"].map(|name| (name.into(), "test".into())));
        [OpenMount { path: RelativePath::root(), backend: bucket.open_reader().unwrap() }]
    }

    #[tokio::test(start_paused = true)]
    async fn a_scan_gives_up_on_a_silent_source_within_a_minute() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let started = Instant::now();
        assert!(silence(&bucket_on(&silent)).await.is_transient());
        assert_eq!(started.elapsed().as_secs(), 45);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pass_gives_up_on_a_silent_source_long_before_its_requests_time_out() {
        let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let sources = bucket_on(&silent);
        let (_sender, progress) = watch::channel(Progress { phase: Phase::Copying, ..Progress::default() });
        let stop = CancellationToken::new();
        let started = Instant::now();

        let ended = unless_unreadable::<()>(std::future::pending(), &sources, progress, &stop).await;

        assert!(matches!(&ended, Err(WorkError::Problem(it)) if it.reason == Reason::CopyUnreadable), "{ended:?}");
        assert!(stop.is_cancelled());
        // A second without progress, five for the probe, and two for the pass to write what it has.
        assert_eq!(started.elapsed().as_secs(), 8);
    }
}
