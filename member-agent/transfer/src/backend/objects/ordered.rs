//! Lists a prefix one page after another, so that a single token says how far the listing has come.

use std::collections::HashSet;

use fluvial_base::manifest::RelativePath;

use super::Objects;
use super::types::Wanted;
use crate::TransferError;
use crate::backend::key_ranges::KeyRange;
use crate::backend::{Detail, Found, raw_keys};

pub(crate) struct OrderedPage {
    /// The objects that a whole listing would have as readable files, as far as this page proves it.
    pub(crate) files: Vec<Found>,
    /// The last key of the page, below the prefix.
    pub(crate) last_key: Option<String>,
    /// The token of the next page; `None` on the last page.
    pub(crate) next: Option<String>,
}

/// How a store sorts its keys.
#[derive(Clone, Copy)]
enum Order {
    Bytes,
    /// A slash comes before all other characters, as in Azure's hierarchical namespaces.
    SlashFirst,
}

impl Order {
    /// The order of a page. If both fit, the order of bytes is assumed, which proves less.
    fn of(keys: &[String]) -> Option<Self> {
        let fits = |order: &Self| keys.is_sorted_by(|one, next| !order.precedes(next, one));
        [Self::Bytes, Self::SlashFirst].into_iter().find(fits)
    }

    fn precedes(self, one: &str, other: &str) -> bool {
        match self {
            Self::Bytes => one < other,
            Self::SlashFirst => one.split('/').lt(other.split('/')),
        }
    }
}

/// Whether the sorted `keys` of a page prove that no key begins with `KEY/`. Such a key would make `key` a directory.
fn is_no_directory(key: &str, keys: &[String], order: Order, is_last_page: bool) -> bool {
    let below = format!("{key}/");
    let next = keys.get(keys.partition_point(|other| order.precedes(other, &below)));
    next.map_or(is_last_page, |next| !next.starts_with(&below))
}

impl Objects {
    /// The page at `token`, which is empty for the first page. `None` if the store does not sort its keys.
    pub(crate) async fn ordered_page(&self, token: String) -> Result<Option<OrderedPage>, TransferError> {
        let page = self.page(KeyRange { token, ..KeyRange::all(&self.client.prefix) }, self.dialect.page).await?;
        let keys: Vec<String> = page.objects.iter().map(|object| object.key.clone()).collect();
        let Some(order) = Order::of(&keys) else { return Ok(None) };
        let mut files = Vec::with_capacity(keys.len());
        for object in page.objects.into_iter().filter(|it| is_no_directory(&it.key, &keys, order, page.next.is_empty()))
        {
            files.extend(self.listed(object, Wanted::Only(Detail::Tags)).await?);
        }
        let skipped: HashSet<String> = self.skipped.take().into_iter().map(|file| file.path).collect();
        files.retain(|found| {
            !found.entry.is_directory() && !raw_keys::is_raw(&found.path) && !skipped.contains(found.path.as_str())
        });
        Ok(Some(OrderedPage {
            files,
            last_key: keys.last().map(|key| self.client.below(key).to_owned()),
            next: Some(page.next).filter(|next| !next.is_empty()),
        }))
    }

    /// The keys below the prefix that come after `after`, at least up to `last`. `None` if the store cannot list a range.
    pub(crate) async fn keys_between(
        &self,
        after: &str,
        last: &RelativePath,
    ) -> Result<Option<HashSet<String>>, TransferError> {
        if !self.dialect.lists_from_key {
            return Ok(None);
        }
        let prefix = &self.client.prefix;
        let after = if after.is_empty() { String::new() } else { format!("{prefix}{after}") };
        let mut range = KeyRange { after, ..KeyRange::all(prefix) };
        let mut found = HashSet::new();
        loop {
            let page = self.page(range.clone(), self.dialect.page).await?;
            let keys = || page.objects.iter().map(|object| &object.key);
            if !std::iter::once(&range.after).chain(keys()).is_sorted() {
                return Ok(None);
            }
            found.extend(keys().map(|key| self.client.below(key).to_owned()));
            if page.next.is_empty() || keys().next_back().is_some_and(|key| *key >= self.key(last)) {
                return Ok(Some(found));
            }
            range.token = page.next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_a_file_only_if_the_page_shows_that_nothing_is_below_it() {
        let keys = ["a", "a.txt", "a/b", "b", "c", "c-1"].map(str::to_owned);
        let files = |is_last_page| {
            keys.iter().filter(|key| is_no_directory(key, &keys, Order::Bytes, is_last_page)).collect::<Vec<_>>()
        };
        assert_eq!(files(true), ["a.txt", "a/b", "b", "c", "c-1"]);
        assert_eq!(files(false), ["a.txt", "a/b", "b"]);
    }

    #[test]
    fn a_hierarchical_namespace_lists_in_order_too() {
        let keys = ["a", "a/x", "a-b", "c", "c.txt"].map(str::to_owned);
        let order = Order::of(&keys).unwrap();
        let files: Vec<_> = keys.iter().filter(|key| is_no_directory(key, &keys, order, false)).collect();
        assert_eq!(files, ["a/x", "a-b", "c"]);
        assert!(Order::of(&["b", "a"].map(str::to_owned)).is_none());
    }
}
