//! Tests for the session routes.

mod acting;
mod again;
mod attacks;
mod changed;
mod devices;
mod input;
mod keyed;
mod life;
mod own_sessions;
mod own_tokens;
mod refresh;
mod session_data;
mod visitors;
