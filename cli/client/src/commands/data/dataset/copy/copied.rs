//! The result of an upload or a download.

/// How much `dataset cp` has copied, and where to.
pub(in crate::commands::data::dataset) struct Copied {
    pub files: u64,
    pub bytes: u64,
    /// The location of the copy, as it is shown to the user.
    pub target: String,
}
