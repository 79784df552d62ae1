//! Stores text as a tree: the text is cut into pieces, which become the targets of numbered links. Hubs can therefore
//! replicate and garbage-collect it in the same way as a version.

use bytes::Bytes;

use super::block::MAX_TARGET_BYTES;
use super::build::{BuildError, TreeBuilder};
use super::entry::Entry;
use super::hash::{BlockHash, Root};
use super::path::RelativePath;
use super::read::{ReadError, walk};

/// Builds the tree of a text that arrives in parts. The text must not contain NUL.
pub struct TextWriter<S> {
    tree: TreeBuilder<S>,
    /// The text that does not fill a piece yet.
    rest: String,
    pieces: u64,
}

impl<E, S> TextWriter<S>
where
    E: std::error::Error + 'static,
    S: FnMut(BlockHash, Vec<u8>) -> Result<(), E>,
{
    /// Creates a writer that passes each finished block to `sink`.
    pub fn new(sink: S) -> Self {
        Self { tree: TreeBuilder::new(sink), rest: String::new(), pieces: 0 }
    }

    /// Appends text. Every full piece is added to the tree, and the remainder waits for the next call.
    pub fn push(&mut self, text: &str) -> Result<(), BuildError<E>> {
        let pending_text = std::mem::take(&mut self.rest) + text;
        let mut rest = pending_text.as_str();
        while rest.len() >= MAX_TARGET_BYTES {
            let (piece, remainder) = rest.split_at(rest.floor_char_boundary(MAX_TARGET_BYTES));
            self.push_piece(piece.to_owned())?;
            rest = remainder;
        }
        rest.clone_into(&mut self.rest);
        Ok(())
    }

    pub fn finish(mut self) -> Result<Root, BuildError<E>> {
        if !self.rest.is_empty() {
            let piece = std::mem::take(&mut self.rest);
            self.push_piece(piece)?;
        }
        Ok(self.tree.finish()?.root)
    }

    /// Adds a piece as the target of a link. Its name is its number, padded with zeros so that the names sort in order.
    fn push_piece(&mut self, target: String) -> Result<(), BuildError<E>> {
        let name = RelativePath::parse(&format!("{:012}", self.pieces)).expect("digits are a valid name");
        self.pieces += 1;
        self.tree.push(&name, Entry::Symlink { target })
    }
}

/// The pieces of a stored text, in order.
pub fn pieces<G: Fn(&BlockHash) -> Option<Bytes>>(
    root: Root,
    get: G,
) -> impl Iterator<Item = Result<String, ReadError>> {
    walk(root, get).filter_map(|entry| match entry {
        Ok((_, Entry::Symlink { target })) => Some(Ok(target)),
        Ok(_) => None,
        Err(error) => Some(Err(error)),
    })
}
