//! The API reference: an index, a page for each tag of the OpenAPI document, and a page of objects.

use super::page::{Page, code_list};
use super::schemas::{Schemas, entries, has_fields, items, referenced_name, text};
use crate::links::heading_anchor;
use curfew_http::ROUTES;
use serde_json::Value;
use std::collections::BTreeMap;

const SOURCE: &str = "the OpenAPI document";

/// Headers that the page on conventions explains, so operations only list them.
const COMMON_HEADERS: [&str; 4] = [
    "Idempotency-Key",
    "Idempotency-Replayed",
    "Curfew-Position",
    "X-Request-Id",
];

pub(super) fn pages(document: &Value) -> BTreeMap<String, String> {
    let schemas = Schemas(&document["components"]["schemas"]);
    let mut pages = BTreeMap::new();
    let mut index = Page::new("HTTP API reference", SOURCE);
    index.markdown(text(&document["info"]["description"]));
    index.text("For the rules that all operations share, see [HTTP conventions](../http-api.md).");
    for tag in items(&document["tags"]) {
        let title = text(&tag["name"]);
        let file = file_name(title);
        let mut page = Page::new(&format!("HTTP API: {title}"), SOURCE);
        page.text(text(&tag["description"]));
        page.text(
            "The [index](README.md) lists all operations and explains how to run the examples.",
        );
        let mut rows = Vec::new();
        for (name, operation) in
            operations(document).filter(|(_, operation)| operation["tags"][0] == title)
        {
            page.heading(2, &name);
            describe_request(&mut page, operation, schemas);
            describe_responses(&mut page, operation, schemas);
            let link = format!("[{name}]({file}#{})", heading_anchor(&name));
            rows.push([text(&operation["summary"]).to_owned(), link]);
        }
        index.heading(2, title);
        index.table(["Operation", "Route"], rows);
        pages.insert(format!("api/{file}"), page.finish());
    }
    pages.insert("api/README.md".to_owned(), index.finish());
    pages.insert("api/objects.md".to_owned(), objects(document, schemas));
    pages
}

fn file_name(tag: &str) -> String {
    match tag {
        "Signing keys" => "keys.md".to_owned(),
        _ => format!("{}.md", heading_anchor(tag)),
    }
}

/// Returns the operations in the order of the route table, which puts the common ones first.
fn operations(document: &Value) -> impl Iterator<Item = (String, &Value)> {
    ROUTES.iter().map(|route| {
        let operation = &document["paths"][route.pattern][route.method.as_str().to_lowercase()];
        (format!("`{} {}`", route.method, route.pattern), operation)
    })
}

fn describe_request(page: &mut Page, operation: &Value, schemas: Schemas<'_>) {
    page.text(&format!("**{}**", text(&operation["summary"])));
    page.text(text(&operation["description"]));
    page.code("sh", text(&operation["x-codeSamples"][0]["source"]));
    let (common, own): (Vec<_>, Vec<_>) = items(&operation["parameters"])
        .partition(|parameter| COMMON_HEADERS.contains(&text(&parameter["name"])));
    let rows = own.into_iter().map(|parameter| {
        let suffix = if parameter["required"] == true {
            " (required)"
        } else {
            ""
        };
        let schema = &parameter["schema"];
        [
            format!("`{}`{suffix}", text(&parameter["name"])),
            text(&parameter["in"]).to_owned(),
            schemas.type_name(schema),
            format!(
                "{}{}",
                text(&parameter["description"]),
                schemas.details(schema)
            ),
        ]
    });
    page.table(["Parameter", "In", "Type", "Description"], rows);
    if !common.is_empty() {
        let names = code_list(common.iter().map(|header| text(&header["name"])));
        page.text(&format!(
            "Optional [headers](../http-api.md#headers): {names}."
        ));
    }
    let body = &operation["requestBody"];
    for (media_type, content) in entries(&body["content"]) {
        if referenced_name(&content["schema"]).is_none_or(|name| has_fields(&schemas.0[name])) {
            let suffix = if body["required"] == true {
                ""
            } else {
                ", optional"
            };
            page.text(&format!("**Request body** (`{media_type}`{suffix})"));
            schemas.describe(page, &content["schema"]);
        }
    }
}

fn describe_responses(page: &mut Page, operation: &Value, schemas: Schemas<'_>) {
    let (successes, errors): (Vec<_>, Vec<_>) =
        entries(&operation["responses"]).partition(|(status, _)| status.as_str() < "400");
    for (status, response) in successes {
        let bodies: Vec<_> = entries(&response["content"])
            .map(|(media_type, content)| {
                format!("{} (`{media_type}`)", schemas.type_name(&content["schema"]))
            })
            .collect();
        let summary = if bodies.is_empty() {
            text(&response["description"])
        } else {
            &bodies.join(" or ")
        };
        page.text(&format!("**Response {status}:** {summary}"));
        if let Some(example) = response["content"]["application/json"].get("example") {
            page.code("json", &format!("{example:#}"));
        }
        let headers = entries(&response["headers"])
            .filter(|(name, _)| !COMMON_HEADERS.contains(&name.as_str()))
            .map(|(name, header)| [format!("`{name}`"), text(&header["description"]).to_owned()]);
        page.table(["Response header", "Description"], headers);
    }
    let rows = errors.into_iter().map(|(status, response)| {
        let codes = text(&response["description"]).split('`').skip(1).step_by(2);
        [status.clone(), code_list(codes)]
    });
    page.table(["Status", "[Error codes](../http-api.md#errors)"], rows);
}

fn objects(document: &Value, schemas: Schemas<'_>) -> String {
    let mut page = Page::new("HTTP API: Objects", SOURCE);
    page.text(
        "These objects appear in the responses of the [operations](README.md), or nested in their
         requests. In a response, a required field is always present.",
    );
    let request_bodies: Vec<_> = operations(document)
        .filter_map(|(_, operation)| {
            referenced_name(&operation["requestBody"]["content"]["application/json"]["schema"])
        })
        .collect();
    let definitions = schemas.0.to_string();
    for (name, schema) in entries(schemas.0) {
        let is_nested = definitions.contains(&format!("/schemas/{name}\""));
        if has_fields(schema) && (is_nested || !request_bodies.contains(&name.as_str())) {
            page.heading(2, name);
            schemas.describe(&mut page, schema);
        }
    }
    page.finish()
}
