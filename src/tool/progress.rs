//! The progress bar of the tool. It is shown only if standard error is a terminal, and disappears when it is dropped.

use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

pub fn progress_bar(label: &'static str, total: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{prefix} [{bar:40}] {percent:>3}%").expect("the template is valid");
    ProgressBar::new(total)
        .with_style(style.progress_chars("#-"))
        .with_prefix(label)
        .with_finish(ProgressFinish::AndClear)
}
