//! Adds command groups, aliases, and examples to the command tree that clap derives from [`Args`].
//! Parsing, `--help`, shell completions, and man pages all use the resulting [`command`].

use super::command::Args;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command, CommandFactory as _, FromArgMatches as _};
use std::ffi::OsString;

/// Help wraps at the terminal's width, or at this many columns if the terminal is wider.
const WIDTH_MAX: usize = 100;

/// clap can't group subcommands, so we render our own list through `{before-help}`.
const TEMPLATE: &str = "{about-with-newline}\n{usage-heading} {usage}\n\n\
                        {before-help}Options:\n{options}{after-help}";

/// The headings in `curfew --help`, each with its commands in display order.
const GROUPS: &[(&str, &str)] = &[
    ("Getting started", "demo serve status doctor"),
    (
        "Sessions and applications",
        "session applications apply policy revocations verifier import providers webhooks",
    ),
    ("Cluster", "cluster join service config health audit"),
    ("Keys and secrets", "api-keys keys secret ca"),
    ("Backup and recovery", "backup restore recover"),
    ("Tools", "bench completions man version"),
];

/// Singular and plural command names that are aliases of each other.
const ALIASES: &[(&str, &str)] = &[
    ("api-key", "api-keys"),
    ("application", "applications"),
    ("audit", "audits"),
    ("backup", "backups"),
    ("ca", "cas"),
    ("cluster", "clusters"),
    ("completion", "completions"),
    ("config", "configs"),
    ("field", "fields"),
    ("header", "headers"),
    ("invitation", "invitations"),
    ("key", "keys"),
    ("policy", "policies"),
    ("provider", "providers"),
    ("revocation", "revocations"),
    ("secret", "secrets"),
    ("service", "services"),
    ("session", "sessions"),
    ("setting", "settings"),
    ("verifier", "verifiers"),
    ("webhook", "webhooks"),
];

/// The commands that use the `api` listener. The others use `admin`.
const API_COMMANDS: [&str; 2] = ["curfew session", "curfew revocations"];

/// The commands that contact no node, each with the inherited flags that it still uses.
const OFFLINE_COMMANDS: &[(&str, &[&str])] = &[
    ("curfew api-keys reset-root", &["config"]),
    ("curfew backup check", &["config", "json"]),
    ("curfew backup delete", &["config", "json"]),
    ("curfew backup list", &["config", "json"]),
    ("curfew secret new", &["json"]),
    ("curfew secret save", &["config"]),
];

/// The flags of `curfew serve` that mean nothing to those commands.
const NETWORK_FLAGS: [&str; 4] = ["advertise", "members", "tls", "redis"];

const DURATION_HELP: &str = "A DURATION can have a unit, as in 90s, 15m, 12h, or 7d.";

/// Each example is a comment line followed by a command line. It appears in the help of the command
/// that it runs and of that command's parents, except for `curfew` itself.
const EXAMPLES: &str = "\
# Run a single node that only this machine can reach
curfew serve
# Run a node that other machines can reach over TLS
curfew serve --advertise 10.0.0.1 --tls
# Join a cluster, pasting the invitation at the prompt
curfew join
# Refresh the status every second
curfew status --watch
# Check the cluster from a node
curfew doctor
# Check an application's connection settings
curfew doctor --env-file shop.env
# Create a session and save its credentials
curfew session start user-1 > session
# Authenticate the session with its token
curfew session authenticate --token-file session
# List a user's active sessions
curfew session list user-1
# Log a user out, and wait until no node or verifier accepts the sessions
curfew session revoke --user user-1 --confirm everywhere
# Add an application and save its environment variables
curfew applications add shop > shop.env
# Specify the field of stored sessions that identifies the user
curfew applications fields shop --user passport.user.id
# Preview the changes that a file would make
curfew apply cluster.toml --dry-run
# Shorten the JWT lifetime to two minutes
curfew policy set jwt_ttl_seconds=120
# Verify JWTs for the application shop
curfew verifier --audience shop --key-file shop.env
# Import sessions, and keep them in sync while you switch over
curfew import redis://old:6379 --match 'sess:*' --application shop --follow
# Send revocations to another system
curfew webhooks add crm --url https://crm.example.com/curfew --out crm.secret
# Invite two more nodes
curfew cluster invite --uses 2
# Replace node 2 with node 4, which has already joined
curfew cluster replace 2 4
# Preview the conversion of this directory's node into a service
sudo curfew service install --backup /mnt/backups --dry-run
# Create a key for a service that only verifies JWTs
curfew api-keys create edge --scope revocations:read --out edge.key
# Rotate a key, keeping the old secret valid for an hour
curfew api-keys rotate edge --overlap-seconds 3600 --out edge.key
# Save a backup
curfew backup --out curfew.backup
# Verify a backup
curfew backup check curfew.backup
# List the clusters in a backup destination
curfew backup list /mnt/backups
# Replace a lost cluster
curfew restore /mnt/backups --replace --secret-file cluster.secret
# Test the backups without affecting production
curfew restore /mnt/backups --drill --secret-file cluster.secret
# Enable completions in the current Bash shell
source <(curfew completions bash)
";

/// Returns the complete definition of the `curfew` command.
pub fn command() -> Command {
    let root = Args::command().mut_subcommands(|command| decorate(command, "curfew"));
    let list = grouped_list(&root);
    root.max_term_width(WIDTH_MAX)
        .help_template(TEMPLATE)
        .before_help(list)
}

/// Parses a command line. Unlike `Args::try_parse_from`, this accepts the aliases.
pub(in crate::cli) fn parse(args: &[OsString]) -> Result<Args, clap::Error> {
    let words: Vec<_> = args
        .iter()
        .map(|arg| arg.to_str().unwrap_or_default())
        .collect();
    let matches = command().try_get_matches_from(args);
    Args::from_arg_matches(&matches.map_err(|error| add_tip(error, &words))?)
}

/// Points to the commands that the user may have meant.
fn add_tip(mut error: clap::Error, words: &[&str]) -> clap::Error {
    let root = command();
    let unknown = error
        .get(ContextKind::InvalidSubcommand)
        .map(ToString::to_string);
    let known = words
        .iter()
        .skip(1)
        .take_while(|word| Some(**word) != unknown.as_deref());
    let parent = known.fold(&root, |parent, word| {
        parent.find_subcommand(word).unwrap_or(parent)
    });
    let tip = match (error.kind(), words) {
        (ErrorKind::InvalidSubcommand, _) if parent.has_subcommands() => {
            let visible = parent
                .get_subcommands()
                .filter(|command| !command.is_hide_set());
            let names: Vec<_> = visible.map(Command::get_name).collect();
            format!("the subcommands are {}", names.join(", "))
        }
        (_, [_, "cluster" | "clusters", "add" | "create", ..]) => {
            "to add a new machine, run `curfew cluster invite`".to_owned()
        }
        _ => return error,
    };
    error.insert(
        ContextKind::Suggested,
        ContextValue::StyledStrs(vec![tip.into()]),
    );
    error
}

/// Adds the alias and the examples to a command and to all of its subcommands.
fn decorate(command: Command, parent: &str) -> Command {
    let name = command.get_name().to_owned();
    let path = format!("{parent} {name}");
    let mut command =
        hide_unused_flags(command, &path).mut_subcommands(|subcommand| decorate(subcommand, &path));
    if path == "curfew join" {
        command = command.mut_args(adapt_to_join);
    }
    let is_duration = |arg: &Arg| {
        arg.get_value_names()
            .is_some_and(|names| names == ["DURATION"])
    };
    if command.get_arguments().any(is_duration) {
        command = prepend_footer(command, DURATION_HELP.to_owned());
    }
    for &(singular, plural) in ALIASES {
        if name == singular {
            command = command.alias(plural);
        } else if name == plural {
            command = command.alias(singular);
        }
    }
    let prefix = format!("{path} ");
    let matching_examples: Vec<String> = examples()
        .filter(|(_, line)| format!("{line} ").contains(&prefix))
        .map(|(comment, line)| format!("  {comment}\n  {line}"))
        .collect();
    if matching_examples.is_empty() {
        return command;
    }
    prepend_footer(
        command,
        format!("Examples:\n{}", matching_examples.join("\n\n")),
    )
}

/// Adjusts the help for the flags of `curfew serve` that behave differently in `curfew join`.
fn adapt_to_join(arg: Arg) -> Arg {
    match arg.get_id().as_str() {
        "advertise" => arg.help(
            "Address that other nodes use to reach this machine, such as 10.0.0.2. Overrides \
             node.advertise [default: this machine's address, if it has only one]",
        ),
        // Only a node that has already joined accepts this flag.
        "members" => arg.hide(true),
        _ => arg,
    }
}

/// Hides the shared connection flags that don't apply to a command or to its subcommands. They
/// still parse, because scripts may pass the same flags to every command.
fn hide_unused_flags(command: Command, path: &str) -> Command {
    let unused = if API_COMMANDS.contains(&path) {
        "admin_url"
    } else {
        "url"
    };
    let command = command.mut_args(|arg| {
        if arg.is_global_set() && arg.get_id() == unused {
            arg.hide(true)
        } else {
            arg
        }
    });
    let shared: Vec<Arg> = command
        .get_arguments()
        .filter(|arg| arg.is_global_set())
        .cloned()
        .collect();
    command.mut_subcommands(|subcommand| {
        let path = format!("{path} {}", subcommand.get_name());
        let Some((_, used)) = OFFLINE_COMMANDS.iter().find(|(name, _)| *name == path) else {
            return subcommand;
        };
        let unused = shared
            .iter()
            .filter(|arg| !used.contains(&arg.get_id().as_str()));
        let hide_network = |arg: Arg| {
            let is_hidden = arg.is_hide_set() || NETWORK_FLAGS.contains(&arg.get_id().as_str());
            arg.hide(is_hidden)
        };
        subcommand
            .mut_args(hide_network)
            .args(unused.map(|arg| arg.clone().hide(true)))
    })
}

fn prepend_footer(command: Command, mut text: String) -> Command {
    if let Some(existing) = command.get_after_help() {
        text = format!("{text}\n\n{existing}");
    }
    command.after_help(text)
}

/// Returns the comment and the command line of each example.
fn examples() -> impl Iterator<Item = (&'static str, &'static str)> {
    let lines = EXAMPLES.lines();
    lines.clone().step_by(2).zip(lines.skip(1).step_by(2))
}

/// Lists the subcommands under their headings. A command that [`GROUPS`] doesn't mention appears at
/// the end of the last group, so it can't be left out.
fn grouped_list(root: &Command) -> String {
    let mut commands: Vec<&Command> = root.get_subcommands().collect();
    commands.sort_by_key(|command| position(command));
    let mut sections: Vec<String> = GROUPS.iter().map(|group| format!("{}:", group.0)).collect();
    let mut group = 0;
    for line in flat_list(&commands).lines() {
        // An entry is indented by two spaces, and its continuation lines by more.
        let name = line
            .strip_prefix("  ")
            .and_then(|entry| entry.split(' ').next());
        if let Some(command) = commands
            .iter()
            .find(|command| Some(command.get_name()) == name)
        {
            group = position(command).0;
        }
        if !line.trim().is_empty() {
            sections[group].push_str(&format!("\n{line}"));
        }
    }
    sections.join("\n\n")
}

/// Renders the commands and their summaries in order, aligned and wrapped by clap.
fn flat_list(commands: &[&Command]) -> String {
    let ordered = commands.iter().enumerate();
    let ordered = ordered.map(|(index, &command)| command.clone().display_order(index));
    let mut list = Command::new("curfew")
        .subcommands(ordered)
        .disable_help_subcommand(true)
        .max_term_width(WIDTH_MAX)
        .help_template("{subcommands}");
    list.render_help().to_string()
}

/// Returns the index of a command's group, and its index within that group.
fn position(command: &Command) -> (usize, usize) {
    let position = GROUPS.iter().enumerate().find_map(|(group, (_, names))| {
        let index = names.split(' ').position(|name| name == command.get_name());
        index.map(|index| (group, index))
    });
    position.unwrap_or((GROUPS.len() - 1, usize::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a command line and returns the result in a form that can be compared.
    fn parse_line(line: &str) -> String {
        let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
        let args = parse(&words).unwrap_or_else(|error| panic!("{line}: {error}"));
        format!("{args:?}")
    }

    /// Returns a command and all of its descendants.
    fn all_commands(command: &Command) -> Vec<&Command> {
        let mut commands = vec![command];
        commands.extend(command.get_subcommands().flat_map(all_commands));
        commands
    }

    #[test]
    fn decorated_command_is_well_formed() {
        command().debug_assert();
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let root = command();
        let mut defined: Vec<&str> = root.get_subcommands().map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.iter().flat_map(|group| group.1.split(' ')).collect();
        defined.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, defined);

        let help = command().term_width(80).render_long_help().to_string();
        assert!(help.contains(&grouped_list(&root)), "{help}");
        assert!(help.lines().all(|line| line.len() <= 80), "{help}");
    }

    #[test]
    fn ungrouped_command_is_still_listed() {
        let list = grouped_list(&command().subcommand(Command::new("new").about("Summary")));
        assert!(list.ends_with("\n  new           Summary"), "{list}");
    }

    #[test]
    fn every_summary_fits_in_80_columns() {
        let root = command();
        for parent in all_commands(&root) {
            let lengths = parent.get_subcommands().map(|child| child.get_name().len());
            // clap adds the command `help`.
            let width = lengths.fold("help".len(), usize::max);
            for child in parent.get_subcommands() {
                let summary = child.get_about().expect("every command has a summary");
                let line = format!("  {:width$}  {summary}", child.get_name());
                assert!(line.len() <= 80, "{line}");
            }
        }
    }

    #[test]
    fn nouns_are_accepted_in_singular_and_plural() {
        let root = command();
        for &(singular, plural) in ALIASES {
            let accepts_both = |parent: &Command| {
                let name = |noun: &str| {
                    let subcommand = parent.find_subcommand(noun);
                    subcommand.map(|child| child.get_name().to_owned())
                };
                name(singular).is_some() && name(singular) == name(plural)
            };
            assert!(
                all_commands(&root).into_iter().any(accepts_both),
                "{singular}"
            );
        }
        for (alias, canonical) in [
            ("curfew sessions list ada", "curfew session list ada"),
            ("curfew api-key list", "curfew api-keys list"),
            ("curfew clusters invitation", "curfew cluster invitations"),
            (
                "curfew cluster invite --expires-in 1h",
                "curfew cluster invite --expires-in 3600",
            ),
            (
                "curfew api-keys rotate edge --overlap-seconds 0s",
                "curfew api-keys rotate edge",
            ),
        ] {
            assert_eq!(parse_line(alias), parse_line(canonical));
        }
    }

    #[test]
    fn every_example_parses_and_is_shown() {
        let root = command();
        let footers: Vec<String> = root
            .get_subcommands()
            .filter_map(|command| Some(command.get_after_help()?.to_string()))
            .collect();
        assert_eq!(EXAMPLES.lines().count() % 2, 0);
        for (comment, line) in examples() {
            assert!(
                comment.starts_with("# ") && comment.len() <= 78,
                "{comment}"
            );
            assert!(line.len() <= 78, "{line}");
            assert!(footers.iter().any(|text| text.contains(line)), "{line}");
            // Remove the shell syntax around the command.
            let start = line.find("curfew ").unwrap();
            parse_line(line[start..].split(['>', ')']).next().unwrap().trim_end());
        }
    }

    #[test]
    fn help_shows_only_the_flags_that_apply() {
        for (line, shown, hidden) in [
            ("session list", "--url <", "--admin-url <"),
            ("keys rotate", "--admin-url <", "--url <"),
            ("secret new", "--json", "--key-file <"),
            ("backup list", "--config <", "--ca-file <"),
        ] {
            let line = format!("curfew {line} --help");
            let help = command()
                .try_get_matches_from(line.split(' '))
                .unwrap_err()
                .to_string();
            assert!(help.contains(shown) && !help.contains(hidden), "{help}");
        }
    }
}
