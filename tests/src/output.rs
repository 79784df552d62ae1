//! The result of a command that a test has run.

use std::process::Output;

/// Standard output of a command that succeeded, else its standard error.
pub fn stdout_of(output: Output) -> Result<String, String> {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}
