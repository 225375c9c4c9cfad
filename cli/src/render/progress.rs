//! Progress indicators on stderr, shown only on terminals and only if something takes longer than
//! two seconds.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

/// The time after which a spinner appears.
const PATIENCE: Duration = Duration::from_secs(2);
/// The time between two updates of an indicator.
pub const TICK: Duration = Duration::from_millis(120);

/// Returns a spinner with a message. It is hidden if stderr is not a terminal.
pub fn spinner(message: impl Into<std::borrow::Cow<'static, str>>) -> ProgressBar {
    // indicatif hides a bar by itself if stderr is not a terminal.
    let bar = ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr());
    let style =
        ProgressStyle::with_template("{spinner} {wide_msg} {elapsed:>4}").expect("a constant template is valid");
    bar.set_style(style);
    bar.set_message(message);
    bar.enable_steady_tick(TICK);
    bar
}

/// Returns a progress bar. It is hidden if stderr is not a terminal.
pub fn bar(steps: u64) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(steps), ProgressDrawTarget::stderr());
    let style = ProgressStyle::with_template("{bar:24} {pos}/{len} {wide_msg} {elapsed:>4}")
        .expect("a constant template is valid");
    bar.set_style(style);
    bar.enable_steady_tick(TICK);
    bar
}

/// Returns a progress bar for bytes. It appears with its first update.
pub fn transfer(message: &'static str) -> ProgressBar {
    let template = "{msg} {bar:24} {bytes}/{total_bytes} {bytes_per_sec}";
    let style = ProgressStyle::with_template(template).expect("a constant template is valid");
    ProgressBar::with_draw_target(None, ProgressDrawTarget::stderr()).with_style(style).with_message(message)
}

/// Runs a future, and shows a spinner if it takes longer than two seconds.
pub async fn with_spinner<T>(message: &'static str, work: impl Future<Output = T>) -> T {
    let mut work = std::pin::pin!(work);
    if let Ok(done) = tokio::time::timeout(PATIENCE, &mut work).await {
        return done;
    }
    let bar = spinner(message);
    let done = work.await;
    bar.finish_and_clear();
    done
}
