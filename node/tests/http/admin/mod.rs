//! Tests for the admin routes.

mod activity;
mod api_keys;
mod applications;
mod audit;
mod backup;
mod compromise;
mod console;
mod declaration_plans;
mod declaration_reverts;
mod declarations;
mod import;
mod key_reach;
mod keys;
mod policy;
mod receipts;
mod search;
