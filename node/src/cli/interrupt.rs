//! Lets Ctrl-C end a command at a point of its own choice.

use super::error::CliError;
use curfew_server::boot::serve::StopSignals;
use std::io::{self, Write as _};
use std::sync::mpsc::{self, Receiver};
use std::{process, thread};
use tokio::runtime::Builder;

/// The exit code that a shell reports after SIGINT.
const INTERRUPTED: i32 = 130;

/// Returns a channel that gets a message at the first SIGINT or SIGTERM. `notice` is printed then. The
/// second signal ends the process, because a command can wait for minutes for a server that is down.
pub(super) fn listen(notice: &'static str) -> Result<Receiver<()>, CliError> {
    let failed = |error| CliError::Failed(format!("cannot wait for signals: {error}"));
    let runtime = Builder::new_current_thread().enable_io().build();
    let runtime = runtime.map_err(failed)?;
    let mut signals = runtime.block_on(async { StopSignals::listen() });
    let (sender, interrupts) = mpsc::channel();
    let waiting = thread::Builder::new().spawn(move || {
        runtime.block_on(signals.next());
        // The thread of the command has the console, and may be waiting for a server.
        let _ = writeln!(io::stderr(), "{notice}");
        let _ = sender.send(());
        runtime.block_on(signals.next());
        process::exit(INTERRUPTED);
    });
    waiting.map_err(failed)?;
    Ok(interrupts)
}
