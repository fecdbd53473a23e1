//! The operator web console: its static files and sign-in routes.
//!
//! The pages are in `http/console/`. They use the session search in
//! `http/src/routes/admin/sessions/scan.rs` and the receipts in `state/src/receipts.rs`.

pub(crate) mod assets;
pub(crate) mod sign_in;
