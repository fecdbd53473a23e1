//! The basic value types that records are built from.

pub(crate) mod blob;
pub(crate) mod ids;
pub(crate) mod json;
pub(crate) mod pattern;
mod tagged_enum;
pub(crate) mod timestamp;
pub(crate) mod validation;
