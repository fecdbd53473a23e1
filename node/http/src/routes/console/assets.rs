//! Serves the console's files from `node/http/console`, which are embedded in the binary.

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

/// Blocks cross-origin requests, inline scripts, HTML injection from strings, and framing.
const CSP: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
                      form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

const SCRIPT: &str = "text/javascript; charset=utf-8";

macro_rules! files {
    ($($dir:literal $type:expr => $($name:literal)+;)+) => {
        const DIRS: &[&str] = &[$($dir),+];
        /// The name, content type, and contents of each file.
        static FILES: &[(&str, &str, &str)] = &[$($(($name, $type, include_str!(concat!("../../../console/", $dir, $name)))),+),+];
    };
}

files! {
    "./" "text/html; charset=utf-8" => "index.html";
    "./" "text/css; charset=utf-8" => "style.css";
    "./" "image/svg+xml" => "icon.svg";
    "access/" SCRIPT => "apikeys.js" "applications.js" "connect.js" "connection.js" "keys.js" "programs.js" "providers.js";
    "cluster/" SCRIPT => "audit.js" "cluster.js" "members.js" "overview.js" "policy.js" "settings.js" "values.js";
    "frame/" SCRIPT => "address.js" "app.js" "find.js" "frame.js" "router.js" "routes.js" "status.js" "tab.js" "verdict.js";
    "parts/" SCRIPT => "dialog.js" "dom.js" "format.js" "icons.js" "parts.js" "plot.js" "visible.js";
    "requests/" SCRIPT => "api.js" "caller.js" "feed.js" "health.js" "repeat.js";
    "sessions/" SCRIPT => "details.js" "device.js" "end.js" "live.js" "receipt.js" "sessions.js" "stored.js";
}

/// `GET /console`
pub(crate) async fn page(call: Call) -> HandlerResult {
    console_cookie::require_allowed_host(call.headers(), call.shared.settings.admin_has_tls)?;
    serve_file(&call, "index.html")
}

/// `GET /console/{file}`
pub(crate) async fn file(call: Call) -> HandlerResult {
    serve_file(&call, &call.path_param("file")?)
}

/// Returns the content type and contents of an embedded file.
pub fn console_file(name: &str) -> Option<(&'static str, String)> {
    let &(_, media_type, text) = FILES.iter().find(|(file, ..)| *file == name)?;
    // All files are served from one directory, so flatten the import paths.
    let flatten = |text: String, dir| text.replace(&format!("from '../{dir}"), "from './");
    Some((media_type, DIRS.iter().fold(text.to_owned(), flatten)))
}

fn serve_file(call: &Call, name: &str) -> HandlerResult {
    let (media_type, text) = console_file(name)
        .ok_or_else(|| Problem::new(Kind::NoRoute, "the console has no such file"))?;
    let etag = format!(
        "\"{}\"",
        URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
    );
    let not_modified = etag::is_not_modified(call.headers(), &etag);
    let mut response = if not_modified {
        HttpResponse::NotModified()
    } else {
        HttpResponse::Ok()
    };
    response
        .insert_header((ETAG, etag))
        // Always revalidate, so that browsers don't keep stale files after an upgrade.
        .insert_header((CACHE_CONTROL, "no-cache"))
        .insert_header((CONTENT_SECURITY_POLICY, CSP))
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
    if not_modified {
        return Ok(response.finish());
    }
    Ok(response
        .insert_header((CONTENT_TYPE, media_type))
        .body(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn embedded_scripts_match_import_graph() {
        let mut reachable = vec!["app.js".to_owned()];
        let mut next = 0;
        while let Some(name) = reachable.get(next) {
            let (_, text) = console_file(name).expect(name);
            for rest in text.split("from '.").skip(1) {
                let name = rest[1..rest.find('\'').expect("closing quote")].to_owned();
                if !reachable.contains(&name) {
                    reachable.push(name);
                }
            }
            next += 1;
        }
        let scripts = FILES
            .iter()
            .filter(|(_, media_type, _)| *media_type == SCRIPT);
        assert_eq!(reachable.len(), scripts.count(), "{reachable:?}");
    }

    #[test]
    fn scripts_avoid_unsafe_dom_apis() {
        for (name, _, text) in FILES
            .iter()
            .filter(|(_, media_type, _)| *media_type == SCRIPT)
        {
            for api in [
                "innerHTML",
                "outerHTML",
                "insertAdjacentHTML",
                "document.write",
                "eval(",
            ] {
                assert!(!text.contains(api), "{name} uses {api}");
            }
        }
    }
}
