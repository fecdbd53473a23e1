//! Compares the columns with the product's source: each listener, each kind of access to a route, and
//! each module that uses the session service belongs to a column, or is known to be no way in.

use super::ways::Way;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const API: &str = "node/api/src";

/// The names in the product that a column stands for. A path with a slash at its end is a folder.
fn covered_by(way: Way) -> &'static [&'static str] {
    match way {
        Way::Http => &[
            "[api]",
            "ListenerName::Api",
            "RouteAccess::Scope",
            "sessions/actor.rs",
            "sessions/authenticate.rs",
            "sessions/change.rs",
            "sessions/data.rs",
            "sessions/end.rs",
            "sessions/ended.rs",
            "sessions/explain.rs",
            "sessions/input.rs",
            "sessions/keep_receipt.rs",
            "sessions/read.rs",
            "sessions/receipt.rs",
            "sessions/revocations.rs",
            "sessions/start.rs",
        ],
        Way::Redis => &["[redis]", "redis/"],
        Way::ForwardAuth => &[
            "RouteAccess::Proxy",
            "sessions/forward_auth.rs",
            "sessions/own_cookies.rs",
        ],
        Way::OAuth => &["RouteAccess::Client", "oauth/"],
        Way::Devices => &["RouteAccess::User", "sessions/devices.rs"],
        Way::Console => &[
            "[admin]",
            "ListenerName::Admin",
            "console/",
            "admin/activity.rs",
            "admin/receipts.rs",
            "admin/search.rs",
            "admin/sessions.rs",
        ],
        Way::Import => &["admin/import.rs"],
        Way::Provider => &["RouteAccess::Provider", "providers.rs"],
    }
}

/// What gives a caller no session.
const NO_WAY_IN: &[&str] = &[
    // Only nodes connect here.
    "[peer]",
    // It shows only addresses.
    "[sentinel]",
    // Public keys, health and metrics.
    "RouteAccess::Open",
    "RouteAccess::Metrics",
    "RouteAccess::AnyKey",
    "checkup.rs",
    "health.rs",
    "openapi.rs",
    // What all routes share.
    "lib.rs",
    "listeners.rs",
    "request/",
    "routes.rs",
    // Operators manage the cluster here. The rows use these routes.
    "admin/api_keys.rs",
    "admin/applications.rs",
    "admin/backup.rs",
    "admin/ca.rs",
    "admin/cluster.rs",
    "admin/export.rs",
    "admin/fields.rs",
    "admin/invitations.rs",
    "admin/keyring.rs",
    "admin/policy/",
    "admin/providers.rs",
    "admin/secrets.rs",
    "admin/stolen.rs",
    "admin/webhooks.rs",
    // A webhook only sends revocations. The story `t75` tests it.
    "webhooks/",
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// A file of the repository.
pub(super) fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// The sections of the settings that have an address to listen on.
fn listeners(settings: &str) -> Vec<String> {
    let (mut section, mut found) = ("", Vec::new());
    for line in settings.lines() {
        if line.starts_with('[') {
            section = line;
        } else if line.trim_start_matches("# ").starts_with("listen = ") {
            found.push(section.to_owned());
        }
    }
    found
}

fn variants(source: &str, name: &str) -> Vec<String> {
    let (_, body) = source
        .split_once(&format!("enum {name} {{\n"))
        .expect("the enum");
    let lines = body.lines().take_while(|line| *line != "}");
    let variants = lines.filter_map(|line| line.trim().split(['(', ',', ' ']).next());
    let variants = variants.filter(|word| word.starts_with(char::is_uppercase));
    variants
        .map(|variant| format!("{name}::{variant}"))
        .collect()
}

/// The files in a folder of the API that call the service, or import from it.
fn users_of_the_service(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root().join(API).join(folder)).expect("a folder") {
        let entry = entry.expect("an entry");
        let name = format!("{folder}{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            if name != "service" {
                found.extend(users_of_the_service(&format!("{name}/")));
            }
        } else {
            let source = read(&format!("{API}/{name}")).replace("actix_service::", "");
            if source.contains("service::") || source.contains(".service()") {
                found.push(name);
            }
        }
    }
    found
}

fn covers(known: &str, name: &str) -> bool {
    known == name || known.ends_with('/') && name.starts_with(known)
}

#[test]
fn every_way_in_has_a_column() {
    let routes = read(&format!("{API}/request/route.rs"));
    let found = [
        listeners(&read("configs/reference.toml")),
        variants(&routes, "ListenerName"),
        variants(&routes, "RouteAccess"),
        users_of_the_service(""),
    ]
    .concat();
    let known: BTreeSet<_> = Way::ALL
        .into_iter()
        .flat_map(covered_by)
        .chain(NO_WAY_IN)
        .collect();
    let new = found
        .iter()
        .filter(|name| !known.iter().any(|it| covers(it, name)));
    let new: Vec<_> = new.collect();
    // This also shows that each of the searches above still finds something.
    let gone = known
        .iter()
        .filter(|it| !found.iter().any(|name| covers(it, name)));
    let gone: Vec<_> = gone.collect();
    assert!(
        new.is_empty() && gone.is_empty(),
        "without a column: {new:?}; add a Way, or name the column whose cells test it. \
         Not in the product any more: {gone:?}"
    );
}
