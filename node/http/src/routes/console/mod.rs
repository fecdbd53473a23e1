//! The operator web console: its static files and sign-in routes.

pub(crate) mod page;
pub(crate) mod sign_in;
