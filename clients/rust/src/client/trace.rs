//! Forwards a request's trace headers with the calls that its handler makes.

use std::sync::Arc;

pub(crate) const HEADERS: [&str; 2] = ["traceparent", "x-request-id"];
/// Nodes replace a longer request ID.
const VALUE_MAX_BYTES: usize = 128;

tokio::task_local! {
    static CURRENT: Trace;
}

#[derive(Clone, Default)]
pub(crate) struct Trace(Option<Arc<[(&'static str, String)]>>);

impl Trace {
    /// Ignores malformed values, which would otherwise make every call of the request fail.
    pub(crate) fn from_headers<'a>(find: impl Fn(&'static str) -> Option<&'a str>) -> Self {
        let is_valid = |value: &&str| {
            (1..=VALUE_MAX_BYTES).contains(&value.len())
                && value.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let copy = |name| Some((name, find(name).filter(is_valid)?.to_owned()));
        let headers: Vec<_> = HEADERS.into_iter().filter_map(copy).collect();
        Self((!headers.is_empty()).then(|| headers.into()))
    }

    /// Returns the trace of the handler that is being polled, if any.
    pub(crate) fn current() -> Self {
        CURRENT.try_with(Self::clone).unwrap_or_default()
    }

    /// Makes this the current trace whenever `future` is polled.
    pub(crate) fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    pub(super) fn headers(&self) -> &[(&'static str, String)] {
        self.0.as_deref().unwrap_or_default()
    }
}
