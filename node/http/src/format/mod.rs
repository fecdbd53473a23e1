//! Parsing and formatting for forms, query strings, entity tags, and pagination. Malformed input is
//! rejected with an error that identifies it.

pub(crate) mod cursor;
pub(crate) mod display;
pub(crate) mod etag;
pub(crate) mod form;
pub(crate) mod header;
pub(crate) mod pagination;
pub(crate) mod percent;
pub(crate) mod query;
