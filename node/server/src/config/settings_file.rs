//! Reads a configuration file as text.

use super::CONFIG_FILE_MAX_BYTES;
use super::error::ConfigError;
use super::text_file::decode;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

pub(super) fn text_of(path: &Path) -> Result<String, ConfigError> {
    let refuse = |message: String| refuse_file(path, message);
    let unreadable = |error: std::io::Error| refuse(format!("cannot be read: {error}"));
    let file = File::open(path).map_err(unreadable)?;
    if !file.metadata().map_err(unreadable)?.is_file() {
        return Err(refuse("is not a file".to_owned()));
    }
    let mut bytes = Vec::new();
    file.take(CONFIG_FILE_MAX_BYTES + 1)
        .read_to_end(&mut bytes)
        .map_err(unreadable)?;
    if bytes.len() as u64 > CONFIG_FILE_MAX_BYTES {
        return Err(refuse(format!(
            "is larger than {CONFIG_FILE_MAX_BYTES} bytes"
        )));
    }
    decode(&bytes).map_err(|why| refuse(why.to_string()))
}

pub(super) fn refuse_file(path: &Path, message: String) -> ConfigError {
    ConfigError::for_setting("", format!("file {}", path.display()), message)
}
