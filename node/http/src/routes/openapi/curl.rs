//! Builds an operation's curl command from the examples of its parameters and body.

use super::servers::{ADMIN_URL, API_URL};
use crate::request::route::{ListenerName, Route, RouteAccess};
use actix_web::http::Method;
use serde_json::Value;

/// `options` contains additional curl options, such as `--output`.
pub(super) fn command(route: &Route, operation: &Value, options: &Value) -> String {
    let is_api = route.listeners.contains(&ListenerName::Api);
    let server = if is_api { API_URL } else { ADMIN_URL };
    let mut url = format!("{server}{}", route.pattern);
    for parameter in operation["parameters"].as_array().into_iter().flatten() {
        let name = unquoted(&parameter["name"]);
        url = match parameter.get("example").map(unquoted) {
            Some(value) if parameter["in"] == "path" => url.replace(&format!("{{{name}}}"), &value),
            Some(value) if url.contains('?') => format!("{url}&{name}={value}"),
            Some(value) => format!("{url}?{name}={value}"),
            None => url,
        };
    }
    let mut lines = vec![if route.method == Method::GET {
        format!("curl '{url}'")
    } else {
        format!("curl -X {} '{url}'", route.method)
    }];
    let user = "Authorization: Bearer $SESSION_TOKEN";
    let credentials: &[&str] = match route.access {
        RouteAccess::Open | RouteAccess::Provider => &[],
        RouteAccess::User => &[user],
        RouteAccess::Proxy(_) => &[user, "Curfew-Api-Key: $CURFEW_API_KEY"],
        _ => &["Authorization: Bearer $CURFEW_API_KEY"],
    };
    lines.extend(credentials.iter().map(|header| format!("-H \"{header}\"")));
    for (media_type, content) in operation["requestBody"]["content"]
        .as_object()
        .into_iter()
        .flatten()
    {
        match &content["example"] {
            Value::Null => {}
            Value::Object(form) if media_type.ends_with("urlencoded") => {
                lines.extend(
                    form.iter()
                        .map(|(name, value)| format!("-d '{name}={}'", unquoted(value))),
                );
            }
            body => {
                lines.push(format!("-H 'Content-Type: {media_type}'"));
                lines.push(format!("-d '{}'", unquoted(body)));
            }
        }
    }
    lines.extend(options.as_str().map(str::to_owned));
    lines.join(" \\\n  ")
}

fn unquoted(value: &Value) -> String {
    value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned)
}
