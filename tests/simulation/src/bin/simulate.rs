//! `simulate`: see [`fluvial_simulation`] and its module `command`.

use std::process::ExitCode;

#[cfg(debug_assertions)]
fn main() -> ExitCode {
    fluvial_simulation::command::main()
}

#[cfg(not(debug_assertions))]
fn main() -> ExitCode {
    eprintln!("error: this build, like all release builds, does not include the simulation: use `just simulate`");
    ExitCode::FAILURE
}
