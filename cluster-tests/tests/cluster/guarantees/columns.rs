//! Checks the columns against the source code. Every listener, route access type, and module that
//! uses the session service must belong to a column or be listed as not being an entry point.

use super::ways::Way;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const API: &str = "node/http/src";

/// Returns the listeners, access types, and source paths that a column covers. A trailing slash
/// marks a directory.
fn covered_by(way: Way) -> &'static [&'static str] {
    match way {
        Way::Http => &[
            "[api]",
            "ListenerName::Api",
            "RouteAccess::Scope",
            "routes/sessions/actor.rs",
            "routes/sessions/authenticate.rs",
            "routes/sessions/change.rs",
            "routes/sessions/data.rs",
            "routes/sessions/end.rs",
            "routes/sessions/ended.rs",
            "routes/sessions/explain.rs",
            "routes/sessions/input.rs",
            "routes/sessions/keep_receipt.rs",
            "routes/sessions/read.rs",
            "routes/sessions/receipt.rs",
            "routes/revocations/",
            "routes/sessions/start.rs",
        ],
        Way::Redis => &["[redis]"],
        Way::ForwardAuth => &["RouteAccess::Proxy", "routes/forward_auth/"],
        Way::OAuth => &["RouteAccess::Client", "routes/oauth/"],
        Way::Devices => &["RouteAccess::User", "routes/sessions/devices.rs"],
        Way::Console => &[
            "[admin]",
            "ListenerName::Admin",
            "routes/console/",
            "routes/admin/activity.rs",
            "routes/admin/receipts.rs",
            "routes/admin/sessions/",
        ],
        Way::Import => &["routes/admin/import.rs"],
        Way::Provider => &["RouteAccess::Provider", "routes/providers.rs"],
    }
}

/// Items that give callers no access to sessions.
const NO_WAY_IN: &[&str] = &[
    // Only nodes connect here.
    "[peer]",
    // Exposes only addresses.
    "[sentinel]",
    // Public keys, health and metrics.
    "RouteAccess::Open",
    "RouteAccess::Metrics",
    "RouteAccess::AnyKey",
    "routes/checkup.rs",
    "routes/health.rs",
    "routes/openapi/",
    // Code shared by all routes.
    "listeners.rs",
    "request/",
    "routes/table.rs",
    // Cluster administration routes, which the rows themselves use.
    "routes/admin/api_keys.rs",
    "routes/admin/applications.rs",
    "routes/admin/backup.rs",
    "routes/admin/keys/ca.rs",
    "routes/admin/cluster.rs",
    "routes/admin/export.rs",
    "routes/admin/fields.rs",
    "routes/admin/invitations.rs",
    "routes/admin/keys/keyring.rs",
    "routes/admin/policy/",
    "routes/admin/providers.rs",
    "routes/admin/keys/secrets.rs",
    "routes/admin/keys/stolen.rs",
    "routes/admin/webhook_messages.rs",
    "routes/admin/webhooks.rs",
];

/// Service modules that give no access to sessions.
const NO_SESSIONS: &[&str] = &["actors", "error", "json", "outbound", "sessions::versions"];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub(super) fn read(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the settings sections that have a `listen` address.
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

/// Returns the files under `dir` that call or import the session service.
fn users_of_the_service(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(root().join(API).join(folder)).expect("a folder") {
        let entry = entry.expect("an entry");
        let name = format!("{folder}{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            found.extend(users_of_the_service(&format!("{name}/")));
        } else {
            let source = NO_SESSIONS
                .iter()
                .fold(read(&format!("{API}/{name}")), |source, part| {
                    source.replace(&format!("curfew_service::{part}"), "")
                });
            if source.contains("curfew_service::") || source.contains(".service()") {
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
    // This also catches a search above that no longer finds anything.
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
