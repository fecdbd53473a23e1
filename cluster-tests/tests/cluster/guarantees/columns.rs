//! Checks the columns against the source code. Every listener, route access type, and module that
//! uses the session service must belong to a column or be listed as not being an entry point.

use super::entry_points::EntryPoint;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

const HTTP_SOURCE_DIR: &str = "node/http/src";

/// Returns the listeners, access types, and source paths that a column covers. A trailing slash
/// marks a directory.
fn covered_items(entry_point: EntryPoint) -> &'static [&'static str] {
    match entry_point {
        EntryPoint::Http => &[
            "[api]",
            "ListenerName::Api",
            "RouteAccess::Scope",
            "routes/sessions/impersonation.rs",
            "routes/sessions/authenticate.rs",
            "routes/sessions/update.rs",
            "routes/sessions/data.rs",
            "routes/sessions/keyed_data.rs",
            "routes/sessions/operations/",
            "routes/sessions/revoke/",
            "routes/sessions/revoke_response.rs",
            "routes/sessions/explain.rs",
            "routes/sessions/validation.rs",
            "routes/sessions/revocation_receipt.rs",
            "routes/sessions/lookup.rs",
            // Only reads. node/tests/process/user_detection.rs tests its isolation.
            "routes/user_check.rs",
            "routes/sessions/change_receipt.rs",
            "routes/revocations/",
            "routes/sessions/create.rs",
        ],
        EntryPoint::Redis => &["[redis]"],
        EntryPoint::ForwardAuth => &["RouteAccess::Proxy", "routes/forward_auth/"],
        EntryPoint::OAuth => &["RouteAccess::Client", "routes/oauth/"],
        EntryPoint::Devices => &["RouteAccess::User", "routes/sessions/devices.rs"],
        EntryPoint::Console => &[
            "[admin]",
            "ListenerName::Admin",
            "routes/console/",
            "routes/admin/activity.rs",
            "routes/admin/receipts.rs",
            "routes/admin/sessions/",
        ],
        EntryPoint::Import => &["routes/admin/import.rs"],
        EntryPoint::Provider => &["RouteAccess::Provider", "routes/providers.rs"],
    }
}

/// Items that give callers no access to sessions.
const NON_ENTRY_POINTS: &[&str] = &[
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
    "routes/scrape.rs",
    // Code shared by all routes.
    "listeners.rs",
    "request/",
    "routes/table.rs",
    "types.rs",
    // Cluster administration routes, which the rows themselves use.
    "routes/admin/api_keys.rs",
    "routes/admin/applications.rs",
    "routes/admin/backup.rs",
    "routes/admin/keys/ca.rs",
    "routes/admin/cluster.rs",
    "routes/admin/configuration.rs",
    "routes/admin/export.rs",
    "routes/admin/fields.rs",
    "routes/admin/invitations.rs",
    "routes/admin/keys/keyring.rs",
    "routes/admin/policy.rs",
    "routes/admin/providers.rs",
    "routes/admin/keys/rewrap.rs",
    "routes/admin/keys/compromise_recovery.rs",
    "routes/admin/webhook_messages.rs",
    "routes/admin/webhooks.rs",
];

/// Service modules that give no access to sessions.
const NON_SESSION_MODULES: &[&str] = &["actors", "error", "json", "outbound", "sessions::versions"];

fn repo_root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

pub(super) fn read_repo_file(path: &str) -> String {
    std::fs::read_to_string(repo_root().join(path))
        .unwrap_or_else(|error| panic!("{path}: {error}"))
}

/// Returns the settings sections that have a `listen` address.
fn listener_sections(settings: &str) -> Vec<String> {
    let mut section = "";
    let mut sections = Vec::new();
    for line in settings.lines() {
        if line.starts_with('[') {
            section = line;
        } else if line.trim_start_matches("# ").starts_with("listen = ") {
            sections.push(section.to_owned());
        }
    }
    sections
}

fn enum_variants(source: &str, name: &str) -> Vec<String> {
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
fn files_using_service(dir: &str) -> Vec<String> {
    let mut files = Vec::new();
    for entry in
        std::fs::read_dir(repo_root().join(HTTP_SOURCE_DIR).join(dir)).expect("a directory")
    {
        let entry = entry.expect("an entry");
        let name = format!("{dir}{}", entry.file_name().to_string_lossy());
        if entry.path().is_dir() {
            files.extend(files_using_service(&format!("{name}/")));
        } else {
            let source = NON_SESSION_MODULES.iter().fold(
                read_repo_file(&format!("{HTTP_SOURCE_DIR}/{name}")),
                |source, module| source.replace(&format!("curfew_service::{module}"), ""),
            );
            if source.contains("curfew_service::") || source.contains(".service()") {
                files.push(name);
            }
        }
    }
    files
}

fn covers(pattern: &str, name: &str) -> bool {
    pattern == name || pattern.ends_with('/') && name.starts_with(pattern)
}

#[test]
fn every_entry_point_has_a_column() {
    let routes = read_repo_file(&format!("{HTTP_SOURCE_DIR}/request/route.rs"));
    let found = [
        listener_sections(&read_repo_file("configs/reference.toml")),
        enum_variants(&routes, "ListenerName"),
        enum_variants(&routes, "RouteAccess"),
        files_using_service(""),
    ]
    .concat();
    let known: BTreeSet<_> = EntryPoint::ALL
        .into_iter()
        .flat_map(covered_items)
        .chain(NON_ENTRY_POINTS)
        .collect();
    let uncovered = found
        .iter()
        .filter(|name| !known.iter().any(|pattern| covers(pattern, name)));
    let uncovered: Vec<_> = uncovered.collect();
    // This also catches a search above that no longer finds anything.
    let obsolete = known
        .iter()
        .filter(|pattern| !found.iter().any(|name| covers(pattern, name)));
    let obsolete: Vec<_> = obsolete.collect();
    assert!(
        uncovered.is_empty() && obsolete.is_empty(),
        "without a column: {uncovered:?}; add an EntryPoint, or name the column whose cells test it. \
         Not in the product any more: {obsolete:?}"
    );
}
