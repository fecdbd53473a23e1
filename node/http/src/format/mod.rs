//! How the API reads and writes values: forms, query strings, entity tags, and the pages of
//! lists. What is malformed is refused with a text that names it.

pub(crate) mod cursor;
pub(crate) mod display;
pub(crate) mod etag;
pub(crate) mod form;
pub(crate) mod header;
pub(crate) mod page;
pub(crate) mod query;
