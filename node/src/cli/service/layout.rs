//! The service's file locations and the contents of its systemd unit.

use std::path::{Path, PathBuf};

pub(super) const USER: &str = "curfew";
pub(super) const UNIT: &str = "curfew.service";
pub(super) const SETTINGS_FOLDER: &str = "/etc/curfew";
pub(super) const DATA_DIR: &str = "/var/lib/curfew";
pub(super) const REPLACED_DATA_DIR: &str = "/var/lib/curfew.replaced";
pub(super) const UNIT_FILE: &str = "/etc/systemd/system/curfew.service";
pub(super) const PATHS_FILE: &str = "/etc/systemd/system/curfew.service.d/paths.conf";
pub(super) const PROGRAM: &str = "/usr/local/bin/curfew";
/// The binary and the unit that the Debian package installs.
pub(super) const PACKAGE_PROGRAM: &str = "/usr/bin/curfew";
pub(super) const PACKAGE_UNIT_FILE: &str = "/usr/lib/systemd/system/curfew.service";
/// The first line of the generated unit and drop-in. The package's postinst also checks for it.
pub(super) const MARK: &str =
    "# Written by `curfew service install`. For changes, use `systemctl edit curfew`.";

const UNIT_TEXT: &str = include_str!("../../../../configs/debian/curfew.service");
/// Directories that the unit's sandbox hides from the node.
const HIDDEN: [&str; 6] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp", "/dev"];

pub(super) fn unit_text(program: &str) -> String {
    let lines = UNIT_TEXT
        .lines()
        .filter(|it| !it.starts_with("Documentation="));
    let lines: Vec<_> = std::iter::once(MARK).chain(lines).chain([""]).collect();
    lines.join("\n").replace(PACKAGE_PROGRAM, program)
}

/// Renders the drop-in that grants write access to `writable`. The service waits for its data
/// volume, but starts even if the backup volume is missing.
pub(super) fn paths_text(data_dir: &Path, writable: &[PathBuf]) -> String {
    let word = |prefix: &str, path: &Path| {
        let text = path
            .display()
            .to_string()
            .replace('\\', r"\\")
            .replace('"', "\\\"");
        format!(
            "\"{prefix}{}\"",
            text.replace('%', "%%").replace('\n', r"\n")
        )
    };
    let paths: Vec<_> = writable.iter().map(|it| word("-", it)).collect();
    format!(
        "{MARK}\n[Unit]\nRequiresMountsFor={}\nAfter=remote-fs.target\n\n[Service]\nReadWritePaths={}\n",
        word("", data_dir),
        paths.join(" ")
    )
}

pub(super) fn is_hidden(path: &Path) -> bool {
    HIDDEN.iter().any(|hidden| path.starts_with(hidden))
}

/// Whether `curfew service install` wrote this file.
pub(super) fn is_marked(file: &str) -> bool {
    std::fs::read_to_string(file).is_ok_and(|text| text.starts_with(MARK))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unit_is_that_of_the_package() {
        let text = unit_text(PROGRAM);
        assert!(text.contains(
            "\nExecStart=/usr/local/bin/curfew serve --config /etc/curfew/curfew.toml\n"
        ));
        assert!(text.contains("\nProtectSystem=strict\n") && text.starts_with(MARK));
        assert!(include_str!("../../../../configs/debian/postinst").contains(&MARK[..40]));
    }

    #[test]
    fn path_stays_one_word_of_one_line() {
        let text = paths_text(Path::new(DATA_DIR), &["/mnt/a \"b\" 5%\nUser=root".into()]);
        assert!(
            text.ends_with("ReadWritePaths=\"-/mnt/a \\\"b\\\" 5%%\\nUser=root\"\n"),
            "{text}"
        );
    }
}
