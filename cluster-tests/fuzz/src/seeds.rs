//! Collects sample inputs from the fixtures of other tests.

use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};

pub(crate) const RELEASED: &str = "node/tests/released";

pub(crate) fn path(relative: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../..")
        .join(relative)
}

/// Reads the files in and below `path` whose names end with `suffix`.
fn files(path: &Path, suffix: &str) -> Vec<Vec<u8>> {
    if path.is_dir() {
        let entries = fs::read_dir(path).expect("list the fixtures");
        let paths = entries.map(|entry| entry.expect("list the fixtures").path());
        return paths.flat_map(|path| files(&path, suffix)).collect();
    }
    let is_match = path.to_string_lossy().ends_with(suffix);
    Vec::from_iter(is_match.then(|| fs::read(path).expect("read a fixture")))
}

fn documents(relative: &str) -> impl Iterator<Item = Value> {
    let texts = files(&path(relative), ".json").into_iter();
    texts.map(|text| serde_json::from_slice(&text).expect("the fixture is JSON"))
}

fn fields(object: &Value) -> impl Iterator<Item = &Value> {
    object
        .as_object()
        .into_iter()
        .flat_map(|fields| fields.values())
}

pub(crate) fn resp() -> Vec<Vec<u8>> {
    let commands = values()
        .into_iter()
        .filter(|value| value.len() < 1_500)
        .map(|value| {
            let head = format!("*3\r\n$3\r\nSET\r\n$4\r\nsess\r\n${}\r\n", value.len());
            [head.as_bytes(), &value, b"\r\nGET \"sess\"\r\n"].concat()
        });
    commands.collect()
}

pub(crate) fn values() -> Vec<Vec<u8>> {
    files(&path("node/values/tests/samples"), "")
}

pub(crate) fn jwts() -> Vec<Vec<u8>> {
    let jwts = |vector: Value| {
        let texts = fields(&vector["jwts"]).filter_map(Value::as_str);
        Vec::from_iter(texts.flat_map(|jwt| [jwt.into(), crate::network::decode_parts(jwt)]))
    };
    documents("verifier/tests/vectors").flat_map(jwts).collect()
}

pub(crate) fn feed() -> Vec<Vec<u8>> {
    let streams = documents("verifier/tests/vectors").map(|vector| {
        let steps = vector["steps"].as_array().into_iter().flatten();
        let texts = steps.filter_map(|step| step["stream"]["text"].as_str());
        texts.collect::<String>().into_bytes()
    });
    streams.filter(|stream| !stream.is_empty()).collect()
}

pub(crate) fn json() -> Vec<Vec<u8>> {
    let bodies = |examples: Value| {
        Vec::from_iter(fields(&examples).map(|example| example["body"].to_string().into_bytes()))
    };
    documents("node/http/src/routes/openapi/examples.json")
        .flat_map(bodies)
        .collect()
}

pub(crate) fn segments() -> Vec<Vec<u8>> {
    files(&path(RELEASED), ".seg")
}

pub(crate) fn snapshots() -> Vec<Vec<u8>> {
    files(&path(RELEASED), ".snap")
}

pub(crate) fn backups() -> Vec<Vec<u8>> {
    files(&path(RELEASED), ".backup")
}
