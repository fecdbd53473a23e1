//! The page of the console: `node/http/console`, embedded in the program.

use crate::format::etag;
use crate::request::call::{Call, HandlerResult};
use crate::request::console_cookie;
use actix_web::HttpResponse;
use actix_web::http::header::{
    CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, ETAG, HeaderName, REFERRER_POLICY,
    X_FRAME_OPTIONS,
};
use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use curfew_service::error::{Kind, Problem};

/// The page may load and ask only its own origin, runs no script of its HTML, turns no text into
/// HTML, and may stand in no frame.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! files {
    ($($name:literal $type:expr;)+) => {
        /// The name, the content type and the text of each file.
        static FILES: &[(&str, &str, &str)] = &[$(($name, $type, include_str!(concat!("../../../console/", $name)))),+];
    };
}

files! {
    "index.html" "text/html; charset=utf-8";
    "style.css" "text/css; charset=utf-8";
    "icon.svg" "image/svg+xml";
    "address.js" SCRIPT;
    "api.js" SCRIPT;
    "apikeys.js" SCRIPT;
    "app.js" SCRIPT;
    "applications.js" SCRIPT;
    "audit.js" SCRIPT;
    "caller.js" SCRIPT;
    "cluster.js" SCRIPT;
    "connect.js" SCRIPT;
    "connection.js" SCRIPT;
    "details.js" SCRIPT;
    "device.js" SCRIPT;
    "dialog.js" SCRIPT;
    "dom.js" SCRIPT;
    "end.js" SCRIPT;
    "feed.js" SCRIPT;
    "find.js" SCRIPT;
    "format.js" SCRIPT;
    "frame.js" SCRIPT;
    "health.js" SCRIPT;
    "icons.js" SCRIPT;
    "keys.js" SCRIPT;
    "live.js" SCRIPT;
    "members.js" SCRIPT;
    "overview.js" SCRIPT;
    "parts.js" SCRIPT;
    "plot.js" SCRIPT;
    "policy.js" SCRIPT;
    "programs.js" SCRIPT;
    "providers.js" SCRIPT;
    "receipt.js" SCRIPT;
    "repeat.js" SCRIPT;
    "router.js" SCRIPT;
    "routes.js" SCRIPT;
    "sessions.js" SCRIPT;
    "settings.js" SCRIPT;
    "status.js" SCRIPT;
    "stored.js" SCRIPT;
    "tab.js" SCRIPT;
    "values.js" SCRIPT;
    "verdict.js" SCRIPT;
    "visible.js" SCRIPT;
}

/// `GET /console`
pub(crate) async fn page(call: Call) -> HandlerResult {
    console_cookie::must_be_this_host(call.headers(), call.shared.settings.admin_has_tls)?;
    show(&call, "index.html")
}

/// `GET /console/{file}`
pub(crate) async fn file(call: Call) -> HandlerResult {
    show(&call, &call.part("file")?)
}

/// The content type and the text of a file of the console.
#[must_use]
pub fn console_file(name: &str) -> Option<(&'static str, &'static str)> {
    let &(_, media_type, text) = FILES.iter().find(|(file, ..)| *file == name)?;
    Some((media_type, text))
}

fn show(call: &Call, name: &str) -> HandlerResult {
    let (media_type, text) = console_file(name)
        .ok_or_else(|| Problem::new(Kind::NoRoute, "the console has no such file"))?;
    let etag = format!(
        "\"{}\"",
        URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
    );
    let is_known = etag::is_known(call.headers(), &etag);
    let mut response = if is_known {
        HttpResponse::NotModified()
    } else {
        HttpResponse::Ok()
    };
    response
        .insert_header((ETAG, etag))
        // The browser asks each time, so after an upgrade it never mixes two releases for long.
        .insert_header((CACHE_CONTROL, "no-cache"))
        .insert_header((CONTENT_SECURITY_POLICY, POLICY))
        .insert_header((X_FRAME_OPTIONS, "DENY"))
        .insert_header((REFERRER_POLICY, "no-referrer"))
        .insert_header((
            HeaderName::from_static("cross-origin-opener-policy"),
            "same-origin",
        ))
        .insert_header((
            HeaderName::from_static("cross-origin-resource-policy"),
            "same-origin",
        ));
    if is_known {
        return Ok(response.finish());
    }
    Ok(response
        .insert_header((CONTENT_TYPE, media_type))
        .body(text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_file_of_the_page_is_embedded() {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/console");
        let there: BTreeSet<String> = std::fs::read_dir(folder)
            .expect("the folder")
            .map(|file| {
                file.expect("a file")
                    .file_name()
                    .into_string()
                    .expect("a name")
            })
            .collect();
        assert_eq!(
            there,
            FILES.iter().map(|(name, ..)| (*name).to_owned()).collect()
        );
    }

    #[test]
    fn scripts_never_turn_text_into_html() {
        for (name, _, text) in FILES
            .iter()
            .filter(|(_, media_type, _)| *media_type == SCRIPT)
        {
            for unsafe_use in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "eval(",
            ] {
                assert!(!text.contains(unsafe_use), "{name} uses {unsafe_use}");
            }
        }
    }
}
