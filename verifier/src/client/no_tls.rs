//! Replaces the `tls` module when that feature is disabled. Plain HTTP needs no settings.

use crate::{BuildError, TlsFault};
use reqwest::ClientBuilder;
use std::sync::Arc;

#[derive(Clone, Default, PartialEq)]
pub(crate) struct Trust(());

impl Trust {
    pub(super) fn parse(_: String) -> Option<Self> {
        None
    }

    pub(super) fn apply(
        &self,
        client: ClientBuilder,
        _: &[Arc<str>],
    ) -> Result<ClientBuilder, BuildError> {
        Ok(client)
    }
}

pub(super) fn tls_fault(_: &(dyn std::error::Error + 'static)) -> Option<TlsFault> {
    None
}
