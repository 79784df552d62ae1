//! ② The tables of what was read, and by whom.

use fluvial_base::table::{Row, Rows};
use fluvial_base::usage::CacheCounts;
use jiff::Timestamp;
use jiff::civil::Date;

use super::declare::table;
use crate::decoding::names::DATA_GROUP;
use crate::usage::{Total, Usage};

table! {
    USAGE = "usage", "What was read, by dataset, cluster and day. The last day of use is always kept.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset, cluster, day]],
    fn day_row(usage: &Usage, day: Date, total: &Total) {
        namespace: Text "The dataset's namespace." = &usage.namespace;
        dataset: Text "Its name." = &usage.dataset;
        cluster: Text "The cluster that served the reads." = &usage.cluster;
        day: Text "The day in UTC, as `date()` writes it: 2030-01-31." = day.to_string();
        bytes_read: Integer "The bytes read. A file that is opened with passthrough counts as read in full."
            = total.counts.bytes_read;
        opens: Integer "Files opened, and requests for files." = total.counts.opens;
        last_used_at: Time "The last use on that day." = total.last_used_at;
    }
}

table! {
    READERS = "readers", "Who read the datasets that have the annotation `fluvial.io/record-readers`.",
    // There is no name column here, so a user with whom only one dataset is shared cannot see its other readers.
    rows: [Rows::namespaced(DATA_GROUP, "datasets")],
    indexes: [[namespace, dataset, cluster, reader]],
    fn reader_row(usage: &Usage, reader: &str, total: &Total) {
        namespace: Text "The dataset's namespace." = &usage.namespace;
        dataset: Text "Its name." = &usage.dataset;
        cluster: Text "The cluster that served the reads." = &usage.cluster;
        reader: Text "The user; for a mount or a job, its creator." = reader;
        bytes_read: Integer "The total bytes that the user has read." = total.counts.bytes_read;
        opens: Integer "Files opened, and requests for files." = total.counts.opens;
        last_used_at: Time "The user's last use." = total.last_used_at;
    }
}

table! {
    CACHE_USAGE = "cache_usage", "What the native cache did, by dataset, cluster and day.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset, cluster, day]],
    fn cache_row(usage: &Usage, day: Date, counts: &CacheCounts, has_all_bytes: bool) {
        namespace: Text "The dataset's namespace." = &usage.namespace;
        dataset: Text "Its name." = &usage.dataset;
        cluster: Text "The cluster of the cache." = &usage.cluster;
        day: Text "The day in UTC, as `date()` writes it: 2030-01-31." = day.to_string();
        hits: Integer "Opens of files that were cached, or being fetched." = counts.hits;
        misses: Integer "The other opens that reached the cache." = counts.misses;
        source_bytes: Integer "The bytes fetched from the store." = counts.source_bytes;
        unused_bytes: Integer "The bytes of the files that were prefetched in vain." = counts.unused_bytes;
        waited_seconds: Real "The time in opens and reads of files that were not wholly cached, summed over readers."
            = counts.waited().as_secs_f64();
        peer_bytes: Integer "The bytes fetched from the cluster's other nodes; null if an earlier release counted."
            = has_all_bytes.then_some(counts.peer_bytes);
        saved_bytes: Integer "The bytes read through the cache, less `source_bytes`; negative while it fills, and null like `peer_bytes`. An open with passthrough counts as the whole file."
            = has_all_bytes.then_some(counts.saved_bytes());
    }
}

table! {
    CACHE_HISTORY = "cache_history", "The figures of `cache_usage` by minute for the last hour, and before that by hour, for three days. Each count is in one row. A period without a report has no row.",
    rows: [Rows::DATASET],
    indexes: [[namespace, dataset, cluster, started_at]],
    fn period_row(usage: &Usage, start: Timestamp, length: i64, counts: &CacheCounts) {
        namespace: Text "The dataset's namespace." = &usage.namespace;
        dataset: Text "Its name." = &usage.dataset;
        cluster: Text "The cluster of the cache." = &usage.cluster;
        started_at: Time "The start of the period." = start;
        seconds: Integer "Its length: 60 or 3600." = length;
        hits: Integer "Opens of files that were cached, or being fetched." = counts.hits;
        misses: Integer "The other opens that reached the cache." = counts.misses;
        source_bytes: Integer "The bytes fetched from the store." = counts.source_bytes;
        unused_bytes: Integer "The bytes of the files that were prefetched in vain." = counts.unused_bytes;
        waited_seconds: Real "The time that readers waited, as in `cache_usage`." = counts.waited().as_secs_f64();
        peer_bytes: Integer "The bytes fetched from the cluster's other nodes." = counts.peer_bytes;
        saved_bytes: Integer "The bytes read through the cache, less `source_bytes`." = counts.saved_bytes();
    }
}

/// The rows of these tables for a stored usage record; none if the record is invalid.
pub(super) fn of_record(value: &[u8]) -> Vec<Row> {
    let usage = Usage::from_bytes(value).unwrap_or_default();
    let days = usage.days.iter().map(|(day, total)| day_row(&usage, *day, total));
    let days =
        days.chain(usage.cache_days.iter().map(|(day, sum)| cache_row(&usage, *day, &sum.counts, sum.has_all_bytes)));
    let periods =
        usage.cache_history.periods().map(|(start, length, counts)| period_row(&usage, start, length, &counts));
    let readers = usage.readers.iter().map(|(reader, total)| reader_row(&usage, reader, total));
    days.chain(periods).chain(readers).collect()
}
