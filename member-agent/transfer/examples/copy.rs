//! One copy: `copy JOB SOURCE-URI TARGET-URI STATE-DIR [PART-SIZE [HALT-AT]]`; S3 options come from the usual `AWS_`
//! variables.
//!
//! Once HALT-AT bytes are done, it prints its progress and waits to be killed, with writes still in flight.
#![allow(clippy::print_stdout)]

use std::error::Error;
use std::path::PathBuf;

use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_transfer::copy::{CopyContext, CopyJob, Progress, copy};
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::journal::Journal;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Builds the location for `uri`, with S3 options and keys from the `AWS_` variables.
fn location(uri: &str) -> Location {
    let mut location = Location::new(uri);
    let variable = |name: &str| std::env::var(name).ok();
    for (option, name) in [("endpoint", "AWS_ENDPOINT_URL"), ("region", "AWS_REGION")] {
        location.options.extend(variable(name).map(|value| (option.to_owned(), value)));
    }
    for (option, name) in [("access_key_id", "AWS_ACCESS_KEY_ID"), ("secret_access_key", "AWS_SECRET_ACCESS_KEY")] {
        location.secrets.extend(variable(name).map(|value| (option.to_owned(), value.into())));
    }
    location
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [id, source, target, state_dir, optional_arguments @ ..] = arguments.as_slice() else {
        return Err("usage: copy JOB SOURCE-URI TARGET-URI STATE-DIR [PART-SIZE [HALT-AT]]".into());
    };
    let state_dir = PathBuf::from(state_dir);
    std::fs::create_dir_all(&state_dir)?;
    let sources = vec![SourceMount { path: RelativePath::root(), location: location(source) }];
    let mut job = CopyJob::new(id, sources, location(target));
    if let Some(part_size) = optional_arguments.first() {
        job.part_size = part_size.parse()?;
    }
    let halt_at_bytes: u64 = optional_arguments.get(1).map_or(Ok(u64::MAX), |bytes| bytes.parse())?;
    let (progress, mut progress_receiver) = watch::channel(Progress::default());
    let journal = Journal::open(state_dir.join("journal.sqlite"))?;
    let blocks = BlockStore::open(state_dir.join("blocks"))?;
    let run = copy(job, CopyContext::new(journal, blocks, progress, CancellationToken::new()));
    tokio::pin!(run);
    let halted = async {
        progress_receiver.wait_for(|progress| progress.bytes_done >= halt_at_bytes).await.map(|now| now.clone())
    };
    tokio::select! {
        biased;
        Ok(progress) = halted => {
            println!("{}", serde_json::to_string(&progress)?);
            // The copy is not dropped, so its tasks go on. It is not polled either, so it cannot commit.
            std::future::pending::<()>().await;
        }
        report = &mut run => println!("{}", serde_json::to_string(&report?)?),
    }
    Ok(())
}
