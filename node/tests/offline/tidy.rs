//! Enforces the rules in ARCHITECTURE.md that Cargo cannot: which modules may use a package, no
//! dependency cycles between modules, a pure `curfew-model`, and naming conventions.
//!
//! The checks search the source code without parsing it, and ignore comments.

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
    "archive/src",
    "consensus/src",
    "service/src",
    "connection/src",
    "redis/src",
    "findings/src",
    "http/src",
    "server/src",
    "src",
    "../verifier/src",
];

/// Restricted dependencies as (crate, package, allowed modules). Cargo already rejects packages
/// that a crate does not depend on.
const PACKAGES: &[(&str, &str, &[&str])] = &[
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
    ("src", "actix_web", &["demo"]),
    ("src", "clap", &["cli"]),
    ("server/src", "figment", &["config"]),
    ("server/src", "http_body_util", &["bucket"]),
    ("src", "icu_properties", &["cli"]),
    ("src", "jsonwebtoken", &["demo"]),
    ("server/src", "md5", &["bucket"]),
    ("server/src", "nix", &["boot"]),
    ("server/src", "object_store", &["bucket"]),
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
const WAITS: &[&str] = &[
    "tokio::time",
    "std::thread::sleep",
    "actix_rt::time",
    "actix_web::rt::time",
    "actix::clock",
];
const WAITING: &[(&str, &str)] = &[("platform/src", "clock"), ("../verifier/src", "client")];

/// APIs that `curfew-model` and `curfew-state` must not use, because they must be deterministic.
const OUTSIDE: &[&str] = &[
    "std::time",
    "std::fs",
    "std::net",
    "std::env",
    "std::thread",
    "std::process",
    "aws_lc_rs::rand",
];

const TANGLED: &[&str] = &[
    "backup/src/",
    "telemetry/src/",
    "crypto/src/tokens/",
    "state/src/",
];

const TEST_MODULES: &[&str] = &["tests", "wycheproof"];

#[test]
fn packages_stay_in_their_modules() {
    for &(krate, package, modules) in PACKAGES {
        let users = users_of(&FILES[krate], package, |file| &file.all);
        let wrong: Vec<_> = users
            .iter()
            .filter(|module| !modules.contains(&module.as_str()))
            .collect();
        assert!(wrong.is_empty(), "{wrong:?} in {krate} use {package}");
    }
}

#[test]
fn only_the_clocks_wait() {
    for krate in CRATES {
        for wait in WAITS {
            for module in users_of(&FILES[krate], wait, |file| &file.all) {
                assert!(
                    WAITING.contains(&(krate, &module)),
                    "{module} in {krate} uses {wait}"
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
    let files = ["cli", "demo"].map(|folder| rust_files(&root.join(folder)));
    for path in files
        .iter()
        .flatten()
        .filter(|it| !it.ends_with("tests.rs"))
    {
        let text = read_text(path);
        let product = text.lines().take_while(|line| *line != "mod tests {");
        let wrong: Vec<_> = product.filter(|line| indexes_by_string(line)).collect();
        assert!(wrong.is_empty(), "{}: {wrong:#?}", path.display());
    }
}

#[test]
fn planted_string_index_is_found() {
    for wrong in [
        r#"a["b"]"#,
        r#"a()?["b"]"#,
        r#"a[0]["b"]"#,
        r#".get("b")"#,
        ".pointer(b)",
    ] {
        assert!(indexes_by_string(wrong), "{wrong}");
    }
    for right in [
        r#"f(["b"], &["c"], vec!["d"])"#,
        r#"client.get("/v1")"#,
        r#"// a["b"]"#,
    ] {
        assert!(!indexes_by_string(right), "{right}");
    }
}

fn indexes_by_string(line: &str) -> bool {
    let code = line.split("//").next().unwrap_or_default();
    let ends_a_value = |it| is_name(it) || ")]?".contains(it);
    let mut brackets = code.match_indices("[\"");
    // A string that starts with a slash is a request path.
    let mut lookups = code.split(".get(\"").skip(1);
    brackets.any(|(at, _)| code[..at].ends_with(ends_a_value))
        || lookups.any(|name| !name.starts_with('/'))
        || code.contains(".pointer(")
}

#[test]
fn core_is_pure() {
    for outside in OUTSIDE {
        for krate in ["model/src", "state/src"] {
            let users = users_of(&FILES[krate], outside, |file| &file.product);
            assert!(users.is_empty(), "{users:?} in {krate} use {outside}");
        }
    }
}

/// The simulator replaces the `machine` module. Real sockets or threads elsewhere would make runs
/// nondeterministic.
#[test]
fn consensus_reaches_its_machine_through_one_module() {
    for real in ["tokio::net", "tokio::task::spawn_blocking", "rustix"] {
        let files = FILES["consensus/src"].iter();
        let uses = |file: &&File| file.product.iter().any(|it| it.path.starts_with(real));
        let modules: Vec<_> = files.filter(uses).map(|it| it.module.join("::")).collect();
        let is_allowed = |module: &String| ["machine", "raft::testing"].contains(&module.as_str());
        assert!(modules.iter().all(is_allowed), "{modules:?} use {real}");
    }
}

#[test]
fn service_knows_no_protocol() {
    for protocol in ["actix_web", "actix_http"] {
        let users = users_of(&FILES["service/src"], protocol, |file| &file.all);
        assert!(users.is_empty(), "{users:?} in the service use {protocol}");
    }
}

#[test]
fn only_the_service_writes_sessions() {
    let commands = [
        "Start",
        "Patch",
        "Extend",
        "Revoke",
        "StoreSession",
        "EndStoredSession",
        "RenewStoredSession",
        "Transaction",
        "DropVisitors",
        "PutData",
        "NoteAccepting",
        "KeepReceipt",
    ];
    for command in commands {
        let users = |krate| {
            users_of(&FILES[krate], &format!("Command::{command}"), |file| {
                &file.product
            })
        };
        for krate in ["http/src", "redis/src"] {
            assert!(users(krate).is_empty(), "{krate} proposes {command}");
        }
        // Patches go through the session's actor, which serializes them.
        let users = users("service/src");
        let is_writer = |module: &String| (module == "actors") == (command == "Patch");
        assert!(
            !users.is_empty() && users.iter().all(is_writer),
            "{users:?} propose {command}"
        );
    }
}

#[test]
fn modules_use_each_other_in_one_direction() {
    for krate in CRATES {
        let mut circles = circles(&FILES[krate]);
        circles.retain(|name, _| {
            !TANGLED
                .iter()
                .any(|it| format!("{krate}/{name}").starts_with(it))
        });
        assert!(circles.is_empty(), "circles in {krate}: {circles:#?}");
    }
}

#[test]
fn crates_and_folders_stay_small() {
    let node = Path::new(env!("CARGO_MANIFEST_DIR"));
    for krate in CRATES {
        let texts = rust_files(&node.join(krate)).into_iter().map(read_text);
        let lines: usize = texts.map(|text| text.lines().count()).sum();
        assert!(lines <= 25_000, "{krate} has {lines} lines");
    }
    let mut folders = BTreeMap::<_, usize>::new();
    for top in [".", "../verifier", "../cluster-tests"] {
        for file in rust_files(&node.join(top)) {
            *folders.entry(file.with_file_name("")).or_default() += 1;
        }
    }
    folders.retain(|_, files| *files >= 20);
    assert!(folders.is_empty(), "too many files: {folders:?}");
}

/// These crates' published log targets differ from their module paths, and `log.level` settings
/// depend on them.
#[test]
fn log_lines_name_their_released_targets() {
    let node = Path::new(env!("CARGO_MANIFEST_DIR"));
    let crates = [
        "platform",
        "store",
        "service",
        "connection",
        "redis",
        "http",
        "server",
    ];
    for file in crates.iter().flat_map(|it| rust_files(&node.join(it))) {
        let text = read_text(&file);
        for call in [
            "error!(",
            "warn!(",
            "info!(",
            "debug!(",
            "trace!(",
            "span!(",
            "event!(",
            "enabled!(",
        ] {
            let mut calls = text.split(call).skip(1);
            let are_named = calls.all(|it| it.trim_start().starts_with("target:"));
            assert!(are_named, "{call}..) in {file:?} lacks a target");
        }
    }
}

fn read_text(file: impl AsRef<Path>) -> String {
    std::fs::read_to_string(file).expect("a source file can be read")
}

#[test]
fn no_function_is_called_of() {
    let node = Path::new(env!("CARGO_MANIFEST_DIR"));
    let tests = ["tests", "../verifier/tests", "../cluster-tests"];
    let folders = CRATES.iter().chain(&tests);
    let mut files: Vec<_> = folders.flat_map(|it| rust_files(&node.join(it))).collect();
    files.retain(|file| defines_of(&read_text(file)));
    assert!(
        files.is_empty(),
        "a function in {files:?} is called `of`; say what it does: `new`, `parse`, `from_state`"
    );
}

fn defines_of(text: &str) -> bool {
    let is_of = |rest: &str| matches!(rest.get(..3), Some("of(" | "of<"));
    text.split("fn ").skip(1).any(is_of)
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
fn planted_mistakes_are_found() {
    assert!(advises_deleting_data("\"Empty its \\\n data directory\""));
    assert!(!advises_deleting_data("\"move its data directory aside\""));

    let defined = |name| defines_of(&format!("pub const fn {name}() {{}}"));
    assert!(defined("of") && defined("of<'a>") && !defined("offset") && !defined("size_of"));

    let files = |files: &[(&str, &str)]| {
        let parsed = files.iter().map(|(name, text)| File::parse(name, text));
        parsed.collect::<Vec<_>>()
    };
    let used = |text| !users_of(&files(&[("a.rs", text)]), "sled::Db", |it| &it.all).is_empty();
    assert!(used("let db: sled::Db = x;"));
    assert!(used("use sled::{Batch, Db as Database};"));
    assert!(used("#[cfg(test)]\nmod tests {\n    use sled::Db;"));
    assert!(!used("// sled::Db\nuse unsled::Db; own::sled::Db"));

    let circle = |these: &[(&str, &str)]| !circles(&files(these)).is_empty();
    assert!(circle(&[
        ("a.rs", "use super::b::B;"),
        ("b.rs", "use crate::{a::A, c};")
    ]));
    assert!(circle(&[
        ("a.rs", "mod x; x::run()"),
        ("a/x.rs", "use super::A;")
    ]));
    let hidden = [
        ("s/mod.rs", "pub use b::B;"),
        ("s/a.rs", "use crate::s::B;"),
        ("s/b.rs", "fn a() { super::a::run() }"),
    ];
    assert!(circle(&hidden), "an exported name leads to its module");
    let between_folders = [
        ("s/mod.rs", ""),
        ("t/mod.rs", ""),
        ("s/a.rs", "use crate::t::c;"),
        ("s/b.rs", ""),
        ("t/c.rs", ""),
        ("t/d.rs", "use crate::s::b;"),
    ];
    assert!(circle(&between_folders));
    assert!(!circle(&[
        ("s/mod.rs", "use a::A;"),
        ("s/a.rs", "pub(in crate::s) struct A;")
    ]));
    assert!(!circle(&[
        ("a.rs", "use super::b;"),
        (
            "b.rs",
            "use super::Root;\n#[cfg(test)]\nmod tests {\n    use crate::a;"
        ),
        ("lib.rs", "pub use a::A;"),
    ]));
}

/// Every encrypted field in the state's records, as `file: field`.
const ENCRYPTED_MEMBERS: &[&str] = &[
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
fn every_encrypted_member_is_walked() {
    let mut found = Vec::new();
    for folder in ["model/src/domain", "state/src/rows"] {
        for path in rust_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)) {
            let text = read_text(&path);
            let file = path.file_name().expect("a name").display();
            let members = text.lines().filter_map(encrypted_member);
            found.extend(members.map(|name| format!("{file}: {name}")));
        }
    }
    let mut known = ENCRYPTED_MEMBERS.to_vec();
    found.sort();
    known.sort_unstable();
    assert_eq!(
        found, known,
        "add its kind to model/src/domain/keys/encrypted.rs"
    );
}

/// Returns the field or variant declared on `line` if its type is encrypted.
fn encrypted_member(line: &str) -> Option<&str> {
    let line = line.trim().strip_suffix(',')?;
    let (name, type_name) = line.split_once(": ").or(line.split_once(" => "))?;
    let is_encrypted = ["SealedSecret", "WrappedSigningKey"]
        .iter()
        .any(|it| type_name.contains(it));
    name.rsplit(' ').next().filter(|_| is_encrypted)
}

struct File {
    /// The module path, relative to the crate root.
    module: Vec<String>,
    all: Vec<NamedPath>,
    product: Vec<NamedPath>,
}

/// A path that a source file refers to. `name` is its alias or last segment.
struct NamedPath {
    path: String,
    name: String,
    is_import: bool,
}

static FILES: LazyLock<BTreeMap<&str, Vec<File>>> =
    LazyLock::new(|| CRATES.iter().map(|krate| (*krate, read(krate))).collect());

fn read(krate: &str) -> Vec<File> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join(krate);
    let files = rust_files(&root).into_iter().map(|path| {
        let text = read_text(&path);
        let name = path.strip_prefix(&root).expect("found below the root");
        File::parse(&name.to_string_lossy(), &text)
    });
    files.collect()
}

fn rust_files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(folder).expect("the folder can be read") {
        let path = entry.expect("the entry can be read").path();
        if path.is_dir() {
            found.extend(rust_files(&path));
        } else if path.extension().is_some_and(|it| it == "rs") {
            found.push(path);
        }
    }
    found
}

impl File {
    /// `name` is relative to the crate root.
    fn parse(name: &str, text: &str) -> Self {
        let name = name.trim_end_matches(".rs");
        let name = name.strip_suffix("/mod").unwrap_or(name);
        let module: Vec<String> = name
            .split('/')
            .filter(|it| !["lib", "main"].contains(it))
            .map(str::to_owned)
            .collect();
        let code: String = text
            .lines()
            .map(|line| line.split("//").next().unwrap_or_default().to_owned() + "\n")
            .collect();
        let is_tests = module.iter().any(|it| TEST_MODULES.contains(&it.as_str()));
        let tests_from = code
            .find("mod tests {")
            .filter(|_| !is_tests)
            .unwrap_or(if is_tests { 0 } else { code.len() });
        Self {
            module,
            all: paths_in(&code),
            product: paths_in(&code[..tests_from]),
        }
    }
}

/// Returns the paths in `code`, expanding braced groups.
fn paths_in(code: &str) -> Vec<NamedPath> {
    let mut found = Vec::new();
    let mut rest = code;
    while let Some(start) = rest.find(is_name) {
        let before = &code[..code.len() - rest.len() + start];
        let is_import = before.ends_with("use ");
        let starts = !["::", "\"", "pub(in "]
            .iter()
            .any(|it| before.ends_with(it));
        let first = found.len();
        rest = read_path(&rest[start..], "", &mut found);
        if !starts {
            found.truncate(first);
        }
        for named in &mut found[first..] {
            named.is_import = is_import;
        }
    }
    found.retain(|it| it.is_import || it.path.contains("::"));
    found
}

fn is_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

/// Parses the path at the start of `text` into `paths` and returns the remaining text.
fn read_path<'a>(text: &'a str, above: &str, found: &mut Vec<NamedPath>) -> &'a str {
    if let Some(mut rest) = text.strip_prefix('{') {
        loop {
            rest = rest.trim_start_matches(|it: char| it == ',' || it.is_whitespace());
            if !rest.starts_with(is_name) {
                return rest.strip_prefix('}').unwrap_or(rest);
            }
            rest = read_path(rest, above, found);
        }
    }
    let (name, rest) = text.split_at(text.find(|it| !is_name(it)).unwrap_or(text.len()));
    let path = format!("{above}{name}");
    if let Some(below) = rest.strip_prefix("::")
        && below.starts_with(|it| is_name(it) || it == '{')
    {
        return read_path(below, &format!("{path}::"), found);
    }
    let (name, rest) = match rest.strip_prefix(" as ") {
        Some(alias) => alias.split_at(alias.find(|it| !is_name(it)).unwrap_or(alias.len())),
        None => (name, rest),
    };
    let name = name.to_owned();
    let is_import = false;
    found.push(NamedPath {
        path,
        name,
        is_import,
    });
    rest
}

/// Returns the top-level modules that use `package`.
fn users_of(files: &[File], package: &str, paths: fn(&File) -> &[NamedPath]) -> BTreeSet<String> {
    let uses = |named: &NamedPath| {
        let below = named.path.strip_prefix(package);
        below.is_some_and(|it| it.is_empty() || it.starts_with("::"))
    };
    let users = files.iter().filter(|file| paths(file).iter().any(uses));
    let module = |file: &File| file.module.first().map_or("the root", |it| it).to_owned();
    users.map(module).collect()
}

/// Returns the modules that are in or depend on a cycle, each with its dependencies. Only sibling
/// modules are compared.
fn circles(files: &[File]) -> BTreeMap<String, BTreeSet<String>> {
    let modules: BTreeMap<&[String], &File> =
        files.iter().map(|file| (&file.module[..], file)).collect();
    let mut uses: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for file in files {
        for named in &file.product {
            let Some(used) = resolve(&file.module, &named.path, &modules) else {
                continue;
            };
            let shared = file.module.iter().zip(&used);
            let shared = shared.take_while(|(one, other)| one == other).count();
            let folder = file.module[..shared].join("/");
            // Skip the crate root, which holds shared items and re-exports.
            let at_root = file.module.is_empty() || used.is_empty();
            if at_root {
                continue;
            }
            let neighbour = |module: &[String]| {
                let name = module.get(shared).map_or("mod", |it| it);
                format!("{folder}/{name}").trim_matches('/').to_owned()
            };
            let (one, other) = (neighbour(&file.module), neighbour(&used));
            if one != other {
                uses.entry(one).or_default().insert(other);
            }
        }
    }
    // Repeatedly remove modules with no remaining dependencies. Whatever is left leads to a cycle.
    while let Some(done) = uses
        .iter()
        .find(|(_, used)| !used.iter().any(|it| uses.contains_key(it)))
        .map(|(name, _)| name.clone())
    {
        uses.remove(&done);
    }
    uses
}

/// Returns the module that defines the item at `path`, or `None` if it is in another crate.
fn resolve(
    from: &[String],
    path: &str,
    modules: &BTreeMap<&[String], &File>,
) -> Option<Vec<String>> {
    let mut at = from.to_vec();
    let mut names = path.split("::").peekable();
    match *names.peek()? {
        "crate" => at.clear(),
        "self" => {}
        "super" => {
            at.pop();
        }
        child => {
            at.push(child.to_owned());
            if !modules.contains_key(&at[..]) {
                return None;
            }
        }
    }
    names.next();
    for name in names {
        if name == "super" {
            at.pop();
            continue;
        }
        let exported = modules.get(&at[..]).and_then(|file| {
            let same =
                |named: &&NamedPath| named.is_import && named.name == name && named.path != path;
            file.product.iter().find(same)
        });
        if let Some(exported) = exported {
            return resolve(&at, &exported.path, modules).or(Some(at));
        }
        at.push(name.to_owned());
        if !modules.contains_key(&at[..]) {
            at.pop();
            break;
        }
    }
    Some(at)
}
