//! The groups of commands and the styles that the short and the long help share.

use clap::builder::styling::Style;

/// The headings of `fluvial --help`, with their commands.
pub(super) const GROUPS: [(&str, &str); 6] = [
    ("Everyday work", "sync protect ls status dataset storage op search query ui"),
    ("Check, move and back up", "verify cutover migrate backup restore repository catalog hook"),
    ("Cache and compute", "mount unmount mounts placement load process flow schedule"),
    ("Run a fleet", "up down demo doctor hub cluster member node token link multicluster"),
    ("Users and access", "user namespace grant audit kubeconfig"),
    ("Any object, and tools", "get describe apply edit label delete watch kubectl completion"),
];

pub(super) const HEADING: Style = Style::new().bold().underline();
pub(super) const NAME: Style = Style::new().bold();
