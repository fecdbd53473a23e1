//! Reads a verifier's settings from the environment.

use super::Builder;
use crate::client::Reload;
use crate::variables::{parse_list, parse_value};
use crate::{BuildError, StaleMode};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const KEY_MISSING: &str = "neither CURFEW_API_KEY nor CURFEW_KEY_FILE is set; run `curfew applications add NAME > NAME.env`, and export the variables in that file";
const KEY_CONFLICT: &str =
    "CURFEW_API_KEY and CURFEW_KEY_FILE have different API keys; unset one of them";

impl Builder {
    /// Reads the settings from the variables that `curfew applications add` prints. You can then
    /// override them with the other methods.
    ///
    /// | Variable | Default |
    /// |---|---|
    /// | `CURFEW_URL`, separated by commas | `http://127.0.0.1:7400` |
    /// | `CURFEW_API_KEY` or `CURFEW_KEY_FILE` | Required. If both are set, they must have the same key. |
    /// | `CURFEW_ISSUER`, separated by commas | The issuer that a node reports |
    /// | `CURFEW_AUDIENCE` | `curfew` |
    /// | `CURFEW_CA_FILE` | The system's CAs |
    /// | `CURFEW_STALE`: `fail_closed`, `ask`, or `accept` | `fail_closed` |
    /// | `CURFEW_ACCEPT_SECONDS` | Required with `accept` |
    ///
    /// The key file and the CA file are read again whenever the API key or a node's certificate is
    /// rejected, so you can rotate both without a restart.
    ///
    /// # Errors
    /// Returns [`BuildError::Environment`] if a variable is missing or invalid.
    pub fn from_env() -> Result<Self, BuildError> {
        Self::from_variables(|name| Some(std::env::var_os(name)?.to_string_lossy().into_owned()))
    }

    fn from_variables(lookup: impl Fn(&str) -> Option<String>) -> Result<Self, BuildError> {
        let variable = |name: &str| parse_value(&lookup(name)?).map(str::to_owned);
        let file = |name: &str| {
            variable(name)
                .map(|path| read_file(name, Path::new(&path)))
                .transpose()
        };
        let (api_key, api_key_error) = match (variable("CURFEW_API_KEY"), file("CURFEW_KEY_FILE")) {
            (Some(key), Ok(Some(in_file))) if key != in_file => {
                (key, Some(KEY_CONFLICT.to_owned()))
            }
            (Some(key), in_file) => (key, in_file.err().map(|error| error.to_string())),
            (None, in_file) => (in_file?.ok_or_else(|| invalid(KEY_MISSING))?, None),
        };
        let urls = variable("CURFEW_URL").unwrap_or_else(|| "http://127.0.0.1:7400".to_owned());
        let stale = parse_stale_mode(variable("CURFEW_STALE"), variable("CURFEW_ACCEPT_SECONDS"))?;
        let mut builder = Self::default()
            .nodes(parse_list(&urls))
            .api_key(api_key)
            .stale(stale);
        builder.api_key_error = api_key_error;
        if let Some(issuers) = variable("CURFEW_ISSUER") {
            let mut issuers = parse_list(&issuers).map(str::to_owned);
            builder.settings.issuer = issuers.next();
            builder.other_issuers = issuers.collect();
        } else {
            builder.discovers_issuer = true;
        }
        if let Some(audience) = variable("CURFEW_AUDIENCE") {
            builder = builder.audience(audience);
        }
        // Without this feature, `build` rejects HTTPS addresses.
        #[cfg(feature = "tls")]
        if let Some(pem) = file("CURFEW_CA_FILE")? {
            builder = builder.ca_pem(pem);
        }
        let reloader = |name| create_reloader(name, &variable(name)?);
        builder.files.ca_pem = reloader("CURFEW_CA_FILE");
        builder.files.api_key = reloader("CURFEW_KEY_FILE");
        Ok(builder)
    }
}

fn parse_stale_mode(
    mode: Option<String>,
    seconds: Option<String>,
) -> Result<StaleMode, BuildError> {
    match (mode.as_deref(), seconds.map(|seconds| seconds.parse())) {
        (None | Some("fail_closed"), None) => Ok(StaleMode::FailClosed),
        (Some("ask"), None) => Ok(StaleMode::AskANode),
        (Some("accept"), Some(Ok(seconds))) => {
            Ok(StaleMode::AcceptUntil(Duration::from_secs(seconds)))
        }
        (Some("accept"), _) => Err(invalid(
            "CURFEW_STALE=accept requires a whole number in CURFEW_ACCEPT_SECONDS",
        )),
        (_, Some(_)) => Err(invalid(
            "CURFEW_ACCEPT_SECONDS requires CURFEW_STALE=accept",
        )),
        _ => Err(invalid("CURFEW_STALE must be fail_closed, ask, or accept")),
    }
}

/// Returns `None` for a pipe, because reading it again could block forever.
fn create_reloader(variable: &'static str, path: &str) -> Option<Reload> {
    let path = std::path::absolute(path)
        .ok()
        .filter(|path| path.is_file())?;
    Some(Arc::new(move || read_file(variable, &path).ok()))
}

/// Errors omit the path, because it may be an API key in the wrong variable.
fn read_file(variable: &str, path: &Path) -> Result<String, BuildError> {
    let text = std::fs::read_to_string(path)
        .map_err(|error| invalid(&format!("cannot read the file in {variable}: {error}")))?;
    parse_value(&text)
        .map(str::to_owned)
        .ok_or_else(|| invalid(&format!("the file in {variable} is empty")))
}

fn invalid(message: &str) -> BuildError {
    BuildError::Environment(message.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: (&str, &str) = ("CURFEW_API_KEY", "cfk_secret");

    fn read(variables: &[(&str, &str)]) -> Result<Builder, BuildError> {
        Builder::from_variables(|name| {
            let variable = variables.iter().find(|variable| variable.0 == name)?;
            Some(variable.1.to_owned())
        })
    }

    #[test]
    fn errors_identify_the_variable_without_its_value() {
        for (variables, expected) in [
            (&[][..], "applications add"),
            (&[("CURFEW_KEY_FILE", "cfk_secret")], "CURFEW_KEY_FILE"),
            (&[KEY, ("CURFEW_STALE", "open")], "must be fail_closed"),
            (&[KEY, ("CURFEW_STALE", "accept")], "whole number"),
            (
                &[KEY, ("CURFEW_ACCEPT_SECONDS", "5")],
                "requires CURFEW_STALE",
            ),
            (&[KEY, ("CURFEW_ISSUER", ",")], "set the issuer"),
        ] {
            let error = read(variables)
                .and_then(Builder::build)
                .unwrap_err()
                .to_string();
            assert!(
                error.contains(expected) && !error.contains(KEY.1),
                "{error}"
            );
        }
    }

    #[test]
    fn two_key_variables_must_agree_unless_the_code_sets_a_key() {
        let path = std::env::temp_dir().join(format!("curfew-{}.key", crate::nonce()));
        let variables = [KEY, ("CURFEW_KEY_FILE", path.to_str().unwrap())];
        let error = || read(&variables).unwrap().build().unwrap_err().to_string();
        assert!(error().contains("cannot read the file in CURFEW_KEY_FILE"));
        std::fs::write(&path, "cfk_other").unwrap();
        assert_eq!(error(), KEY_CONFLICT);
        assert!(read(&variables).unwrap().node_client().is_err());
        assert!(read(&variables).unwrap().api_key("own").build().is_ok());
        std::fs::write(&path, "cfk_secret\n").unwrap();
        assert!(read(&variables).unwrap().build().is_ok());
        std::fs::remove_file(&path).unwrap();
    }

    #[test]
    fn key_file_is_reloaded_only_if_it_provided_the_key() {
        let path = std::env::temp_dir().join(format!("curfew-{}.key", crate::nonce()));
        std::fs::write(&path, "old").unwrap();
        let file = ("CURFEW_KEY_FILE", path.to_str().unwrap());
        assert!(
            read(&[file])
                .unwrap()
                .api_key("explicit")
                .files
                .api_key
                .is_none()
        );
        let reload = read(&[file]).unwrap().files.api_key.unwrap();
        std::fs::write(&path, "\u{feff}new\r\n").unwrap();
        assert_eq!(reload().as_deref(), Some("new"));
        std::fs::remove_file(&path).unwrap();
        assert_eq!(reload(), None);
    }

    proptest::proptest! {
        #[test]
        fn padding_and_quotes_are_ignored(padding in "[\u{feff}\r\n \"']{0,4}", name in "[a-zé]{1,9}") {
            let value = format!("{padding}{name}{padding}");
            let list = format!("{value}, {value}");
            let builder = read(&[(KEY.0, &value), ("CURFEW_URL", &list), ("CURFEW_ISSUER", &list)]).unwrap();
            assert_eq!(builder.nodes, [name.as_str(); 2]);
            assert_eq!(builder.other_issuers, [name.as_str()]);
            assert_eq!(builder.api_key, Some(name));
        }
    }
}
