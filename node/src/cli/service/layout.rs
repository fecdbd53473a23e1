//! The service's file locations and the contents of its systemd unit.

use std::path::{Path, PathBuf};

pub(super) const USER: &str = "curfew";
pub(super) const UNIT: &str = "curfew.service";
pub(super) const SETTINGS_DIR: &str = "/etc/curfew";
pub(super) const DATA_DIR: &str = "/var/lib/curfew";
pub(super) const REPLACED_DATA_DIR: &str = "/var/lib/curfew.replaced";
pub(super) const UNIT_FILE: &str = "/etc/systemd/system/curfew.service";
pub(super) const PATHS_FILE: &str = "/etc/systemd/system/curfew.service.d/paths.conf";
pub(super) const BINARY: &str = "/usr/local/bin/curfew";
/// The binary and the unit that the Debian package installs.
pub(super) const PACKAGE_BINARY: &str = "/usr/bin/curfew";
pub(super) const PACKAGE_UNIT_FILE: &str = "/usr/lib/systemd/system/curfew.service";
/// The first line of the generated unit and drop-in. The package's postinst also checks for it.
pub(super) const GENERATED_HEADER: &str =
    "# Written by `curfew service install`. For changes, use `systemctl edit curfew`.";

const UNIT_TEMPLATE: &str = include_str!("../../../../configs/debian/curfew.service");
/// Directories that the unit's sandbox hides from the node.
const HIDDEN_DIRS: [&str; 6] = ["/home", "/root", "/run/user", "/tmp", "/var/tmp", "/dev"];

pub(super) fn render_unit(binary: &str) -> String {
    let lines = UNIT_TEMPLATE
        .lines()
        .filter(|line| !line.starts_with("Documentation="));
    let lines: Vec<_> = std::iter::once(GENERATED_HEADER)
        .chain(lines)
        .chain([""])
        .collect();
    lines.join("\n").replace(PACKAGE_BINARY, binary)
}

/// Renders the drop-in that grants write access to `writable`. The service waits for its data
/// volume, but starts even if the backup volume is missing.
pub(super) fn render_paths_drop_in(data_dir: &Path, writable: &[PathBuf]) -> String {
    let quote = |prefix: &str, path: &Path| {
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
    let paths: Vec<_> = writable.iter().map(|path| quote("-", path)).collect();
    format!(
        "{GENERATED_HEADER}\n[Unit]\nRequiresMountsFor={}\nAfter=remote-fs.target\n\n[Service]\nReadWritePaths={}\n",
        quote("", data_dir),
        paths.join(" ")
    )
}

pub(super) fn is_hidden(path: &Path) -> bool {
    HIDDEN_DIRS.iter().any(|hidden| path.starts_with(hidden))
}

/// Whether `curfew service install` wrote this file.
pub(super) fn is_generated(file: &str) -> bool {
    std::fs::read_to_string(file).is_ok_and(|text| text.starts_with(GENERATED_HEADER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generated_unit_matches_debian_package() {
        let text = render_unit(BINARY);
        assert!(text.contains(
            "\nExecStart=/usr/local/bin/curfew serve --config /etc/curfew/curfew.toml\n"
        ));
        assert!(text.contains("\nProtectSystem=strict\n") && text.starts_with(GENERATED_HEADER));
        assert!(
            include_str!("../../../../configs/debian/postinst").contains(&GENERATED_HEADER[..40])
        );
    }

    #[test]
    fn special_characters_in_paths_are_escaped() {
        let text =
            render_paths_drop_in(Path::new(DATA_DIR), &["/mnt/a \"b\" 5%\nUser=root".into()]);
        assert!(
            text.ends_with("ReadWritePaths=\"-/mnt/a \\\"b\\\" 5%%\\nUser=root\"\n"),
            "{text}"
        );
    }
}
