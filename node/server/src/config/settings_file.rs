//! Reads a configuration file as text.

use super::CONFIG_FILE_MAX_BYTES;
use super::error::ConfigError;
use super::text_file::decode;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

pub fn read_config_file(path: &Path) -> Result<String, ConfigError> {
    let to_error = |message: String| file_error(path, message);
    let read_error = |error: std::io::Error| to_error(format!("cannot be read: {error}"));
    let file = File::open(path).map_err(read_error)?;
    if !file.metadata().map_err(read_error)?.is_file() {
        return Err(to_error("is not a file".to_owned()));
    }
    let mut bytes = Vec::new();
    file.take(CONFIG_FILE_MAX_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(read_error)?;
    if bytes.len() as u64 > CONFIG_FILE_MAX_BYTES {
        return Err(to_error(format!(
            "is larger than {CONFIG_FILE_MAX_BYTES} bytes"
        )));
    }
    let text = decode(&bytes).map_err(|error| to_error(error.to_string()))?;
    if text.contains('\r') && !text.contains('\n') {
        Err(to_error(
            "has CR line endings, which TOML doesn't allow; save it with LF or CRLF".to_owned(),
        ))
    } else {
        Ok(text)
    }
}

pub(super) fn file_error(path: &Path, message: String) -> ConfigError {
    ConfigError::for_setting("", format!("file {}", path.display()), message)
}
