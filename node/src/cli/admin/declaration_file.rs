//! Converts between the file of `curfew apply` and the node's JSON, and maps the node's errors back
//! to the file's lines.

use crate::cli::client::target::{API_KEY_VARIABLE, decode_text, read_file};
use crate::cli::error::CliError;
use crate::cli::terminal::env_file::find_variable;
use crate::cli::terminal::render::escape_text;
use curfew_http::types::ExportedDeclaration;
use curfew_server::config::{line_number, parse_api_key, read_config_file};
use serde::Serialize as _;
use serde_json::{Map, Value};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use toml_edit::ser::ValueSerializer;
use toml_edit::{Document, Item, Key, Value as Toml};

pub(super) struct DeclarationFile {
    /// The request, which contains the secrets.
    pub(super) body: Value,
    path: PathBuf,
    text: String,
    /// The byte offset of each field, by its dotted path.
    offsets: Vec<(String, usize)>,
    /// Whether a secret that can't be found is sent as an empty string.
    is_dry_run: bool,
}

impl DeclarationFile {
    pub(super) fn read(path: &Path, is_dry_run: bool) -> Result<Self, CliError> {
        let mut file = Self {
            body: Value::Null,
            path: path.to_owned(),
            text: read_config_file(path)?,
            offsets: Vec::new(),
            is_dry_run,
        };
        // The parser's full error quotes the line, which might contain a secret.
        let document = Document::parse(file.text.clone()).map_err(|error| {
            let reason = format!("invalid TOML: {}", error.message().replace('\n', "; "));
            CliError::Usage(file.describe(error.span().unwrap_or_default().start, &reason))
        })?;
        file.body = file.convert(document.as_item(), &[]).map_err(|reason| {
            let (field, offset) = file.offsets.last().cloned().unwrap_or_default();
            CliError::Usage(file.describe(offset, &format!("{field}: {reason}")))
        })?;
        Ok(file)
    }

    /// Adds the line of the field that a node's error begins with.
    pub(super) fn locate(&self, error: CliError) -> CliError {
        let is_invalid = error.problem().is_some_and(|problem| problem.status == 400);
        let CliError::Problem {
            mut message,
            document,
        } = error
        else {
            return error;
        };
        let subject = message.replace("the field ", "").replace(": ", ".");
        let fields = self.offsets.iter().filter(|(field, _)| {
            subject
                .strip_prefix(field)
                .is_some_and(|rest| rest.starts_with(['.', ' ', '[', ',']))
        });
        if let Some((_, offset)) = fields.max_by_key(|(field, _)| field.len()) {
            message = self.describe(*offset, &message);
        }
        if is_invalid {
            CliError::Usage(message)
        } else {
            CliError::Problem { message, document }
        }
    }

    fn describe(&self, offset: usize, message: &str) -> String {
        let line = line_number(&self.text, offset);
        escape_text(&format!("{}, line {line}: {message}", self.path.display()))
    }

    fn convert(&mut self, item: &Item, path: &[&str]) -> Result<Value, String> {
        match path {
            ["applications" | "api_keys", _, "key"] => {
                let text = self.read_secret(item)?;
                let parsed = parse_api_key(find_variable(&text, API_KEY_VARIABLE).unwrap_or(&text));
                return match parsed.extra_text {
                    Some(extra) => Err(format!("the key has {extra} around it; save only the key")),
                    None => Ok(parsed.key.into()),
                };
            }
            ["webhooks", _, "secret"] | ["webhooks", _, "headers", _] => {
                return Ok(self.read_secret(item)?.trim().into());
            }
            // TOML has no null.
            ["policy", _] | ["api_keys", _, "expires_at"] if item.as_str() == Some("none") => {
                return Ok(Value::Null);
            }
            ["dry_run"] => return Err("use the --dry-run flag instead".to_owned()),
            ["force"] => return Err("use the --force flag instead".to_owned()),
            _ => {}
        }
        if let Some(table) = item.as_table_like() {
            let mut fields = Map::new();
            for (name, value) in table.iter() {
                let path = [path, &[name]].concat();
                let span = table.key(name).and_then(Key::span);
                self.offsets
                    .push((path.join("."), span.unwrap_or_default().start));
                fields.insert(name.to_owned(), self.convert(value, &path)?);
            }
            return Ok(fields.into());
        }
        match item.as_value() {
            Some(Toml::String(text)) => Ok(text.value().as_str().into()),
            Some(Toml::Integer(number)) => Ok((*number.value()).into()),
            Some(Toml::Float(number)) if number.value().is_finite() => Ok((*number.value()).into()),
            Some(Toml::Float(_)) => Err("must be a finite number".to_owned()),
            Some(Toml::Boolean(flag)) => Ok((*flag.value()).into()),
            Some(Toml::Datetime(time)) => Ok(time.value().to_string().into()),
            Some(Toml::Array(values)) => values
                .iter()
                .map(|value| self.convert(&Item::Value(value.clone()), path))
                .collect(),
            _ => Err("use one named table for each object, such as [applications.shop]".to_owned()),
        }
    }

    /// Errors omit the reference, because it may be a secret that was pasted by mistake.
    fn read_secret(&self, item: &Item) -> Result<String, String> {
        let table = item.as_table_like().filter(|table| table.len() == 1);
        let reference = table.and_then(|table| table.iter().next());
        let text = match reference.map(|(kind, name)| (kind, name.as_str())) {
            Some(("file", Some(name))) => {
                let path = self.path.with_file_name(name);
                match path.metadata() {
                    Err(_) if self.is_dry_run => return Ok(String::new()),
                    Err(error) => return Err(format!("the file cannot be read: {error}")),
                    Ok(_) => read_file(&path),
                }
            }
            Some(("env", Some(name))) => {
                let value = std::env::var_os(name).or(self.is_dry_run.then(OsString::new));
                let value = value.ok_or("the environment variable is not set")?;
                decode_text(value.as_encoded_bytes(), name)
            }
            _ => return Err(r#"must be { file = "PATH" } or { env = "NAME" }"#.to_owned()),
        };
        text.map_err(|error| error.to_string())
    }
}

/// Formats an exported declaration. A comment shows where each secret belongs.
pub(super) fn to_toml(declaration: &ExportedDeclaration) -> Result<String, CliError> {
    let mut text =
        "# To manage these settings with this file, give it an owner.\n# owner = \"NAME\"\n"
            .to_owned();
    text += &format!("\n[policy]\n{}", format_fields(&declaration.policy)?);
    for (section, objects, secret) in [
        ("applications", &declaration.applications, Some("key")),
        ("api_keys", &declaration.api_keys, Some("key")),
        ("providers", &declaration.providers, None),
        ("webhooks", &declaration.webhooks, Some("secret")),
    ] {
        for (name, fields) in objects {
            text += &format!("\n[{section}.{}]\n", Key::new(name));
            if let Some(field) = secret {
                let file = Toml::from(format!("{name}.{field}"));
                text += &format!("# {field} = {{ file = {file} }}\n");
            }
            text += &format_fields(fields)?;
        }
    }
    Ok(text)
}

fn format_fields(fields: &Map<String, Value>) -> Result<String, CliError> {
    let format_field = |(field, value): (&String, &Value)| {
        let value = match value {
            Value::Null => Ok("none".into()),
            value => value.serialize(ValueSerializer::new()),
        };
        let value = value.map_err(|error| CliError::InvalidResponse(error.to_string()))?;
        Ok(format!("{} = {value}\n", Key::new(field)))
    };
    fields.iter().map(format_field).collect()
}
