//! Terminal output and prompts.

pub(crate) mod confirmation;
pub(crate) mod console;
pub(crate) mod env_file;
mod escape;
pub(crate) mod findings;
pub(crate) mod progress_bar;
pub(crate) mod prompt;
pub(crate) mod render;
