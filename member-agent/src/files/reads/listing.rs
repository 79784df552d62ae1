//! Pages of an S3 bucket listing. A bucket is a namespace, and a key is a dataset's name followed by a file's path.

use fluvial_base::manifest::File;
use fluvial_model::routing::reads::http::etag;

use super::error::ReadError;
use super::files::View;
use super::key_rights::Grants;

/// What to list.
pub(super) struct Query {
    pub prefix: String,
    /// Empty for a recursive listing.
    pub delimiter: String,
    /// Only keys and common prefixes after this one.
    pub after: String,
    pub limit: usize,
}

/// The entries of a page, in byte order. A key comes with its file and ETag; a common prefix has neither.
pub(super) type Entries = Vec<(String, Option<(File, String)>)>;

/// Returns one page and, if another page follows, the value of `after` that requests it.
pub(super) async fn list(
    grants: &Grants,
    access_key: &str,
    bucket: &str,
    query: &Query,
) -> Result<(Entries, Option<String>), ReadError> {
    // A prefix with `/` or `@` names one dataset. Any other prefix may match several.
    let named_dataset = query.prefix.split_once('/').map(|(name, _)| name);
    let named_dataset = named_dataset.or(Some(query.prefix.as_str()).filter(|prefix| prefix.contains('@')));
    let mut names = match named_dataset {
        Some(name) => vec![name.to_owned()],
        None => grants.readable(access_key, bucket, &query.prefix).await?,
    };
    // Sort the datasets as their keys sort, which continue with a slash.
    names.sort_by_cached_key(|name| format!("{name}/"));
    let mut entries = Entries::new();
    for name in names {
        let dataset_prefix = format!("{name}/");
        if entries.len() > query.limit {
            break;
        }
        // If the whole dataset falls under one common prefix, list that prefix once. Otherwise list the dataset's
        // files, unless they all sort before `after`.
        if let Some(common_prefix) = query.common_prefix(&dataset_prefix) {
            if common_prefix > query.after.as_str() && entries.last().is_none_or(|(last, _)| last != common_prefix) {
                entries.push((common_prefix.to_owned(), None));
            }
        } else if query.after < dataset_prefix || query.after.starts_with(&dataset_prefix) {
            match grants.listable(access_key, bucket, &name).await {
                Ok(view) => query.extend(&mut entries, &view, &dataset_prefix).await?,
                Err(ReadError::NotFound(_)) => {}
                // Leave out a dataset that may not be listed, unless the query names it.
                Err(ReadError::Denied(_)) if named_dataset.is_none() => {}
                Err(error) => return Err(error),
            }
        }
    }
    let has_more = entries.len() > query.limit;
    entries.truncate(query.limit);
    let next_after = if has_more { entries.last().map(|(key, _)| key.clone()) } else { None };
    Ok((entries, next_after))
}

impl Query {
    /// The common prefix under which a key is listed, if the key has the delimiter after the query's prefix.
    fn common_prefix<'a>(&self, key: &'a str) -> Option<&'a str> {
        if self.delimiter.is_empty() {
            return None;
        }
        let rest = key.strip_prefix(&self.prefix)?;
        Some(&key[..self.prefix.len() + rest.find(&self.delimiter)? + self.delimiter.len()])
    }

    /// Appends the keys and common prefixes of one dataset to `entries`. `dataset_prefix` is the dataset's name with a
    /// slash. Stops at one entry more than the limit, which shows that another page follows.
    async fn extend(&self, entries: &mut Entries, view: &View, dataset_prefix: &str) -> Result<(), ReadError> {
        // With the delimiter `/`, a directory below the prefix becomes a common prefix, so it need not be entered.
        let fold_beyond =
            if self.delimiter == "/" { self.prefix.len().saturating_sub(dataset_prefix.len()) } else { usize::MAX };
        // Start after `after`, but not before the prefix or the dataset. Appending NUL yields the smallest string that
        // sorts after a key.
        let mut start_key = format!("{}\0", self.after).max(self.prefix.clone()).max(dataset_prefix.to_owned());
        while entries.len() <= self.limit
            && let Some(start_path) = start_key.strip_prefix(dataset_prefix)
            && let Some((path, file)) = view.first_from(start_path, fold_beyond).await?
        {
            let key = format!("{dataset_prefix}{path}");
            if !key.starts_with(&self.prefix) {
                break;
            }
            if let Some(common_prefix) = self.common_prefix(&key) {
                start_key = successor_of_prefix(common_prefix);
                entries.extend((common_prefix > self.after.as_str()).then(|| (common_prefix.to_owned(), None)));
            } else {
                start_key = format!("{key}\0");
                entries.push((key, file.map(|file| (file, etag(&file, view.version.rewrites)))));
            }
        }
        Ok(())
    }
}

/// The smallest string that sorts after all strings that begin with `prefix`.
fn successor_of_prefix(prefix: &str) -> String {
    let mut text = prefix.trim_end_matches(char::MAX).to_owned();
    let next = text.pop().and_then(|last| (last..=char::MAX).nth(1));
    text.extend(next);
    text
}
