//! The values of which all records consist.

pub(crate) mod blob;
pub(crate) mod ids;
pub(crate) mod moment;
pub(crate) mod pattern;
mod rfc3339;
mod tagged;
pub(crate) mod text;
