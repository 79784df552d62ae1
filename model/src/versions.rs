//! ③⑧ A dataset's history: which manifests are one version, how long versions stay, and where their bytes are kept.

mod keeping;
mod record;
pub mod retention;

pub(crate) use self::keeping::keeping_in;
pub use self::keeping::{Keeping, keeping};
pub use self::record::{Found, add_alias, at_sources, make_current, record, start_history};
