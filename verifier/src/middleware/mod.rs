//! HTTP middleware that forwards requests with an accepted JWT and rejects all others.
//!
//! [`Carrier`] extracts the JWTs from a request, [`one_user`] combines their verification results,
//! and [`Answer`] is the response to a rejected request. All three are pure and work with any
//! framework. `actix` and `tower` (which also covers axum) are complete middleware, each behind its
//! own feature. Responses never contain any part of a token, and requests are never logged.

#[cfg(feature = "actix-web")]
pub mod actix;
#[cfg(any(feature = "actix-web", feature = "tower"))]
mod authenticator;
#[cfg(any(feature = "actix-web", feature = "tower"))]
mod caching;
mod credential;
mod cross_site;
mod response;
mod token_source;
#[cfg(feature = "tower")]
pub mod tower;

pub use credential::one_user;
pub use cross_site::{CrossSite, InvalidOrigin};
pub use response::Answer;
pub use token_source::{Carrier, InvalidCookieName, Malformed};
