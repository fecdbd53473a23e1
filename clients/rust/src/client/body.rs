//! The JSON body that the request builders share.

use crate::Error;
use serde_json::Value;

const CRITERIA: &str = "session_id session_token session_jwt browser_id user_id tag provider \
    application issued_before except_session_id";

/// Rejects a null or empty criterion, such as the result of a lookup that found nothing.
pub(crate) fn check_criteria(selector: &Value) -> Result<(), Error> {
    let is_empty = |value: &Value| value.is_null() || value == "";
    let mut criteria = CRITERIA.split(' ');
    match criteria.find(|name| selector.get(name).is_some_and(is_empty)) {
        Some(name) => Err(Error::invalid_field(format!("{name} must not be empty"))),
        None => Ok(()),
    }
}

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
