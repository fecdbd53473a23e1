//! Enforces the rules in ARCHITECTURE.md that Cargo cannot: which modules may use a package, no
//! dependency cycles between modules, a pure `curfew-model`, and naming conventions.
//!
//! The checks search the source code without parsing it, and ignore comments.

use curfew_model::codec::OLDEST_SERVED_LEVEL;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Source directories, relative to `node/`.
const CRATES: &[&str] = &[
    "model/src",
    "state/src",
    "values/src",
    "platform/src",
    "telemetry/src",
    "crypto/src",
    "backup/src",
    "store/src",
    "feed/src",
    "consensus/src",
    "service/src",
    "connection/src",
    "redis/src",
    "findings/src",
    "http/src",
    "server/src",
    "demo/src",
    "src",
    "../verifier/src",
];

/// Restricted dependencies as (crate, package, allowed modules). Cargo already rejects packages
/// that a crate does not depend on.
const RESTRICTED_PACKAGES: &[(&str, &str, &[&str])] = &[
    ("model/src", "bincode", &["codec"]),
    ("crypto/src", "jsonwebtoken", &["tokens"]),
    ("crypto/src", "rcgen", &["ca"]),
    ("platform/src", "rtime_clock", &["clock"]),
    ("consensus/src", "openraft", &["raft"]),
    ("consensus/src", "rustls", &["raft"]),
    ("consensus/src", "tokio_rustls", &["raft"]),
    ("service/src", "actix", &["actors"]),
    ("service/src", "reqwest", &["outbound"]),
    ("server/src", "actix_rt", &["sidecar", "boot"]),
    ("server/src", "actix_web", &["sidecar", "boot"]),
    ("src", "clap", &["cli"]),
    ("server/src", "figment", &["config"]),
    ("backup/src", "http_body_util", &["bucket"]),
    ("src", "icu_properties", &["cli"]),
    ("backup/src", "md5", &["bucket"]),
    ("server/src", "nix", &["boot"]),
    ("backup/src", "object_store", &["bucket"]),
    ("server/src", "toml_edit", &["config"]),
    ("src", "rustls", &["cli"]),
    ("../verifier/src", "actix_web", &["middleware"]),
    ("../verifier/src", "jsonwebtoken", &["jwt", "keys"]),
    ("../verifier/src", "reqwest", &["client"]),
    ("../verifier/src", "rustix", &["clock"]),
    ("../verifier/src", "rustls", &["client"]),
    ("../verifier/src", "tower", &["middleware"]),
];

/// Only [`TIMER_MODULES`] may use these APIs, so that tests can replace the clock.
const TIMER_APIS: &[&str] = &[
    "tokio::time",
    "std::thread::sleep",
    "actix_rt::time",
    "actix_web::rt::time",
    "actix::clock",
];
const TIMER_MODULES: &[(&str, &str)] = &[("platform/src", "clock"), ("../verifier/src", "client")];

/// APIs that `curfew-model` and `curfew-state` must not use, because they must be deterministic.
const IMPURE_APIS: &[&str] = &[
    "std::time",
    "std::fs",
    "std::net",
    "std::env",
    "std::thread",
    "std::process",
    "aws_lc_rs::rand",
];

const DIRS_WITH_ALLOWED_CYCLES: &[&str] = &[
    "backup/src/format/",
    "telemetry/src/",
    "crypto/src/tokens/",
    "state/src/",
];

/// The files and directories that may ask about a format level up to the previous release's.
const OLD_LEVEL_MODULES: &[&str] = &[
    "model/src/codec/",
    "model/src/digest.rs",
    "state/src/old_rules.rs",
    "consensus/src/raft/engine/level_gate.rs",
    "consensus/src/raft/peers/wire/mod.rs",
];

const TEST_MODULES: &[&str] = &["tests", "wycheproof"];

#[test]
fn restricted_packages_are_used_only_in_allowed_modules() {
    for &(krate, package, modules) in RESTRICTED_PACKAGES {
        let users = modules_using(&FILES[krate], package, |file| &file.paths);
        let violations: Vec<_> = users
            .iter()
            .filter(|module| !modules.contains(&module.as_str()))
            .collect();
        assert!(
            violations.is_empty(),
            "{violations:?} in {krate} use {package}"
        );
    }
}

#[test]
fn timer_apis_are_used_only_in_clock_modules() {
    for krate in CRATES {
        for api in TIMER_APIS {
            for module in modules_using(&FILES[krate], api, |file| &file.paths) {
                assert!(
                    TIMER_MODULES.contains(&(krate, &module)),
                    "{module} in {krate} uses {api}"
                );
            }
        }
    }
}

/// The CLI must deserialize into `curfew_http::types`, so that renaming a field causes a compile
/// error.
#[test]
fn commands_do_not_index_json_by_string() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let files = ["cli", "../demo/src"].map(|dir| rust_files(&root.join(dir)));
    for path in files
        .iter()
        .flatten()
        .filter(|path| !path.ends_with("tests.rs"))
    {
        let text = read_text(path);
        let non_test_lines = text.lines().take_while(|line| *line != "mod tests {");
        let violations: Vec<_> = non_test_lines
            .filter(|line| indexes_by_string(line))
            .collect();
        assert!(violations.is_empty(), "{}: {violations:#?}", path.display());
    }
}

#[test]
fn string_index_lint_detects_violations() {
    for line in [
        r#"a["b"]"#,
        r#"a()?["b"]"#,
        r#"a[0]["b"]"#,
        r#".get("b")"#,
        ".pointer(b)",
    ] {
        assert!(indexes_by_string(line), "{line}");
    }
    for line in [
        r#"f(["b"], &["c"], vec!["d"])"#,
        r#"client.get("/v1")"#,
        r#"// a["b"]"#,
    ] {
        assert!(!indexes_by_string(line), "{line}");
    }
}

fn indexes_by_string(line: &str) -> bool {
    let code = line.split("//").next().unwrap_or_default();
    let ends_expression = |c| is_identifier_char(c) || ")]?".contains(c);
    let mut brackets = code.match_indices("[\"");
    // A string that starts with a slash is a request path.
    let mut lookups = code.split(".get(\"").skip(1);
    brackets.any(|(offset, _)| code[..offset].ends_with(ends_expression))
        || lookups.any(|name| !name.starts_with('/'))
        || code.contains(".pointer(")
}

#[test]
fn model_and_state_use_no_impure_apis() {
    for api in IMPURE_APIS {
        for krate in ["model/src", "state/src"] {
            let users = modules_using(&FILES[krate], api, |file| &file.non_test_paths);
            assert!(users.is_empty(), "{users:?} in {krate} use {api}");
        }
    }
}

/// The simulator replaces the `machine` module. Real sockets or threads elsewhere would make runs
/// nondeterministic.
#[test]
fn consensus_os_access_is_confined_to_one_module() {
    for api in ["tokio::net", "tokio::task::spawn_blocking", "rustix"] {
        let files = FILES["consensus/src"].iter();
        let uses = |file: &&SourceFile| {
            file.non_test_paths
                .iter()
                .any(|reference| reference.path.starts_with(api))
        };
        let modules: Vec<_> = files
            .filter(uses)
            .map(|file| file.module.join("::"))
            .collect();
        let is_allowed = |module: &String| ["machine", "raft::testing"].contains(&module.as_str());
        assert!(modules.iter().all(is_allowed), "{modules:?} use {api}");
    }
}

#[test]
fn service_does_not_depend_on_http_framework() {
    for protocol in ["actix_web", "actix_http"] {
        let users = modules_using(&FILES["service/src"], protocol, |file| &file.paths);
        assert!(users.is_empty(), "{users:?} in the service use {protocol}");
    }
}

/// A caller's request reaches Raft only through the session service, which checks each command's
/// permission.
#[test]
fn entry_points_handle_no_commands() {
    let node = Path::new(env!("CARGO_MANIFEST_DIR"));
    for file in ["http", "redis"]
        .iter()
        .flat_map(|krate| rust_files(&node.join(krate)))
    {
        let text = read_text(&file);
        for usage in [
            ".propose(",
            ".propose_",
            " Command::",
            "(Command::",
            " Outcome::",
            "(Outcome::",
        ] {
            assert!(!text.contains(usage), "{file:?} contains {usage}");
        }
    }
}

/// A node serves nothing below the previous release's level, so other code needs no such check.
#[test]
fn old_format_levels_are_checked_only_in_allowed_modules() {
    let node = Path::new(env!("CARGO_MANIFEST_DIR"));
    let levels = read_text(node.join("model/src/codec/level.rs"));
    let mut violations = Vec::new();
    for path in CRATES.iter().flat_map(|name| rust_files(&node.join(name))) {
        let relative = path.strip_prefix(node).expect("the file is in a crate");
        if !(OLD_LEVEL_MODULES.iter()).any(|allowed| relative.starts_with(allowed)) {
            let text = read_text(&path);
            let lines = text.lines().take(count_product_lines(relative, &text));
            let checks = lines.filter(|line| checks_old_level(line, &levels));
            violations.extend(checks.map(|line| format!("{}: {line}", relative.display())));
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

/// Whether the line compares a level with a number, or names an old constant from `levels`.
fn checks_old_level(line: &str, levels: &str) -> bool {
    let code = line.split("//").next().unwrap_or_default();
    let is_old_constant = |word: &str| {
        let (_, rest) = levels.split_once(&format!("const {word}: u32 = "))?;
        Some(rest.split_once(';')?.0.parse::<u32>().ok()? <= OLDEST_SERVED_LEVEL)
    };
    let is_followed_by_number = |name| {
        let mut rests = code.split(name).skip(1);
        rests.any(|rest| {
            let operand = rest.trim_start_matches(['(', ' ', '<', '>', '=']);
            operand.starts_with(|c: char| c.is_ascii_digit())
        })
    };
    let mut words = code.split(|c| !is_identifier_char(c));
    words.any(|word| word.contains("LEVEL") && is_old_constant(word) == Some(true))
        || ["has_level", "format_level"]
            .into_iter()
            .any(is_followed_by_number)
}

#[test]
fn old_level_lint_detects_violations() {
    let levels = "const OLD_LEVEL: u32 = 26;\nconst NEW_LEVEL: u32 = 255;";
    for (line, is_violation) in [
        ("state.has_level(codec::OLD_LEVEL)", true),
        ("state.has_level(24)", true),
        ("call.require_format_level(24, field)", true),
        ("cluster.format_level >= 24", true),
        ("state.has_level(NEW_LEVEL) // OLD_LEVEL", false),
        ("format_level: 1,", false),
    ] {
        assert_eq!(checks_old_level(line, levels), is_violation, "{line}");
    }
}

#[test]
fn modules_have_no_dependency_cycles() {
    for krate in CRATES.iter().chain(&["../clients/rust/src"]) {
        let mut cycles = find_cycles(&parse_crate(krate));
        cycles.retain(|name, _| {
            !DIRS_WITH_ALLOWED_CYCLES
                .iter()
                .any(|dir| format!("{krate}/{name}").starts_with(dir))
        });
        assert!(cycles.is_empty(), "cycles in {krate}: {cycles:#?}");
    }
}

/// Counts the lines of a source file that are outside its test modules.
fn count_product_lines(path: &Path, text: &str) -> usize {
    let module = path.with_extension("");
    let mut names = module.iter().map(|name| name.to_string_lossy());
    if names.any(|name| TEST_MODULES.iter().any(|test| name.ends_with(test))) {
        return 0;
    }
    let parts = text.split_once("#[cfg(test)]\nmod tests {");
    parts.map_or(text, |(product, _)| product).lines().count()
}

#[test]
fn size_limits_count_only_product_code() {
    let text = "fn a() {}\n#[cfg(test)]\nmod tests {\n}\n";
    for (path, lines) in [("a.rs", 1), ("a/tests.rs", 0), ("tests/a.rs", 0)] {
        assert_eq!(count_product_lines(Path::new(path), text), lines, "{path}");
    }
}

#[test]
fn crates_and_directories_stay_within_size_limits() {
    let node = Path::new(env!("CARGO_MANIFEST_DIR"));
    for krate in CRATES {
        let root = node.join(krate);
        let count_lines = |path: std::path::PathBuf| {
            let relative = path.strip_prefix(&root).expect("the file is in its crate");
            count_product_lines(relative, &read_text(path.clone()))
        };
        let lines: usize = rust_files(&root).into_iter().map(count_lines).sum();
        assert!(lines <= 25_000, "{krate} has {lines} lines of product code");
    }
    let mut file_counts = BTreeMap::<_, usize>::new();
    for root in [".", "../verifier", "../cluster-tests"] {
        for file in rust_files(&node.join(root)) {
            *file_counts.entry(file.with_file_name("")).or_default() += 1;
        }
    }
    file_counts.retain(|_, files| *files >= 20);
    assert!(file_counts.is_empty(), "too many files: {file_counts:?}");
}

fn read_text(file: impl AsRef<Path>) -> String {
    std::fs::read_to_string(file).expect("a source file can be read")
}

#[test]
fn functions_do_not_use_banned_name() {
    let node = Path::new(env!("CARGO_MANIFEST_DIR"));
    let tests = ["tests", "../verifier/tests", "../cluster-tests"];
    let dirs = CRATES.iter().chain(&tests);
    let mut files: Vec<_> = dirs.flat_map(|dir| rust_files(&node.join(dir))).collect();
    files.retain(|file| defines_banned_function(&read_text(file)));
    assert!(
        files.is_empty(),
        "a function in {files:?} is called `of`; say what it does: `new`, `parse`, `from_state`"
    );
}

fn defines_banned_function(text: &str) -> bool {
    let is_banned = |rest: &str| matches!(rest.get(..3), Some("of(" | "of<"));
    text.split("fn ").skip(1).any(is_banned)
}

#[test]
fn no_message_advises_deleting_data() {
    let node = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut files: Vec<_> = CRATES
        .iter()
        .flat_map(|name| rust_files(&node.join(name)))
        .collect();
    files.retain(|file| advises_deleting_data(&read_text(file)));
    assert!(
        files.is_empty(),
        "a message in {files:?} advises deleting data; say to move the directory aside"
    );
}

fn advises_deleting_data(source: &str) -> bool {
    let source = source.to_lowercase();
    let code = source
        .lines()
        .filter(|line| !line.trim_start().starts_with("//"));
    let words: Vec<_> = code
        .flat_map(str::split_whitespace)
        .filter(|word| *word != "\\")
        .collect();
    let text = words.join(" ");
    ["delete", "empty", "erase", "remove", "wipe"]
        .iter()
        .any(|verb| {
            ["its data", "their data", "the data dir", "{data_dir}"]
                .iter()
                .any(|object| text.contains(&format!("{verb} {object}")))
        })
}

#[test]
fn lints_detect_known_violations() {
    assert!(advises_deleting_data("\"Empty its \\\n data directory\""));
    assert!(!advises_deleting_data("\"move its data directory aside\""));

    let is_banned = |name| defines_banned_function(&format!("pub const fn {name}() {{}}"));
    assert!(
        is_banned("of") && is_banned("of<'a>") && !is_banned("offset") && !is_banned("size_of")
    );

    let files = |files: &[(&str, &str)]| {
        let parsed = files
            .iter()
            .map(|(name, text)| SourceFile::parse(name, text));
        parsed.collect::<Vec<_>>()
    };
    let uses_sled =
        |text| !modules_using(&files(&[("a.rs", text)]), "sled::Db", |file| &file.paths).is_empty();
    assert!(uses_sled("let db: sled::Db = x;"));
    assert!(uses_sled("use sled::{Batch, Db as Database};"));
    assert!(uses_sled("#[cfg(test)]\nmod tests {\n    use sled::Db;"));
    assert!(!uses_sled("// sled::Db\nuse unsled::Db; own::sled::Db"));

    let has_cycle = |sources: &[(&str, &str)]| !find_cycles(&files(sources)).is_empty();
    assert!(has_cycle(&[
        ("a.rs", "use super::b::B;"),
        ("b.rs", "use crate::{a::A, c};")
    ]));
    assert!(has_cycle(&[
        ("a.rs", "mod x; x::run()"),
        ("a/x.rs", "use super::A;")
    ]));
    let via_reexport = [
        ("s/mod.rs", "pub use b::B;"),
        ("s/a.rs", "use crate::s::B;"),
        ("s/b.rs", "fn a() { super::a::run() }"),
    ];
    assert!(
        has_cycle(&via_reexport),
        "re-exports resolve to the defining module"
    );
    let across_dirs = [
        ("s/mod.rs", ""),
        ("t/mod.rs", ""),
        ("s/a.rs", "use crate::t::c;"),
        ("s/b.rs", ""),
        ("t/c.rs", ""),
        ("t/d.rs", "use crate::s::b;"),
    ];
    assert!(has_cycle(&across_dirs));
    assert!(!has_cycle(&[
        ("s/mod.rs", "use a::A;"),
        ("s/a.rs", "pub(in crate::s) struct A;")
    ]));
    assert!(!has_cycle(&[
        ("a.rs", "use super::b;"),
        (
            "b.rs",
            "use super::Root;\n#[cfg(test)]\nmod tests {\n    use crate::a;"
        ),
        ("lib.rs", "pub use a::A;"),
    ]));
}

/// Every encrypted field in the state's records, as `file: field`.
const ENCRYPTED_FIELDS: &[&str] = &[
    // Covered by `State::encrypted_values`.
    "ca.rs: key",
    "keyring.rs: wrapped",
    "outcomes.rs: sealed",
    "sessions.rs: name",
    "webhook.rs: sealed",
    "webhook.rs: values",
    // Appears only in log entries. It is stored as part of an outcome.
    "idempotency.rs: sealed",
];

/// The compiler catches a new kind of encrypted value, but not a new field of an existing kind that
/// the rewrap scan never visits.
#[test]
fn every_encrypted_field_is_covered_by_rewrap() {
    let mut found = Vec::new();
    for dir in ["model/src/domain", "state/src/rows"] {
        for path in rust_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(dir)) {
            let text = read_text(&path);
            let file = path.file_name().expect("a name").display();
            let fields = text.lines().filter_map(encrypted_field_name);
            found.extend(fields.map(|name| format!("{file}: {name}")));
        }
    }
    let mut known = ENCRYPTED_FIELDS.to_vec();
    found.sort();
    known.sort_unstable();
    assert_eq!(
        found, known,
        "add its kind to model/src/domain/keys/sealed_secret.rs"
    );
}

/// Returns the field or variant declared on `line` if its type is encrypted.
fn encrypted_field_name(line: &str) -> Option<&str> {
    let line = line.trim().strip_suffix(',')?;
    let (name, type_name) = line.split_once(": ").or(line.split_once(" => "))?;
    let is_encrypted = ["SealedSecret", "WrappedSigningKey"]
        .iter()
        .any(|encrypted_type| type_name.contains(encrypted_type));
    name.rsplit(' ').next().filter(|_| is_encrypted)
}

struct SourceFile {
    /// The module path, relative to the crate root.
    module: Vec<String>,
    paths: Vec<PathRef>,
    non_test_paths: Vec<PathRef>,
}

/// A path that a source file refers to. `name` is its alias or last segment.
struct PathRef {
    path: String,
    name: String,
    is_import: bool,
}

static FILES: LazyLock<BTreeMap<&str, Vec<SourceFile>>> = LazyLock::new(|| {
    CRATES
        .iter()
        .map(|krate| (*krate, parse_crate(krate)))
        .collect()
});

fn parse_crate(krate: &str) -> Vec<SourceFile> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(krate);
    let files = rust_files(&root).into_iter().map(|path| {
        let text = read_text(&path);
        let name = path
            .strip_prefix(&root)
            .expect("path is under the crate root");
        SourceFile::parse(&name.to_string_lossy(), &text)
    });
    files.collect()
}

fn rust_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(dir).expect("the directory can be read") {
        let path = entry.expect("the entry can be read").path();
        if path.is_dir() {
            files.extend(rust_files(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
    files
}

impl SourceFile {
    /// `name` is relative to the crate root.
    fn parse(name: &str, text: &str) -> Self {
        let name = name.trim_end_matches(".rs");
        let name = name.strip_suffix("/mod").unwrap_or(name);
        let module: Vec<String> = name
            .split('/')
            .filter(|segment| !["lib", "main"].contains(segment))
            .map(str::to_owned)
            .collect();
        let code: String = text
            .lines()
            .map(|line| line.split("//").next().unwrap_or_default().to_owned() + "\n")
            .collect();
        let is_test_module = module
            .iter()
            .any(|segment| TEST_MODULES.contains(&segment.as_str()));
        let tests_start = code
            .find("mod tests {")
            .filter(|_| !is_test_module)
            .unwrap_or(if is_test_module { 0 } else { code.len() });
        Self {
            module,
            paths: extract_paths(&code),
            non_test_paths: extract_paths(&code[..tests_start]),
        }
    }
}

/// Returns the paths in `code`, expanding braced groups.
fn extract_paths(code: &str) -> Vec<PathRef> {
    let mut paths = Vec::new();
    let mut rest = code;
    while let Some(start) = rest.find(is_identifier_char) {
        let before = &code[..code.len() - rest.len() + start];
        let is_import = before.ends_with("use ");
        let is_path_start = !["::", "\"", "pub(in "]
            .iter()
            .any(|prefix| before.ends_with(prefix));
        let first = paths.len();
        rest = parse_path(&rest[start..], "", &mut paths);
        if !is_path_start {
            paths.truncate(first);
        }
        for reference in &mut paths[first..] {
            reference.is_import = is_import;
        }
    }
    paths.retain(|reference| reference.is_import || reference.path.contains("::"));
    paths
}

fn is_identifier_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Parses the path at the start of `text` into `paths` and returns the remaining text.
fn parse_path<'a>(text: &'a str, prefix: &str, paths: &mut Vec<PathRef>) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = rest.trim_start_matches(|c: char| c == ',' || c.is_whitespace());
            if !rest.starts_with(is_identifier_char) {
                return rest.strip_prefix('}').unwrap_or(rest);
            }
            rest = parse_path(rest, prefix, paths);
        }
    }
    let (name, rest) = text.split_at(text.find(|c| !is_identifier_char(c)).unwrap_or(text.len()));
    let path = format!("{prefix}{name}");
    if let Some(tail) = rest.strip_prefix("::")
        && tail.starts_with(|c| is_identifier_char(c) || c == '{')
    {
        return parse_path(tail, &format!("{path}::"), paths);
    }
    let (name, rest) = match rest.strip_prefix(" as ") {
        Some(alias) => alias.split_at(
            alias
                .find(|c| !is_identifier_char(c))
                .unwrap_or(alias.len()),
        ),
        None => (name, rest),
    };
    let name = name.to_owned();
    let is_import = false;
    paths.push(PathRef {
        path,
        name,
        is_import,
    });
    rest
}

/// Returns the top-level modules that use `package`.
fn modules_using(
    files: &[SourceFile],
    package: &str,
    paths: fn(&SourceFile) -> &[PathRef],
) -> BTreeSet<String> {
    let uses = |reference: &PathRef| {
        let tail = reference.path.strip_prefix(package);
        tail.is_some_and(|tail| tail.is_empty() || tail.starts_with("::"))
    };
    let users = files.iter().filter(|file| paths(file).iter().any(uses));
    let module = |file: &SourceFile| {
        file.module
            .first()
            .map_or("the root", |name| name)
            .to_owned()
    };
    users.map(module).collect()
}

/// Returns the modules that are in or depend on a cycle, each with its dependencies. Only sibling
/// modules are compared.
fn find_cycles(files: &[SourceFile]) -> BTreeMap<String, BTreeSet<String>> {
    let modules: BTreeMap<&[String], &SourceFile> =
        files.iter().map(|file| (&file.module[..], file)).collect();
    let mut graph: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for file in files {
        for reference in &file.non_test_paths {
            let Some(target) = resolve(&file.module, &reference.path, &modules) else {
                continue;
            };
            let segment_pairs = file.module.iter().zip(&target);
            let common_len = segment_pairs.take_while(|(a, b)| a == b).count();
            let dir = file.module[..common_len].join("/");
            // Skip the crate root, which holds shared items and re-exports.
            let at_root = file.module.is_empty() || target.is_empty();
            if at_root {
                continue;
            }
            let sibling_name = |module: &[String]| {
                let name = module.get(common_len).map_or("mod", |name| name);
                format!("{dir}/{name}").trim_matches('/').to_owned()
            };
            let from = sibling_name(&file.module);
            let to = sibling_name(&target);
            if from != to {
                graph.entry(from).or_default().insert(to);
            }
        }
    }
    // Repeatedly remove modules with no remaining dependencies. Whatever is left leads to a cycle.
    while let Some(leaf) = graph
        .iter()
        .find(|(_, dependencies)| !dependencies.iter().any(|name| graph.contains_key(name)))
        .map(|(name, _)| name.clone())
    {
        graph.remove(&leaf);
    }
    graph
}

/// Returns the module that defines the item at `path`, or `None` if it is in another crate.
fn resolve(
    from: &[String],
    path: &str,
    modules: &BTreeMap<&[String], &SourceFile>,
) -> Option<Vec<String>> {
    let mut module = from.to_vec();
    let mut names = path.split("::").peekable();
    match *names.peek()? {
        "crate" => module.clear(),
        "self" => {}
        "super" => {
            module.pop();
        }
        child => {
            module.push(child.to_owned());
            if !modules.contains_key(&module[..]) {
                return None;
            }
        }
    }
    names.next();
    for name in names {
        if name == "super" {
            module.pop();
            continue;
        }
        let reexport = modules.get(&module[..]).and_then(|file| {
            let is_reexport = |reference: &&PathRef| {
                reference.is_import && reference.name == name && reference.path != path
            };
            file.non_test_paths.iter().find(is_reexport)
        });
        if let Some(reexport) = reexport {
            return resolve(&module, &reexport.path, modules).or(Some(module));
        }
        module.push(name.to_owned());
        if !modules.contains_key(&module[..]) {
            module.pop();
            break;
        }
    }
    Some(module)
}
