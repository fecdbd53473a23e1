//! Terminal output and prompts.

pub(crate) mod ask;
pub(crate) mod confirmed;
pub(crate) mod console;
pub(crate) mod environment;
pub(crate) mod findings;
pub(crate) mod meter;
pub(crate) mod show;
mod visible;
