//! The metrics of each dataset in this machine's cache.
//!
//! Invariants: a dataset is labelled only with its uid, since a scraper may have no right to see its name or namespace;
//! the number of series is bounded.

use fluvial_base::usage::CacheCounts;
use fluvial_model::fleet::metrics::{Family, Kind, Scrape};

/// The most datasets in one scrape.
pub(super) const MAX_DATASETS: usize = 200;

const OPENS: Family = Family {
    name: "fluvial_agent_dataset_opens_total",
    kind: Kind::Counter,
    labels: &["dataset_uid", "result"],
    help: "Files of a dataset opened in this machine's cache: hit or miss.",
};
const SOURCE_BYTES: Family = Family {
    name: "fluvial_agent_dataset_source_bytes_total",
    kind: Kind::Counter,
    labels: &["dataset_uid"],
    help: "Bytes of a dataset that this machine's cache has fetched from the store.",
};
const UNUSED: Family = Family {
    name: "fluvial_agent_dataset_unused_bytes_total",
    kind: Kind::Counter,
    labels: &["dataset_uid"],
    help: "Bytes of a dataset's files that this machine's cache has prefetched in vain.",
};
const WAITED: Family = Family {
    name: "fluvial_agent_dataset_waited_seconds_total",
    kind: Kind::Counter,
    labels: &["dataset_uid"],
    help: "The time that a dataset's readers have waited for this machine's cache.",
};

/// The families that have series for each dataset.
pub const FAMILIES: &[Family] = &[OPENS, SOURCE_BYTES, UNUSED, WAITED];

/// Adds the counts of datasets, each given with its uid.
pub(super) fn write(scrape: &mut Scrape, datasets: &[(String, CacheCounts)]) {
    for (uid, counts) in datasets {
        scrape.sample(&OPENS, &[uid.as_str(), "hit"], counts.hits);
        scrape.sample(&OPENS, &[uid.as_str(), "miss"], counts.misses);
    }
    for (uid, counts) in datasets {
        scrape.sample(&SOURCE_BYTES, &[uid.as_str()], counts.source_bytes);
    }
    for (uid, counts) in datasets {
        scrape.sample(&UNUSED, &[uid.as_str()], counts.unused_bytes);
    }
    for (uid, counts) in datasets {
        scrape.sample(&WAITED, &[uid.as_str()], counts.waited().as_secs_f64());
    }
}
