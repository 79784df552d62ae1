//! Lists large directories in parallel, in a store that cannot begin a listing at a key.

use std::collections::BTreeSet;

use futures::TryStreamExt as _;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;

use super::Objects;
use super::types::Object;
use crate::backend::key_ranges::{CONCURRENCY, KeyRange};
use crate::error::TransferError;

/// A directory is split into its subdirectories only if a page has keys of at most this many of them. Many small
/// subdirectories would multiply the requests.
const DIRECTORIES_PER_PAGE: usize = 8;

impl Objects {
    /// Sends all objects that begin with `prefix` to `pages`, in any order.
    pub(super) async fn list_by_directories(
        &self,
        prefix: String,
        pages: &mpsc::Sender<Vec<Object>>,
    ) -> Result<(), TransferError> {
        let mut waiting = vec![prefix];
        let mut running = FuturesUnordered::new();
        loop {
            // Start as many waiting directories as there are free slots, from the end of the list.
            let left_waiting = waiting.len().saturating_sub(CONCURRENCY - running.len());
            running.extend(waiting.drain(left_waiting..).map(|prefix| self.list_or_split(prefix, pages)));
            let Some(directories) = running.try_next().await? else { return Ok(()) };
            if pages.is_closed() {
                return Ok(());
            }
            waiting.extend(directories);
        }
    }

    /// Lists a directory recursively, or else lists only its direct contents and returns its subdirectories to be
    /// listed separately.
    async fn list_or_split(
        &self,
        prefix: String,
        pages: &mpsc::Sender<Vec<Object>>,
    ) -> Result<Vec<String>, TransferError> {
        let mut range = KeyRange::all(&prefix);
        let mut page = self.page(range.clone(), self.dialect.page).await?;
        let directory_of = |object: &Object| Some(object.key.strip_prefix(&prefix)?.split_once('/')?.0.to_owned());
        let subdirectory_count = page.objects.iter().filter_map(directory_of).collect::<BTreeSet<_>>().len();
        // Split only a directory that has several pages, and whose first page shows a few large subdirectories.
        if !page.next.is_empty()
            && (1..=DIRECTORIES_PER_PAGE).contains(&subdirectory_count)
            && let Some((objects, directories)) = self.service.list_level(&prefix).await?
        {
            let _ = pages.send(objects).await;
            return Ok(directories);
        }
        while pages.send(page.objects).await.is_ok() && !page.next.is_empty() {
            range.token = page.next;
            page = self.page(range.clone(), self.dialect.page).await?;
        }
        Ok(Vec::new())
    }
}
