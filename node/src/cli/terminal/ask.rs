//! Prompts the user to confirm an irreversible command or to enter a secret.

use crate::cli::Console;
use crate::cli::error::CliError;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::{self, BufRead as _, BufReader, Read as _};

/// Larger than the terminal's own line limit.
const HIDDEN_MAX_BYTES: u64 = 16 * 1024;
const ANSWER_MAX_BYTES: u64 = 64;

/// Prompts for a secret without echoing it.
///
/// # Errors
/// If echo cannot be disabled, or the input is empty.
pub(crate) fn hidden(console: &mut Console<'_>, what: &str) -> Result<String, CliError> {
    let failed = |error: io::Error| {
        CliError::Usage(format!(
            "the terminal cannot hide your input ({error}): use a file or standard input"
        ))
    };
    let _echo = Hidden::start().map_err(failed)?;
    console.note(what);
    let mut typed = Vec::new();
    let read =
        BufReader::new((&mut *console.input).take(HIDDEN_MAX_BYTES)).read_until(b'\n', &mut typed);
    read.map_err(|error| CliError::Usage(error.to_string()))?;
    let text = String::from_utf8_lossy(&typed).trim().to_owned();
    if text.is_empty() {
        Err(CliError::Usage("nothing was typed".to_owned()))
    } else {
        Ok(text)
    }
}

/// Turns off the terminal's echo until it is dropped.
struct Hidden(Termios);

impl Hidden {
    fn start() -> io::Result<Self> {
        let before = tcgetattr(io::stdin())?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &silent)?;
        Ok(Self(before))
    }
}

impl Drop for Hidden {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Asks for confirmation; only `yes` confirms.
///
/// # Errors
/// If the user types anything else.
pub(crate) fn confirm(console: &mut Console<'_>, what: &str) -> Result<(), CliError> {
    console.note(&format!("{what}\nType yes to continue:"));
    let mut answer = Vec::new();
    // Treat a read error like an empty reply.
    let _ =
        BufReader::new((&mut *console.input).take(ANSWER_MAX_BYTES)).read_until(b'\n', &mut answer);
    match answer.trim_ascii() {
        b"yes" => Ok(()),
        _ if answer.is_empty() => Err(CliError::Usage(
            "no changes were made: there was no confirmation; add --yes to confirm".to_owned(),
        )),
        _ => Err(CliError::Refused("no changes were made".to_owned())),
    }
}
