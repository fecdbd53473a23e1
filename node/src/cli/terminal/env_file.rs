//! Prints an application's connection settings as environment variables, and saves its CA
//! certificate.
//!
//! Shells, Node.js, Docker, python-dotenv, and systemd all parse environment files differently. The
//! only format that they agree on is `NAME=value` without quotes or special characters.

use super::render;
use curfew_crypto::secret::hex;
use curfew_crypto::tokens::hash_api_key;
use curfew_http::types::{CA_FILE, ConnectionView, VariableView};
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;

const CA_VARIABLE: &str = "CURFEW_CA_FILE";

pub(crate) struct EnvFileOutput {
    /// For standard output.
    pub(crate) lines: String,
    /// For standard error.
    pub(crate) notes: Vec<String>,
}

impl EnvFileOutput {
    /// Formats the variables and saves the CA in `directory`. A failure to save is only a warning,
    /// because the output may contain an API key that cannot be shown again.
    pub(crate) fn prepare(connection: &ConnectionView, directory: &Path) -> Self {
        let mut notes = Vec::new();
        let pem = connection.ca_pem.as_deref();
        let ca_file = pem.map(|pem| save_ca(pem, directory, &mut notes));
        let mut lines = Vec::new();
        for VariableView { name, value } in &connection.environment {
            let override_value = ca_file.as_ref().filter(|_| name == CA_VARIABLE);
            let name = render::escape_text(name);
            let value = render::escape_text(override_value.unwrap_or(value));
            if is_safe_unquoted(&value) {
                lines.push(format!("{name}={value}"));
            } else {
                lines.push(format!("{name}='{}'", value.replace('\'', r"'\''")));
                notes.push(format!(
                    "warning: {name} contains special characters and is quoted for a shell; check how your application parses it. Docker keeps the quotes"
                ));
            }
        }
        let warnings = connection.warnings.iter();
        notes.extend(warnings.map(|warning| format!("warning: {}", render::escape_text(warning))));
        Self {
            lines: lines.join("\n"),
            notes,
        }
    }
}

/// Returns the last value assigned to `name` in an environment file.
pub(crate) fn find_variable<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    text.lines().rev().find_map(|line| {
        let (before, value) = line.split_once('=')?;
        let words: Vec<_> = before.split_whitespace().collect();
        (words == [name] || words == ["export", name]).then(|| unquote(value))
    })
}

/// Returns whether any line assigns a value. The padding of a Base64 secret doesn't count.
pub(crate) fn has_variables(text: &str) -> bool {
    let is_padding = |character: char| character.is_whitespace() || "=\"'".contains(character);
    text.lines()
        .any(|line| line.trim_end_matches(is_padding).contains('='))
}

/// Strips surrounding quotes and any trailing comment.
fn unquote(text: &str) -> &str {
    let text = text.trim();
    let quoted = ['"', '\'', '`'].into_iter().find_map(|quote| {
        let (inside, _) = text.strip_prefix(quote)?.split_once(quote)?;
        Some(inside)
    });
    let is_comment =
        |(index, _): &(usize, &str)| *index == 0 || text[..*index].ends_with([' ', '\t']);
    let comment = text.match_indices('#').find(is_comment);
    quoted
        .unwrap_or(comment.map_or(text, |(index, _)| &text[..index]))
        .trim()
}

fn is_safe_unquoted(value: &str) -> bool {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:[],@+=%".contains(&byte);
    value.bytes().all(is_safe)
}

/// Returns the file's name. Never overwrites a different file, which may hold another cluster's CA.
fn save_ca(pem: &str, directory: &Path, notes: &mut Vec<String>) -> String {
    let mut name = CA_FILE.to_owned();
    let mut result = create_file(&directory.join(&name), pem);
    if result.as_ref().is_err_and(is_already_exists) {
        notes.push(format!(
            "{CA_FILE} already exists with different contents and was left unchanged"
        ));
        name = CA_FILE.replace('.', &format!("-{}.", hex(&hash_api_key(pem).0[..4])));
        result = create_file(&directory.join(&name), pem);
    }
    notes.push(match result {
        Ok(()) => format!(
            "the cluster's CA certificate is in {name}: copy this file to the application's working directory"
        ),
        Err(error) => {
            let lines: Vec<_> = pem.lines().map(render::escape_text).collect();
            format!(
                "warning: {name} cannot be written: {error}. Save the following text under that name in the application's working directory:\n{}",
                lines.join("\n")
            )
        }
    });
    name
}

/// Also succeeds if the file already exists with the same contents.
fn create_file(path: &Path, text: &str) -> io::Result<()> {
    match File::create_new(path) {
        Ok(mut file) => file.write_all(text.as_bytes()).inspect_err(|_| {
            // A partial file would later be mistaken for another cluster's CA.
            let _ = std::fs::remove_file(path);
        }),
        Err(error) if is_already_exists(&error) && has_contents(path, text) => Ok(()),
        Err(error) => Err(error),
    }
}

fn is_already_exists(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AlreadyExists
}

fn has_contents(path: &Path, text: &str) -> bool {
    let mut contents = String::new();
    let limit = text.len() as u64 + 1;
    path.is_file()
        && File::open(path)
            .and_then(|file| file.take(limit).read_to_string(&mut contents))
            .is_ok()
        && contents == text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prepare(directory: &Path, pem: &str, audience: &str) -> EnvFileOutput {
        let variable = |(name, value): (&str, &str)| VariableView {
            name: name.to_owned(),
            value: value.to_owned(),
        };
        let connection = ConnectionView {
            environment: [("CURFEW_AUDIENCE", audience), (CA_VARIABLE, CA_FILE)]
                .map(variable)
                .into(),
            ca_pem: Some(pem.to_owned()),
            warnings: Vec::new(),
        };
        EnvFileOutput::prepare(&connection, directory)
    }

    #[test]
    fn different_ca_is_saved_to_separate_file() {
        let dir = tempfile::tempdir().unwrap();
        let save = |pem| {
            let lines = prepare(dir.path(), pem, "shop").lines;
            find_variable(&lines, CA_VARIABLE).unwrap().to_owned()
        };
        let files = ["one\n", "two\n", "one\n", "two\n"].map(save);
        assert_eq!(files[0], CA_FILE);
        assert_eq!(files[..2], files[2..]);
        let read = |name: &String| std::fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!([read(&files[0]), read(&files[1])], ["one\n", "two\n"]);
    }

    #[test]
    fn prints_variables_and_ca_if_directory_is_unwritable() {
        let output = prepare(Path::new("/nowhere"), "line 1\nline 2\n", "shop");
        assert_eq!(
            output.lines,
            "CURFEW_AUDIENCE=shop\nCURFEW_CA_FILE=curfew-ca.pem"
        );
        let note = &output.notes[0];
        assert!(
            note.starts_with("warning: ") && note.ends_with("\nline 1\nline 2"),
            "{note}"
        );
    }

    #[test]
    fn special_characters_round_trip_through_shell() {
        let dir = tempfile::tempdir().unwrap();
        for audience in ["https://[::1]/a,b", "a$HOME", "it's;#`true`", "~"] {
            let lines = prepare(dir.path(), "pem", audience).lines;
            let script = format!("{lines}\nprintf %s \"$CURFEW_AUDIENCE\"");
            let output = std::process::Command::new("sh")
                .args(["-c", &script])
                .output();
            assert_eq!(String::from_utf8(output.unwrap().stdout).unwrap(), audience);
        }
    }
}
