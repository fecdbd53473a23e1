//! Tests that need files from outside the repository.

mod wycheproof;
