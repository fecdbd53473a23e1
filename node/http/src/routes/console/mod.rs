//! The console, a page for operators: its files, and how an operator signs in.

pub(crate) mod page;
pub(crate) mod sign_in;
