//! Metrics in the Prometheus text format: the metric [`families`], and the encoding of a scrape.
//!
//! Invariant: no label names a dataset, an operation, a namespace or a user, since a scraper may have no right to see
//! them. The number of series is bounded: only the datasets that were read last have their own, under their uids.
//!
//! Deliberately absent: a global registry. Several hubs and agents may share a process, and most values are read at the
//! scrape.

pub mod families;
mod family;

use std::fmt::{Display, Write as _};

use jiff::Timestamp;

pub use self::family::{Family, Kind};

/// The media type of a scrape.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";
/// Upper bounds of the buckets of durations, in seconds: from a local read to several elections.
const BUCKETS: [f64; 10] = [0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 1.0, 2.5, 10.0];

/// Observed durations, in cumulative buckets.
#[derive(Debug, Clone, Default)]
pub struct Histogram {
    buckets: [u64; BUCKETS.len()],
    count: u64,
    sum: f64,
}

impl Histogram {
    /// Records one duration, in every bucket whose upper bound it does not exceed.
    pub fn observe(&mut self, seconds: f64) {
        for (count, bound) in self.buckets.iter_mut().zip(BUCKETS) {
            *count += u64::from(seconds <= bound);
        }
        self.count += 1;
        self.sum += seconds;
    }
}

/// The text of one scrape. The samples of one family must be added one after another.
#[derive(Debug, Default)]
pub struct Scrape {
    text: String,
    current: &'static str,
}

impl Scrape {
    /// Starts a scrape with the metrics in [`families::COMMON`]. `proc_status` is the text of `/proc/self/status`.
    pub fn of_process(started: Timestamp, certificate_expiry: Option<Timestamp>, proc_status: &str) -> Self {
        let mut scrape = Self::default();
        scrape.sample(&families::BUILD_INFO, &[env!("CARGO_PKG_VERSION")], 1);
        scrape.sample(&families::START_TIME, &[], started.as_second());
        if let Some(expiry) = certificate_expiry {
            scrape.sample(&families::CERTIFICATE_EXPIRY, &[], expiry.as_second());
        }
        let resident = proc_status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.strip_suffix("kB"));
        if let Some(kib) = resident.and_then(|kib| kib.trim().parse::<u64>().ok()) {
            scrape.sample(&families::RESIDENT_MEMORY, &[], kib.saturating_mul(1024));
        }
        scrape
    }

    /// Adds the space on the disk of the data directory, if it is known.
    pub fn disk(&mut self, disk: Option<&fluvial_base::reporting::health::Disk>) {
        if let Some(disk) = disk {
            self.sample(&families::DISK_AVAILABLE, &[], disk.available_bytes);
            self.sample(&families::DISK_SIZE, &[], disk.size_bytes);
            self.sample(&families::DISK_AVAILABLE_INODES, &[], disk.available_inodes);
            self.sample(&families::DISK_INODES, &[], disk.inodes);
        }
    }

    /// Adds a sample of a counter or a gauge; `labels` are the values of the family's labels.
    pub fn sample(&mut self, family: &Family, labels: &[&str], value: impl Display) {
        self.line(family, "", labels, &value);
    }

    /// Adds the samples of a histogram.
    pub fn histogram(&mut self, family: &Family, labels: &[&str], histogram: &Histogram) {
        let finite = BUCKETS.iter().map(f64::to_string).zip(histogram.buckets);
        for (bound, count) in finite.chain([("+Inf".to_owned(), histogram.count)]) {
            self.line(family, "_bucket", &[labels, &[bound.as_str()]].concat(), &count);
        }
        self.line(family, "_sum", labels, &histogram.sum);
        self.line(family, "_count", labels, &histogram.count);
    }

    /// Writes one sample. If `values` has one more entry than the family has labels, that entry is the bucket's bound
    /// `le`.
    fn line(&mut self, family: &Family, suffix: &str, values: &[&str], value: &dyn Display) {
        let Family { name, kind, labels, help } = *family;

        // The first sample of a family is preceded by the family's header.
        if std::mem::replace(&mut self.current, name) != name {
            let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {}", kind.as_str());
        }
        let escaped = values.iter().map(|text| text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"));
        let pairs: Vec<String> =
            labels.iter().chain(&["le"]).zip(escaped).map(|(label, text)| format!("{label}=\"{text}\"")).collect();
        let pairs = if pairs.is_empty() { String::new() } else { format!("{{{}}}", pairs.join(",")) };
        let _ = writeln!(self.text, "{name}{suffix}{pairs} {value}");
    }

    pub fn into_text(self) -> String {
        self.text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped_and_buckets_are_cumulative() {
        let mut scrape = Scrape::default();
        let mut histogram = Histogram::default();
        [0.25, 0.5, 60.0].into_iter().for_each(|seconds| histogram.observe(seconds));
        scrape.sample(&families::CACHES, &["a\"b\\c\nd"], 2);
        scrape.histogram(&families::REQUEST_DURATION, &["rest"], &histogram);
        let text = scrape.into_text();
        assert_eq!(text.matches("# TYPE").count(), 2);
        for expected in [
            r#"fluvial_caches{phase="a\"b\\c\nd"} 2"#,
            r#"_bucket{protocol="rest",le="0.1"} 0"#,
            r#"_bucket{protocol="rest",le="0.25"} 1"#,
            r#"_bucket{protocol="rest",le="10"} 2"#,
            r#"_bucket{protocol="rest",le="+Inf"} 3"#,
            r#"_sum{protocol="rest"} 60.75"#,
        ] {
            assert!(text.lines().any(|line| line.ends_with(expected)), "{expected} is not in {text}");
        }
    }
}
