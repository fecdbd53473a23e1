//! Tests of the console and the demo in a real browser. Run them with `scripts/interop console`.

mod api_reference;
mod applications;
mod cluster_view;
mod credentials;
mod demo;
mod dialogs;
mod first_application;
mod helpers;
mod many_sessions;
mod navigation;
mod tags;
mod token_theft;
mod tour;
