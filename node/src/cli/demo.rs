//! `curfew demo`.

use super::Console;
use super::args::DemoArgs;
use super::error::CliError;
use curfew_demo as demo;

pub(super) fn run(console: &mut Console<'_>, args: &DemoArgs) -> Result<(), CliError> {
    demo::run(args.port, |text| console.eprint(text))
        .map_err(|error| CliError::Failed(error.to_string()))
}
