//! `curfew demo`.

use super::Console;
use super::args::DemoArgs;
use super::error::CliError;
use crate::demo;

pub(super) fn run(console: &mut Console<'_>, args: &DemoArgs) -> Result<(), CliError> {
    demo::run(args.port, |text| console.eprint(text))
        .map_err(|error| CliError::Failed(error.to_string()))
}
