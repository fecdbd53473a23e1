//! Prompts the user to confirm an irreversible command or to enter a secret.

use crate::cli::Console;
use crate::cli::error::CliError;
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use std::io::{self, BufRead as _, BufReader, Read as _};

/// Larger than the terminal's own line limit.
const SECRET_MAX_BYTES: u64 = 16 * 1024;
const CONFIRMATION_MAX_BYTES: u64 = 64;

/// Prompts for a secret without echoing it.
pub(crate) fn read_secret(console: &mut Console<'_>, message: &str) -> Result<String, CliError> {
    let echo_error = |error: io::Error| {
        CliError::Usage(format!(
            "the terminal cannot hide your input ({error}): use a file or standard input"
        ))
    };
    let _guard = EchoGuard::disable_echo().map_err(echo_error)?;
    console.eprint(message);
    let mut input = Vec::new();
    let result =
        BufReader::new((&mut *console.input).take(SECRET_MAX_BYTES)).read_until(b'\n', &mut input);
    result.map_err(|error| CliError::Usage(error.to_string()))?;
    let text = String::from_utf8_lossy(&input).trim().to_owned();
    if text.is_empty() {
        Err(CliError::Usage("nothing was typed".to_owned()))
    } else {
        Ok(text)
    }
}

/// Turns off the terminal's echo until it is dropped.
struct EchoGuard(Termios);

impl EchoGuard {
    fn disable_echo() -> io::Result<Self> {
        let original = tcgetattr(io::stdin())?;
        let mut no_echo = original.clone();
        no_echo.local_modes.remove(LocalModes::ECHO);
        tcsetattr(io::stdin(), OptionalActions::Now, &no_echo)?;
        Ok(Self(original))
    }
}

impl Drop for EchoGuard {
    fn drop(&mut self) {
        let _ = tcsetattr(io::stdin(), OptionalActions::Now, &self.0);
    }
}

/// Asks for confirmation; only `yes` confirms.
pub(crate) fn confirm(console: &mut Console<'_>, message: &str) -> Result<(), CliError> {
    console.eprint(&format!("{message}\nType yes to continue:"));
    let mut input = Vec::new();
    // Treat a read error like an empty reply.
    let _ = BufReader::new((&mut *console.input).take(CONFIRMATION_MAX_BYTES))
        .read_until(b'\n', &mut input);
    match input.trim_ascii() {
        b"yes" => Ok(()),
        _ if input.is_empty() => Err(CliError::Usage(
            "no changes were made: there was no confirmation; add --yes to confirm".to_owned(),
        )),
        _ => Err(CliError::Rejected("no changes were made".to_owned())),
    }
}
