//! The progress bar of an audit. It is drawn only if standard error is a terminal.

use std::time::Duration;

use anyhow::Result;
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;
use pillion_cdc::admin::audit::AuditStage;

/// Dropping it clears the line.
pub(super) struct AuditProgress {
    bar: ProgressBar,
    style: ProgressStyle,
    current: Mutex<Option<(AuditStage, u64)>>,
}

impl AuditProgress {
    /// Shows a spinner until the first stage.
    pub(super) fn start(message: &'static str) -> Result<AuditProgress> {
        let bar = ProgressBar::no_length().with_style(ProgressStyle::with_template("{spinner} {msg}")?);
        bar.set_message(message);
        bar.enable_steady_tick(Duration::from_millis(100));
        let style = ProgressStyle::with_template("{msg:14} {wide_bar} {human_pos}/{human_len}, {eta} left")?;
        Ok(AuditProgress { bar, style, current: Mutex::new(None) })
    }

    pub(super) fn set(&self, stage: AuditStage, done: u64, total: u64) {
        if self.current.lock().replace((stage, total)) != Some((stage, total)) {
            self.bar.set_style(self.style.clone());
            self.bar.set_length(total);
            self.bar.reset();
            self.bar.set_message(match stage {
                AuditStage::Rows => "reading rows",
                AuditStage::Topics => "reading topics",
                AuditStage::Repair => "repairing",
                _ => "comparing",
            });
        }
        self.bar.set_position(done);
    }
}

impl Drop for AuditProgress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}
