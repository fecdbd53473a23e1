//! The JSON body that the request builders share.

use super::selector::check_criteria;
use crate::Error;
use serde_json::Value;

/// A request body that reports a builder's misuse before it is sent.
#[derive(Clone, Default)]
pub(super) struct Body {
    pub(super) fields: Value,
    repeated_method: Option<&'static str>,
}

impl Body {
    pub(super) fn new(fields: Value) -> Self {
        Self {
            fields,
            repeated_method: None,
        }
    }

    pub(super) fn finish(self) -> Result<Value, Error> {
        match self.repeated_method {
            Some(method) => Err(Error::invalid_field(format!(
                "{method} can be called only once per request"
            ))),
            None if self.fields.is_null() => Err(Error::invalid_field(
                "the change is empty; set a claim, an attribute, or a factor",
            )),
            None => check_criteria(&self.fields).map(|()| self.fields),
        }
    }

    pub(super) fn set_once(&mut self, name: &str, value: Value, method: &'static str) {
        if !std::mem::replace(&mut self.fields[name], value).is_null() {
            self.repeated_method = Some(method);
        }
    }
}
