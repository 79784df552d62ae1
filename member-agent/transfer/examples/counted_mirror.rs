//! The first pass of a mirror: `counted_mirror SOURCE-URI TARGET-URI STATE-DIR`. It prints how many SQL statements it
//! has run.
//!
//! It is a program of its own, because SQLite's hook for new connections applies to a whole process.
#![allow(clippy::print_stdout)]
#![allow(unsafe_code, reason = "rusqlite has no safe way to trace connections that other code opens")]

use std::error::Error;
use std::ffi::{c_char, c_int, c_uint, c_void};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use fluvial_base::copies::transfer::MirrorRules;
use fluvial_base::manifest::path::RelativePath;
use fluvial_stores::access::location::{Location, SourceMount};
use fluvial_transfer::copy::{CopyContext, CopyJob, Mode, Progress, copy};
use fluvial_transfer::records::blocks::BlockStore;
use fluvial_transfer::records::journal::Journal;
use rusqlite::ffi;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

static STATEMENTS: AtomicU64 = AtomicU64::new(0);

/// The trace callback that SQLite calls for each statement that it runs.
extern "C" fn count(_: c_uint, _: *mut c_void, _: *mut c_void, _: *mut c_void) -> c_int {
    STATEMENTS.fetch_add(1, Ordering::Relaxed);
    0
}

/// The extension that SQLite runs for each new connection. It installs `count` as the trace callback.
unsafe extern "C" fn trace(
    connection: *mut ffi::sqlite3,
    _: *mut *mut c_char,
    _: *const ffi::sqlite3_api_routines,
) -> c_int {
    // SAFETY: SQLite passes an open connection, and the callback uses none of its arguments.
    unsafe { ffi::sqlite3_trace_v2(connection, ffi::SQLITE_TRACE_STMT, Some(count), std::ptr::null_mut()) }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [source, target, state] = arguments.as_slice() else {
        return Err("usage: counted_mirror SOURCE-URI TARGET-URI STATE-DIR".into());
    };
    // SAFETY: the extension neither opens a connection nor changes the list of extensions.
    unsafe { rusqlite::auto_extension::register_auto_extension(trace)? };

    let state = PathBuf::from(state);
    std::fs::create_dir_all(&state)?;
    let sources = vec![SourceMount { path: RelativePath::root(), location: Location::new(source) }];
    let mode = Mode::Mirror { previous: None, rules: MirrorRules::unlimited() };
    let job = CopyJob { mode, ..CopyJob::new("counted", sources, Location::new(target)) };
    let journal = Journal::open(state.join("journal.sqlite"))?;
    let blocks = BlockStore::open(state.join("blocks"))?;
    let (progress, _) = watch::channel(Progress::default());
    copy(job, CopyContext::new(journal, blocks, progress, CancellationToken::new())).await?;
    println!("{}", STATEMENTS.load(Ordering::Relaxed));
    Ok(())
}
