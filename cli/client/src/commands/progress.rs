//! Displays an operation's progress: a bar on a terminal, periodic lines otherwise.

use std::io::{IsTerminal as _, stderr};
use std::time::Duration;

use fluvial_base::reason::Reason;
use fluvial_kinds::kinds::{OperationPhase, Progress as Done};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio::time::Instant;

use crate::output;
use crate::wait::WaitReason;

/// The shortest time between two lines.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

/// What the statuses of all kinds have in common.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommonStatus {
    pub phase: OperationPhase,
    /// The phase, if it is from a newer release and unknown to this one. `phase` then only says whether the operation
    /// has ended.
    pub unknown_phase: Option<String>,
    pub reason: Reason,
    pub message: String,
    pub progress: Done,
    pub duration: String,
}

impl CommonStatus {
    /// The phase as the hub calls it.
    pub(crate) fn phase_text(&self) -> &str {
        self.unknown_phase.as_deref().unwrap_or(self.phase.as_str())
    }
}

/// A progress display.
pub(crate) struct Progress {
    bar: Option<ProgressBar>,
    lines: bool,
    reason: Option<WaitReason>,
    last: Option<(Instant, String)>,
}

impl Progress {
    /// Displays nothing.
    pub(crate) const fn silent() -> Self {
        Self { bar: None, lines: false, reason: None, last: None }
    }

    /// Displays only the reasons for waiting, for a process whose own output is shown.
    pub(crate) fn reasons() -> Self {
        Self { reason: Some(WaitReason::new()), ..Self::silent() }
    }

    /// A bar if stderr is a terminal, else lines.
    pub(crate) fn stderr() -> Self {
        if !stderr().is_terminal() {
            return Self { bar: None, lines: true, reason: None, last: None };
        }
        let bar = ProgressBar::with_draw_target(Some(0), ProgressDrawTarget::stderr());
        // The rate and ETA come from the agent and go in the message, since the client sees only samples.
        let style = ProgressStyle::with_template("{wide_bar:.cyan} {bytes}/{total_bytes} {msg}");
        if let Ok(style) = style {
            bar.set_style(style);
        }
        Self { bar: Some(bar), lines: false, reason: None, last: None }
    }

    /// Shows a status.
    pub(crate) fn show(&mut self, status: &CommonStatus) {
        if let Some(bar) = &self.bar {
            bar.set_length(status.progress.bytes_total);
            bar.set_position(status.progress.bytes_done);
            bar.set_message(output::plain(&phase_rate_and_eta(status)));
        } else if self.lines && !status.phase.is_final() {
            // An operation that the hub has not planned yet has nothing to show.
            if line(status) != line(&CommonStatus::default()) {
                self.line(line(status));
            }
        } else if !status.phase.is_final()
            && let Some(reason) = &mut self.reason
        {
            reason.update(&status.message);
        }
    }

    /// Shows a warning on a line of its own, unless nothing is displayed.
    pub(crate) fn warn(&self, warning: &str) {
        let print = || eprintln!("warning: {}", output::plain(warning));
        match &self.bar {
            Some(bar) => bar.suspend(print),
            None if self.lines => print(),
            None => {}
        }
    }

    /// Shows why the status is currently unavailable.
    pub(crate) fn show_error(&mut self, why: &str) {
        match &self.bar {
            Some(bar) => bar.set_message(output::plain(why)),
            None if self.lines || self.reason.is_some() => self.line(why.to_owned()),
            None => {}
        }
    }

    fn line(&mut self, line: String) {
        let due = self.last.as_ref().is_none_or(|(at, last)| at.elapsed() >= LINE_INTERVAL && *last != line);
        if due {
            eprintln!("{line}");
            self.last = Some((Instant::now(), line));
        }
    }

    /// Clears the bar.
    pub(crate) fn end(&mut self) {
        if let Some(bar) = self.bar.take() {
            bar.finish_and_clear();
        }
    }
}

/// Phase, rate, and the time that is left.
fn phase_rate_and_eta(status: &CommonStatus) -> String {
    let step = if status.reason.is_unset() { status.phase_text() } else { status.reason.as_str() };
    let mut parts = vec![step.to_owned()];
    let rate = status.progress.bytes_per_second;
    if rate >= 1.0 {
        #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the rate is for display only")]
        parts.push(format!("{}/s", output::bytes(rate as u64)));
    }
    if let Some(eta) = status.progress.eta_seconds.filter(|eta| eta.is_finite() && *eta >= 0.0) {
        parts.push(format!("{eta:.0} s left"));
    }
    parts.extend(status.progress.nodes.map(|nodes| format!("on {nodes} nodes")));
    parts.extend(status.progress.bottleneck.map(|limit| format!("bottleneck: {}", limit.as_str())));
    if !status.message.is_empty() {
        parts.push(output::plain(&status.message));
    }
    parts.join(", ")
}

fn line(status: &CommonStatus) -> String {
    let progress = &status.progress;
    format!(
        "{} of {}, {} of {} files, {}",
        output::bytes(progress.bytes_done),
        output::bytes(progress.bytes_total),
        progress.files_done,
        progress.files_total,
        phase_rate_and_eta(status)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_line_shows_amount_rate_and_eta() {
        let progress = Done {
            files_done: 1,
            files_total: 4,
            bytes_done: 1 << 20,
            bytes_total: 4 << 20,
            bytes_per_second: 2048.0,
            eta_seconds: Some(1536.4),
            bottleneck: Some(fluvial_base::transfer::Bottleneck::Line),
            nodes: Some(4),
        };
        let status = CommonStatus {
            phase: OperationPhase::Executing,
            reason: Reason::Copying,
            progress,
            ..CommonStatus::default()
        };
        assert_eq!(
            line(&status),
            "1.00MiB of 4.00MiB, 1 of 4 files, Copying, 2.00KiB/s, 1536 s left, on 4 nodes, bottleneck: line"
        );
        assert_eq!(line(&CommonStatus::default()), "0B of 0B, 0 of 0 files, Pending");
    }
}
