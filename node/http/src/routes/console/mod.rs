//! The operator web console: its static files and sign-in routes.

pub(crate) mod assets;
pub(crate) mod sign_in;
