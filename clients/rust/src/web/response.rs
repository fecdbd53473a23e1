//! Adds the cookie to a response, and keeps personal responses out of caches.

use super::session::Session;
use crate::User;
use std::borrow::Cow;
use std::sync::Arc;

/// These headers override `Cache-Control` in CDNs and nginx.
const CDN_HEADERS: [&str; 5] = [
    "cdn-cache-control",
    "cloudflare-cdn-cache-control",
    "vercel-cdn-cache-control",
    "surrogate-control",
    "x-accel-expires",
];

/// A response's headers. actix-web and axum use different versions of the `http` crate.
pub(crate) trait Headers {
    fn cache_control(&self) -> impl Iterator<Item = &str>;
    fn content_type(&self) -> Option<&[u8]>;
    /// Appends a header, whose value must be visible ASCII.
    fn add(&mut self, name: &'static str, value: Cow<'static, str>);
    fn delete(&mut self, name: &'static str);
}

impl Session {
    /// Updates the headers, and returns the user for whom the response was produced.
    /// `own_clones` is the number of clones of the session that the middleware accounts for.
    pub(crate) fn finish(&self, headers: &mut impl Headers, own_clones: usize) -> Option<User> {
        let context = &self.0;
        let mut state = context.state.lock();
        state.has_responded = true;
        // A stream or a task may have kept the user or the session.
        if Arc::strong_count(context) > own_clones
            || matches!(&state.user, Some(Ok(user)) if Arc::strong_count(&user.credential) > 1)
        {
            state.mark_long_lived();
        }
        // Otherwise, the Back button would show the page after a logout. The handler may not have
        // asked for the user, so the cookie is enough.
        if headers.content_type().is_some_and(is_html)
            && headers.cache_control().next().is_none()
            && (matches!(state.user, Some(Ok(_)))
                || !context.cookies.find(&context.request).is_empty())
        {
            headers.add("cache-control", "private, no-store".into());
        }
        let user = state.user.as_ref()?.as_ref().ok().cloned();
        let mut directives: Vec<_> = headers
            .cache_control()
            .flat_map(|line| line.split(','))
            .map(|item| item.trim().to_ascii_lowercase())
            .collect();
        let has = |name| {
            directives
                .iter()
                .any(|item| item.split('=').next() == Some(name))
        };
        let may_delete = state.delete_until_ms.is_some_and(|until_ms| {
            context.checker.boot_ms() <= until_ms
                && context.cookies.issued_count() == context.initial_issued_count
                && !(has("public") || has("s-maxage"))
        });
        let deletion = may_delete
            .then(|| context.cookies.delete(&context.request))
            .flatten();
        headers.add("vary", "Cookie, Authorization".into());
        let is_personal = user.is_some() || state.has_anonymous_data;
        let mut cookies = Vec::from_iter(state.browser.as_ref().map(|new| new.cookie.clone()));
        // Some gateways keep only the last `Set-Cookie` header.
        cookies.extend(state.set_cookie.take().or(deletion));
        if !cookies.is_empty() {
            CDN_HEADERS.iter().for_each(|name| headers.delete(name));
            headers.delete("cache-control");
            headers.add("cache-control", "no-store".into());
            for cookie in cookies {
                headers.add("set-cookie", cookie.into());
            }
        } else if is_personal && directives.is_empty() {
            headers.add("cache-control", "private".into());
        } else if is_personal && !has("s-maxage") && !has("no-store") {
            directives.retain(|item| item != "public" && item != "private");
            directives.insert(0, "private".to_owned());
            headers.delete("cache-control");
            headers.add("cache-control", directives.join(", ").into());
        }
        user
    }
}

fn is_html(content_type: &[u8]) -> bool {
    let essence = content_type.split(|byte| *byte == b';').next();
    let essence = essence.unwrap_or_default().trim_ascii();
    essence.eq_ignore_ascii_case(b"text/html")
        || essence.eq_ignore_ascii_case(b"application/xhtml+xml")
}
