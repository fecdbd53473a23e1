//! Formats the details of applications, API keys, providers, and webhooks.

use crate::cli::terminal::render::{self, escape_text, format_value};
use curfew_http::types::DeliveryStatus;
use serde::Serialize;

/// The named values that describe one object.
#[derive(Default)]
pub(super) struct Details(Vec<(&'static str, Option<String>)>);

impl Details {
    /// Adds a row, which shows `-` if the value is absent or empty.
    pub(super) fn value(self, name: &'static str, value: &impl Serialize) -> Self {
        self.text(name, format_value(value))
    }

    /// Adds a row for a value that is set.
    pub(super) fn optional(self, name: &'static str, value: Option<impl Serialize>) -> Self {
        self.text(name, value.as_ref().map(format_value))
    }

    /// Adds a row for a list that is not empty.
    pub(super) fn list(self, name: &'static str, items: &[String]) -> Self {
        self.optional(name, (!items.is_empty()).then_some(items))
    }

    /// Adds a row that is already formatted and escaped, unless it is `None`.
    pub(super) fn text(mut self, name: &'static str, text: impl Into<Option<String>>) -> Self {
        self.0.push((name, text.into()));
        self
    }

    pub(super) fn attempts(self, attempts: &DeliveryStatus) -> Self {
        let at = format_value(&attempts.last_error_at);
        let error = match &attempts.last_error {
            Some(error) => format!("{at} {}", escape_text(error)),
            None => "-".to_owned(),
        };
        self.value("last success", &attempts.last_success_at)
            .text("last error", error)
    }

    pub(super) fn render(self) -> String {
        render::optional_fields(self.0)
    }
}

/// Joins paragraphs with blank lines, or returns `fallback` if there are none.
pub(super) fn join_paragraphs(paragraphs: impl Iterator<Item = String>, fallback: &str) -> String {
    paragraphs
        .reduce(|text, next| format!("{}\n\n{next}", text.trim_end()))
        .unwrap_or(fallback.to_owned())
}
