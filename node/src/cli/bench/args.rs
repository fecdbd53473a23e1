//! Resolves the nodes that the `curfew bench` arguments specify.

use crate::cli::args::bench::RevocationArgs;
use crate::cli::client::target::{ListenerUrl, TargetResolver};
use crate::cli::error::CliError;

impl RevocationArgs {
    pub(super) fn sources(&self) -> TargetResolver<'_> {
        TargetResolver {
            config: self.config.as_deref(),
            ca_file: self.ca_file.as_deref(),
        }
    }

    /// Returns the nodes in command-line order. The list is never empty.
    pub(super) fn nodes(&self) -> Result<Vec<ListenerUrl>, CliError> {
        self.sources().api_by_hostname("--node", &self.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::bench::{BenchArgs, BenchCommand, DEFAULT_JSON_FILE, DEFAULT_SVG_FILE};
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct TestCli {
        #[command(flatten)]
        args: BenchArgs,
    }

    fn parse(arguments: &[&str]) -> Result<RevocationArgs, String> {
        let argv = ["bench", "revocation"].iter().chain(arguments);
        let cli = TestCli::try_parse_from(argv).map_err(|error| error.to_string())?;
        let BenchCommand::Revocation(args) = cli.args.command;
        Ok(args)
    }

    #[test]
    fn omitted_flags_use_defaults() {
        let args = parse(&[]).unwrap();
        assert_eq!(
            (
                args.subscribers,
                args.seconds,
                args.load,
                args.stalled,
                args.rate
            ),
            (1_000, 30, 0, 0, 2)
        );
        assert_eq!(args.nodes().unwrap()[0].url, "http://127.0.0.1:7400");
        assert_eq!(
            (args.json.to_str(), args.svg.to_str()),
            (Some(DEFAULT_JSON_FILE), Some(DEFAULT_SVG_FILE))
        );
    }

    #[test]
    fn node_flag_can_be_repeated() {
        let args = parse(&["--node", "http://a:1/", "--node", "http://b:2"]).unwrap();
        let urls: Vec<String> = args
            .nodes()
            .unwrap()
            .into_iter()
            .map(|node| node.url)
            .collect();
        assert_eq!(urls, ["http://a:1", "http://b:2"]);
        assert_eq!(
            parse(&["--url", "http://a:1"]).unwrap().node,
            ["http://a:1"],
            "--url is an alias for --node"
        );
        assert!(
            parse(&["--node", "b:2"])
                .unwrap()
                .nodes()
                .unwrap_err()
                .to_string()
                .contains("--node")
        );
    }

    #[test]
    fn rejects_out_of_range_values() {
        for args in [
            ["--subscribers", "0"],
            ["--subscribers", "10001"],
            ["--seconds", "0"],
            ["--seconds", "601"],
            ["--rate", "0"],
            ["--rate", "101"],
            ["--load", "100001"],
            ["--stalled", "1001"],
        ] {
            assert!(parse(&args).unwrap_err().contains(args[0]), "{args:?}");
        }
        assert!(
            parse(&[
                "--subscribers",
                "10000",
                "--seconds",
                "600",
                "--rate",
                "100",
                "--load",
                "0"
            ])
            .is_ok()
        );
    }
}
