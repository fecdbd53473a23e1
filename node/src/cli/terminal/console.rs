//! The standard streams of a command.

use super::render;
use crate::cli::error::{CliError, ErrorFormat};
use std::io::{self, IsTerminal as _, Read, Write};

pub(crate) struct Console<'a> {
    pub(crate) out: &'a mut dyn Write,
    pub(crate) err: &'a mut dyn Write,
    pub(crate) input: &'a mut dyn Input,
    /// Whether `out` is a terminal, where a secret is shown but not stored.
    pub(crate) is_terminal: bool,
}

impl Console<'_> {
    /// Prints the result of the command.
    ///
    /// # Errors
    /// If the reader has closed the pipe, or the write fails. Neither undoes the command's effects.
    pub(crate) fn print(&mut self, text: &str) -> Result<(), CliError> {
        let result =
            writeln!(self.out, "{}", text.trim_end_matches('\n')).and_then(|()| self.out.flush());
        result.map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => CliError::BrokenPipe,
            _ => CliError::Failed(format!("the output cannot be written: {error}")),
        })
    }

    /// Prints one page of a list, with a hint if there are more.
    pub(crate) fn print_page(
        &mut self,
        table: &str,
        next_cursor: Option<&str>,
    ) -> Result<(), CliError> {
        self.print(table)?;
        if let Some(cursor) = next_cursor.map(render::escape_text) {
            self.eprint(&format!(
                "more results are available: continue with --cursor {cursor}"
            ));
        }
        Ok(())
    }

    /// Prints an error to standard error.
    pub(crate) fn print_error(&mut self, format: ErrorFormat, error: &CliError) {
        self.eprint(format.render(error).trim_end());
    }

    /// Prints a message to standard error.
    pub(crate) fn eprint(&mut self, text: &str) {
        // Ignore the failure: a closed standard error must not stop the command.
        let _ = writeln!(self.err, "{text}");
    }
}

/// The standard input of a command.
pub(crate) trait Input: Read {
    /// Whether the user can be prompted.
    fn is_interactive(&self) -> bool {
        false
    }
}

impl Input for io::Stdin {
    fn is_interactive(&self) -> bool {
        self.is_terminal() && io::stderr().is_terminal()
    }
}

impl Input for io::Empty {}

impl Input for &[u8] {}
