//! A minimal HTTP client with a cookie jar.

use cluster_tests::http::{http_client, read_response};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use test_support::DEADLINE;

/// Cloning creates an independent browser with a copy of the cookies.
#[derive(Clone)]
pub(super) struct CookieBrowser {
    application: SocketAddr,
    cookies: BTreeMap<String, String>,
}

impl CookieBrowser {
    pub(super) fn new(application: SocketAddr) -> Self {
        Self {
            application,
            cookies: BTreeMap::new(),
        }
    }

    pub(super) fn set_address(&mut self, application: SocketAddr) {
        self.application = application;
    }

    /// Opens a page, and returns its text.
    pub(super) fn open(&mut self, path: &str) -> Result<String, String> {
        let cookies: Vec<_> = self
            .cookies
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect();
        let request = http_client(DEADLINE)
            .get(format!("http://{}{path}", self.application))
            .header("Cookie", cookies.join("; "));
        let page = read_response(request.call()).map_err(|error| format!("{path}: {error}"))?;
        for (_, cookie) in page.headers.iter().filter(|(name, _)| name == "set-cookie") {
            self.store_cookie(cookie);
        }
        if page.status == 200 {
            Ok(page.text)
        } else {
            Err(format!("{path} answers {}: {}", page.status, page.text))
        }
    }

    fn store_cookie(&mut self, cookie: &str) {
        let (pair, attributes) = cookie.split_once(';').unwrap_or((cookie, ""));
        let Some((name, value)) = pair.split_once('=') else {
            return;
        };
        let attributes = attributes.to_lowercase();
        if value.is_empty() || attributes.contains("max-age=0") || attributes.contains("1970") {
            self.cookies.remove(name);
        } else {
            self.cookies.insert(name.to_owned(), value.to_owned());
        }
    }
}
