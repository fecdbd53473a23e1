//! The console and the demo in a real browser. `scripts/interop console` runs these stories.

mod addresses;
mod cluster_view;
mod console;
mod demo;
mod dialogs;
mod first_application;
mod many_sessions;
mod tour;
