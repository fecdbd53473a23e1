//! Changes the policy, applications, API keys, providers, and webhooks.
//!
//! Every entry point translates its request into a [`Change`]. `plan` compares that with the current
//! configuration without any I/O, and `commit` proposes the result as one command, which fails if
//! the configuration has changed in the meantime.
//!
//! `state/src/apply/configuration.rs` applies that command.

mod api_keys;
mod applications;
mod commit;
mod consequences;
mod declaration;
mod draft;
mod owners;
mod plan;
mod policy;
mod providers;
mod setting_values;
mod settings;
mod webhooks;

pub use applications::APPLICATION_SCOPES;
pub use commit::Configured;
pub use consequences::setting_effect;
pub use declaration::*;
pub use draft::{Method, disabled_error, hide_query};
pub use plan::{Change, export};
pub use setting_values::{AlgName, Exchange, LimitName};
pub use settings::{DeclaredPolicy, PolicyOverrides, SettingChange, Settings, diff_settings};
