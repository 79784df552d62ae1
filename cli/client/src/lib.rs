//! The commands of `fluvial` that are clients of the hub's API, and what all commands share: argument parsers, the API
//! client and output.
//!
//! Start with [`Command`]. The binary adds the commands that run hubs and agents, and `schedule`.
//!
//! Deliberately absent: the hub, agent and model crates, so that changing them does not recompile this one.

/// Replaces the standard macro in this crate with [`output::aside`]. That escapes control characters, because warnings
/// and progress lines quote untrusted file names and messages.
macro_rules! eprintln {
    ($($argument:tt)+) => {
        $crate::output::aside(&format!($($argument)+))
    };
}

/// Like `eprintln!`, but does not panic if standard error is a closed pipe.
#[macro_export]
macro_rules! eprintln_or_drop {
    ($($argument:tt)+) => {{
        let _ = std::io::Write::write_fmt(&mut std::io::stderr(), format_args!("{}\n", format_args!($($argument)+)));
    }};
}

pub mod args;
pub mod client;
mod command;
pub mod commands;
pub mod demo;
pub mod documents;
pub mod help;
pub mod kinds;
pub mod left_out;
mod lines;
mod location;
pub mod nouns;
pub mod objects;
pub mod output;
pub mod reboot;
mod scans;
pub mod signals;
pub mod status;
mod uri_patterns;
pub mod wait;

pub use self::command::Command;
