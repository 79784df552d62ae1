//! The option with which a user accepts that continuing work ends at a reboot.

use clap::Args;
use clap::builder::FalseyValueParser;

#[derive(Debug, Clone, Copy, Default, Args)]
pub struct Reboot {
    /// On your local fleet: install no systemd unit, and accept that a reboot stops the work that goes on.
    #[arg(long, env = "FLUVIAL_UNTIL_REBOOT", hide_env_values = true, value_parser = FalseyValueParser::new())]
    pub until_reboot: bool,
}
