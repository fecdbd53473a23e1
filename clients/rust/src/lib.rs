#![doc = include_str!("../README.md")]
#![warn(missing_docs)]
// Without a framework, nothing creates a `Session`, but the client is still useful.
#![cfg_attr(not(any(feature = "actix-web", feature = "axum")), allow(dead_code))]

#[cfg(feature = "actix-web")]
pub mod actix;
#[cfg(feature = "axum")]
pub mod axum;
pub mod client;
mod curfew;
mod error;
mod identity;
#[cfg(feature = "testing")]
pub mod testing;
mod web;

pub use client::{Change, ChangeSessions, Client, Device, Login, Revoke, Selector};
pub use curfew::{Builder, Curfew};
/// The crate that verifies JWTs, and has the connection settings.
pub use curfew_verifier as verifier;
pub use error::{EndReason, Error, ErrorKind};
pub use identity::user::{Acr, OptionalUser, StepUp, User};
pub use web::cookie::CookieSettings;
pub use web::data::SessionData;
pub use web::redirect::ReturnPath;
pub use web::session::Session;

type BoxFuture<'a, T> = std::pin::Pin<Box<dyn Future<Output = T> + Send + 'a>>;
