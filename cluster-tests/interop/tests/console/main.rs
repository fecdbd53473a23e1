//! Tests of the console and the demo in a real browser. Run them with `scripts/interop console`.

mod addresses;
mod cluster_view;
mod console;
mod demo;
mod dialogs;
mod first_application;
mod many_sessions;
mod tour;
