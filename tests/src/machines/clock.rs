//! Shifts the wall clock of individual processes with an `LD_PRELOAD` library. The system clock is never changed.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The clock of one process.
#[derive(Debug)]
pub struct Clock {
    library: PathBuf,
    path: PathBuf,
    shift: File,
}

impl Clock {
    /// Creates a clock named `name` in `folder`, with no offset.
    #[track_caller]
    pub fn new(folder: &Path, name: &str) -> Self {
        let library = folder.join("shift.so");
        if !library.exists() {
            let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/machines/clock/shift.c");
            let mut compiler = Command::new("cc");
            compiler.args(["-shared", "-fPIC", "-O2", "-o"]).arg(&library).arg(source);
            let output = compiler.output().expect("failed to run the C compiler");
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        }
        let path = folder.join(name);
        let shift = File::options().read(true).write(true).create(true).truncate(true).open(&path);
        let clock = Self { library, path, shift: shift.expect("failed to create a file") };
        clock.shift(0);
        clock
    }

    /// Sets the offset from the system clock, in seconds.
    #[track_caller]
    pub fn shift(&self, seconds: i64) {
        self.shift.write_all_at(&seconds.to_ne_bytes(), 0).expect("failed to write a file");
    }

    /// The environment variables that make a process use this clock.
    pub fn environment(&self) -> Vec<(String, String)> {
        let text = |path: &Path| path.display().to_string();
        vec![("LD_PRELOAD".into(), text(&self.library)), ("FLUVIAL_TEST_CLOCK".into(), text(&self.path))]
    }

    /// Like [`Self::environment`], but the process trusts each shift immediately, instead of first treating it as a
    /// possible clock fault.
    pub fn trusted_environment(&self) -> Vec<(String, String)> {
        [self.environment(), vec![("FLUVIAL_CLOCK_SETTLE_SECONDS".into(), "0".into())]].concat()
    }
}
