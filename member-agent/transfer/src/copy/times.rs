//! Measures the steps of a pass over large sources, and how long those sources have stood still. A cutover decides by that.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use fluvial_base::transfer::{LARGE_LISTING, PassTimes};

use super::shared::Shared;
use crate::TransferError;
use crate::backend::objects::Objects;

pub(super) struct Stopwatch {
    began: Instant,
    listing: Duration,
    comparing: Duration,
    writing: Duration,
    /// Whether the sources were listed in full, and are large.
    is_wanted: bool,
}

impl Stopwatch {
    /// For a pass that began to list at `began`, and has just listed all of its `files`, if that is `Some`.
    pub(super) fn after_listing(began: Instant, files: Option<u64>) -> Self {
        let listing = began.elapsed();
        Self { began, listing, comparing: listing, writing: Duration::ZERO, is_wanted: files >= Some(LARGE_LISTING) }
    }

    pub(super) fn planned(&mut self) {
        self.comparing = self.began.elapsed();
    }

    /// Counts the time since `began` as spent on writing.
    pub(super) fn wrote_since(&mut self, began: Instant) {
        self.writing += began.elapsed();
    }

    pub(super) async fn times(&self, shared: &Arc<Shared>) -> Result<Option<PassTimes>, TransferError> {
        if !self.is_wanted {
            return Ok(None);
        }
        let quiet = shared.blocking(quiet_before_listing).await?;
        Ok(Some(PassTimes {
            comparing_seconds: self.comparing.as_secs() + 1,
            writing_seconds: self.writing.as_secs(),
            quiet_seconds: quiet.map(|quiet| (quiet + self.listing / 2).as_secs()),
        }))
    }
}

/// The time from the last upload to the beginning of the listing; `None` if an object was uploaded later, or that is
/// unknown.
fn quiet_before_listing(shared: &Shared) -> Result<Option<Duration>, TransferError> {
    if shared.has_seen_writer.load(Ordering::Relaxed) || shared.job.source_root.is_some() {
        return Ok(None);
    }
    let mut shortest = None;
    for (number, mount) in shared.sources.iter().enumerate() {
        let Some(listed) = Objects::behind(&*mount.backend).and_then(Objects::first_listing_time) else {
            return Ok(None);
        };
        let sql = "SELECT COALESCE(MAX(mtime), 0) FROM entries WHERE mount = ?1";
        let newest: i64 = shared
            .listing
            .with("read listing", |connection| connection.query_row(sql, [number as i64], |row| row.get(0)))?;
        // A listing without times has 0 for each object.
        let (Ok(nanoseconds @ 1..), 1..) = (u64::try_from(listed.as_nanosecond() - i128::from(newest)), newest) else {
            return Ok(None);
        };
        shortest = Some(Duration::from_nanos(nanoseconds).min(shortest.unwrap_or(Duration::MAX)));
    }
    Ok(shortest)
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use fluvial_base::manifest::RelativePath;
    use tokio::sync::{OnceCell, watch};
    use tokio_util::sync::CancellationToken;

    use super::*;
    use crate::copy::buffered::Buffered;
    use crate::copy::progress::Meter;
    use crate::copy::shared::{Listings, Run};
    use crate::copy::tables::Tables;
    use crate::copy::top_modes::TopModes;
    use crate::records::listing::Listing;
    use crate::{BlockStore, CopyContext, CopyJob, Journal, Location, SourceMount};

    /// A bucket that is listed at noon. It has an old object, and one that was uploaded at the given time of that day.
    fn bucket(uploaded: &str) -> Location {
        let objects = [("a", "08:00:00"), ("b", uploaded)].map(|(key, time)| {
            let modified = format!("<LastModified>2024-01-01T{time}.000Z</LastModified>");
            format!("<Contents><Key>{key}</Key>{modified}<ETag>e</ETag><Size>1</Size></Contents>")
        });
        let body = format!("<ListBucketResult>{}<IsTruncated>false</IsTruncated></ListBucketResult>", objects.concat());
        let head = "HTTP/1.1 200 OK\r\ndate: Mon, 01 Jan 2024 12:00:00 GMT\r\nconnection: close";
        let answer = format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut location = Location::new("s3://bucket");
        location.options.insert("endpoint".into(), format!("http://{}", listener.local_addr().unwrap()));
        location.options.insert("region".into(), "us-east-1".into());
        location.secrets.insert("access_key_id".into(), "tester".into());
        location.secrets.insert("secret_access_key".into(), "tester-secret".into());
        std::thread::spawn(move || {
            for mut stream in listener.incoming().map_while(Result::ok) {
                if BufReader::new(&stream).lines().map_while(Result::ok).any(|line| line.is_empty()) {
                    stream.write_all(answer.as_bytes()).unwrap();
                }
            }
        });
        location
    }

    /// What a pass knows once it has listed `location`.
    async fn listed(location: Location, folder: &std::path::Path) -> Arc<Shared> {
        let mount = SourceMount { path: RelativePath::root(), location };
        let sources = vec![mount.open().unwrap()];
        let job = CopyJob::new("job", vec![mount], Location::new(format!("file://{}/copy", folder.display())));
        let journal = Journal::open(folder.join("journal")).unwrap();
        let blocks = BlockStore::open(folder.join("blocks")).unwrap();
        let listings = Listings {
            source: Listing::to_read(&folder.join("source"), &sources, None, &blocks).await.unwrap(),
            target: Listing::create(&folder.join("target")).unwrap(),
            last_pass: None,
            tables: Tables::default(),
            source_tables: Tables::default(),
            top_modes: TopModes { source: OnceCell::new(), target: OnceCell::new() },
        };
        let ctx = CopyContext::new(journal, blocks, watch::Sender::default(), CancellationToken::new());
        let meter = Meter::new(ctx.progress.clone(), ctx.clock.clone());
        let target = job.open_target().unwrap();
        let run = Run { job, ctx, sources, target, buffered: Buffered::default() };
        let flow = run.flow();
        Shared::new(run, flow, meter, listings).unwrap().0
    }

    // Promise: sync/short-stop
    #[tokio::test(flavor = "multi_thread")]
    async fn a_source_was_quiet_only_if_nothing_was_uploaded_since_the_listing_began() {
        for (uploaded, has_seen_writer, seconds) in [
            ("11:59:00", false, Some(60)),
            ("12:00:00", false, None),
            ("12:00:05", false, None),
            ("11:59:00", true, None),
        ] {
            let folder = tempfile::tempdir().unwrap();
            let shared = Box::pin(listed(bucket(uploaded), folder.path())).await;
            shared.has_seen_writer.store(has_seen_writer, Ordering::Relaxed);
            let quiet = quiet_before_listing(&shared).unwrap();
            assert_eq!(quiet, seconds.map(Duration::from_secs), "{uploaded} {has_seen_writer}");
        }
    }
}
