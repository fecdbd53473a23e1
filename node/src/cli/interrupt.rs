//! Handles Ctrl-C so that a command can stop at a safe point.

use super::error::CliError;
use curfew_server::boot::serve::StopSignals;
use std::io::{self, Write as _};
use std::sync::mpsc::{self, Receiver};
use std::{process, thread};
use tokio::runtime::Builder;

/// The exit code that a shell reports after SIGINT.
const EXIT_INTERRUPTED: i32 = 130;

/// How to handle SIGHUP, which is sent when the terminal disconnects.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HangupAction {
    /// Terminates the process, except under `nohup`.
    Default,
    /// Treats the signal like Ctrl-C.
    Interrupt,
}

/// Returns a channel that receives a message on the first SIGINT or SIGTERM, and prints `notice` at
/// that point. A second signal terminates the process, because a command can spend minutes waiting
/// for a server that is down.
pub(super) fn listen(
    notice: &'static str,
    on_hangup: HangupAction,
) -> Result<Receiver<()>, CliError> {
    let setup_error = |error| CliError::Failed(format!("cannot wait for signals: {error}"));
    let runtime = Builder::new_current_thread().enable_io().build();
    let runtime = runtime.map_err(setup_error)?;
    let mut signals = runtime.block_on(async {
        match on_hangup {
            HangupAction::Default => StopSignals::listen(),
            HangupAction::Interrupt => StopSignals::listen().with_hangup(),
        }
    });
    let (sender, interrupts) = mpsc::channel();
    let spawn_result = thread::Builder::new().spawn(move || {
        runtime.block_on(signals.next());
        // Write directly to stderr, because the main thread owns the console and may be blocked.
        let _ = writeln!(io::stderr(), "{notice}");
        let _ = sender.send(());
        runtime.block_on(signals.next());
        process::exit(EXIT_INTERRUPTED);
    });
    spawn_result.map_err(setup_error)?;
    Ok(interrupts)
}
