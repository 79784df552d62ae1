//! Displays an operation's progress: a bar on a terminal, periodic lines otherwise.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use fluvial_base::helpers::text;
use fluvial_base::reporting::reason::Reason;
use fluvial_kinds::display::{self, human_duration};
use fluvial_kinds::kinds::parts::operation::Progress as Done;
use fluvial_kinds::kinds::parts::operation_ref::OperationPhase;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::time::Instant;

use crate::output::{self, places};
use crate::wait::WaitReason;

/// The time between two progress lines, if the output is not a terminal.
const LINE_INTERVAL: Duration = Duration::from_secs(30);
/// The time before the first progress line, if the operation is waiting for something.
const FIRST_REASON: Duration = Duration::from_secs(10);
/// Reasons for waiting are shown only after this time, because every operation waits briefly before it starts.
const PATIENCE: Duration = Duration::from_secs(3);

/// The activity of an operation whose target is full.
const LACKS_SPACE: &str = "Waiting for space";

/// The status fields that all kinds of operation have in common.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommonStatus {
    pub phase: OperationPhase,
    pub reason: Reason,
    pub message: String,
    pub progress: Done,
}

/// A progress display.
pub(crate) struct Progress {
    bar: Option<ProgressBar>,
    lines: bool,
    reason: Option<WaitReason>,
    began: Instant,
    /// When the last line was printed, and the activity then.
    last: Option<(Instant, String)>,
}

impl Progress {
    /// Displays nothing.
    pub(crate) fn silent() -> Self {
        Self { bar: None, lines: false, reason: None, began: Instant::now(), last: None }
    }

    /// Displays only the reasons for waiting, for a process whose own output is shown.
    pub(crate) fn reasons() -> Self {
        Self { reason: Some(WaitReason::new()), ..Self::silent() }
    }

    /// Creates a display on stderr: a progress bar on a terminal, and periodic lines otherwise or in quiet mode.
    pub(crate) fn stderr() -> Self {
        if output::is_quiet() || !stderr().is_terminal() {
            return Self { lines: true, ..Self::silent() };
        }
        let bar = ProgressBar::with_draw_target(Some(1), ProgressDrawTarget::stderr());
        // The template has no rate or ETA, because the client sees only samples of the progress. The agent's own
        // figures are shown in the message instead.
        if let Ok(style) = ProgressStyle::with_template("{bar:20.cyan} {wide_msg}") {
            bar.set_style(style.progress_chars("━╸─"));
        }
        Self { bar: Some(bar), ..Self::silent() }
    }

    /// Updates the display with a status. Shows nothing once the operation has ended or is only following its source.
    pub(crate) fn show(&mut self, status: &CommonStatus) {
        if status.phase.is_final() || status.reason == Reason::Following {
            return;
        }
        let shows_wait_reason = output::is_verbose() || self.began.elapsed() >= PATIENCE;
        let waiting_for = if shows_wait_reason { wait_reason(status) } else { None };
        let text = progress_text(status, waiting_for);
        if let Some(bar) = &self.bar {
            bar.set_length(status.progress.bytes_total.max(1));
            bar.set_position(status.progress.bytes_done.min(status.progress.bytes_total));
            bar.set_message(text::plain(&places::as_typed(&text)));
        } else if self.lines {
            // A wait for space is told once, because only the user can end it.
            let activity = if lacks_space(status) { LACKS_SPACE } else { activity(status) };
            if activity != LACKS_SPACE || self.last.as_ref().is_none_or(|(_, last)| last != LACKS_SPACE) {
                self.print_line_if_due(&text, activity, waiting_for.is_some());
            }
        } else if let Some(reason) = &mut self.reason {
            reason.update(&status.message);
        }
    }

    /// Prints a warning on a line of its own, without disturbing the bar. A display that shows no progress ignores it.
    pub(crate) fn warn(&self, warning: &str) {
        let print = || eprintln!("warning: {}", text::plain(warning));
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None if self.lines => print(),
            None => {}
        }
    }

    /// Shows why the status is currently unavailable.
    pub(crate) fn show_error(&mut self, why: &str) {
        match &self.bar {
            Some(bar) => bar.set_message(text::plain(why)),
            None if self.lines || self.reason.is_some() => {
                let is_held_up = true;
                self.print_line_if_due(why, "", is_held_up);
            }
            None => {}
        }
    }

    /// Prints a progress line if one is due: after `LINE_INTERVAL`, sooner for the first line of an operation that is
    /// held up, and with `-v` whenever the activity changes.
    fn print_line_if_due(&mut self, line: &str, activity: &str, is_held_up: bool) {
        let is_due = match &self.last {
            _ if output::is_verbose() && self.last.as_ref().is_none_or(|(_, last)| last != activity) => true,
            Some((at, _)) => at.elapsed() >= LINE_INTERVAL,
            None => self.began.elapsed() >= if is_held_up { FIRST_REASON } else { LINE_INTERVAL },
        };
        if is_due {
            eprintln!("{}", text::plain(line));
            self.last = Some((Instant::now(), activity.to_owned()));
        }
    }

    /// Clears the bar.
    pub(crate) fn end(&mut self) {
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
    }
}

/// One word for what the operation is doing, such as `Comparing`.
fn activity(status: &CommonStatus) -> &str {
    match (&status.reason, status.phase) {
        (Reason::Planning, _) => "Comparing",
        (Reason::CuttingOver, _) => "Finishing",
        (Reason::Unset, OperationPhase::Pending) => "Preparing",
        (Reason::Unset, _) => status.phase.as_str(),
        (reason, _) => reason.as_str(),
    }
}

fn lacks_space(status: &CommonStatus) -> bool {
    status.message.starts_with(&format!("{}: ", Reason::NoSpace))
}

/// What the operation waits for, if anything. A message about skipped files does not count: the result lists those.
fn wait_reason(status: &CommonStatus) -> Option<&str> {
    let is_about_files = status.message.starts_with(&format!("{}: ", Reason::Skipping));
    Some(status.message.as_str()).filter(|message| !message.is_empty() && !is_about_files)
}

/// One line of progress: the activity, what the operation is waiting for (if given), the bytes and files done, the
/// rate, and the time left.
fn progress_text(status: &CommonStatus, waiting_for: Option<&str>) -> String {
    // The figures of the attempts on a full target count bytes that it has refused.
    if lacks_space(status) {
        return status.message.clone();
    }
    let progress = &status.progress;
    let mut parts = Vec::new();
    if progress.files_total > 0 && status.phase != OperationPhase::Pending {
        let files = text::count(progress.files_total, "file", "files");
        parts.push(format!(
            "{} of {}",
            display::human_bytes(progress.bytes_done),
            display::human_bytes(progress.bytes_total)
        ));
        parts.push(format!("{} of {files}", text::number(progress.files_done)));
    } else if progress.files_done > 0 && status.reason == Reason::Copying {
        let files = text::count(progress.files_done, "file", "files");
        parts.push(format!("{} in {files} while the source is listed", display::human_bytes(progress.bytes_done)));
    }
    if progress.bytes_per_second >= 1.0 {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the rate is for display only")]
        parts.push(format!("{}/s", display::human_bytes(progress.bytes_per_second as u64)));
    }
    let time_left = progress.eta_seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    parts.extend(time_left.map(|duration| format!("{} left", human_duration(duration))));
    parts.extend(progress.nodes.map(|nodes| format!("on {nodes} nodes")));
    let bottleneck = if output::is_verbose() { progress.bottleneck } else { None };
    parts.extend(bottleneck.map(|bottleneck| match bottleneck {
        fluvial_base::copies::transfer::Bottleneck::Limit => "at a bandwidth limit".to_owned(),
        other => format!("limited by the {}", other.as_str()),
    }));
    // Put the reason for waiting first, because a progress bar cuts off the end of a long message.
    parts.splice(..0, waiting_for.map(str::to_owned));
    if parts.is_empty() { activity(status).to_owned() } else { format!("{}: {}", activity(status), parts.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_line_shows_amount_rate_and_eta() {
        let progress = Done {
            files_done: 1,
            files_total: 4000,
            bytes_done: 1 << 20,
            bytes_total: 4 << 20,
            bytes_per_second: 2048.0,
            eta_seconds: Some(1536.4),
            bottleneck: Some(fluvial_base::copies::transfer::Bottleneck::Line),
            nodes: Some(4),
        };
        let message = "Skipping: 1 left out".to_owned();
        let phase = OperationPhase::Executing;
        let status = CommonStatus { phase, reason: Reason::Copying, message, progress };
        assert_eq!(
            progress_text(&status, wait_reason(&status)),
            "Copying: 1.0 MiB of 4.0 MiB, 1 of 4,000 files, 2.0 KiB/s, 26 min left, on 4 nodes"
        );
        let full = CommonStatus { message: "NoSpace: full".to_owned(), ..status.clone() };
        assert_eq!(progress_text(&full, wait_reason(&full)), "NoSpace: full");
        let progress = Done { files_done: 1000, bytes_done: 1 << 20, ..Done::default() };
        let early = CommonStatus { progress, ..status };
        assert_eq!(progress_text(&early, None), "Copying: 1.0 MiB in 1,000 files while the source is listed");
        assert_eq!(progress_text(&CommonStatus::default(), Some("waits for gpus")), "Preparing: waits for gpus");
    }

    #[tokio::test(start_paused = true)]
    async fn a_log_gets_a_line_every_thirty_seconds_and_a_hindrance_sooner() {
        for (message, expected) in
            [("", [30, 60, 90].as_slice()), ("no agent", &[10, 40, 70, 100]), ("NoSpace: full", &[10])]
        {
            let mut progress = Progress { lines: true, ..Progress::silent() };
            let status = CommonStatus { message: message.to_owned(), ..CommonStatus::default() };
            let mut printed = Vec::new();
            for second in 1..=100 {
                tokio::time::advance(Duration::from_secs(1)).await;
                progress.show(&status);
                printed.extend(progress.last.iter().filter(|(at, _)| at.elapsed().is_zero()).map(|_| second));
            }
            assert_eq!(printed, expected);
        }
    }
}
