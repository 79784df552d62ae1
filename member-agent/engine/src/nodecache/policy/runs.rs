//! Recognises a client that streams a file in ranged requests, each of which opens the file anew.

use std::collections::VecDeque;
use std::ops::Range;

use super::watched::hash;
use crate::nodecache::config::PART_BYTES;

/// How many runs of a version are remembered.
const MAX_RUNS: usize = 64;

/// The latest runs of requests that follow each other without a gap, with the hashes of their files' paths.
#[derive(Debug, Default)]
pub(in crate::nodecache) struct Runs(VecDeque<(u64, Range<u64>)>);

impl Runs {
    /// Records a request, and returns its whole run if it continues one. A request for less than a part is a sample.
    pub(in crate::nodecache) fn continued_by(&mut self, path: &str, request: Range<u64>) -> Option<Range<u64>> {
        if request.end - request.start < PART_BYTES {
            return None;
        }
        let file = hash(path);
        let at = self.0.iter().position(|(other, run)| *other == file && run.end == request.start);
        let run = at.and_then(|at| self.0.remove(at)).map(|(_, run)| run.start..request.end);
        self.0.truncate(MAX_RUNS - 1);
        self.0.push_front((file, run.clone().unwrap_or(request)));
        run
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_large_request_that_begins_where_another_of_its_file_has_ended_continues_a_run() {
        let mut runs = Runs::default();
        let mut request = |path, mib: Range<u64>| runs.continued_by(path, mib.start << 20..mib.end << 20);
        assert_eq!([request("a", 0..8), request("b", 8..16), request("a", 9..16)], [None, None, None]);
        assert_eq!([request("a", 8..9), request("a", 9..10)], [Some(0..9 << 20), Some(0..10 << 20)]);
        assert_eq!(runs.continued_by("a", 10 << 20..(10 << 20) + 4096), None);
    }
}
