//! Resolves the nodes that the `curfew bench` arguments specify.

use crate::cli::args::bench_args::RevocationArgs;
use crate::cli::client::target::{ListenerUrl, Sources};
use crate::cli::error::CliError;

impl RevocationArgs {
    pub(super) fn sources(&self) -> Sources<'_> {
        Sources {
            config: self.config.as_deref(),
            ca_file: self.ca_file.as_deref(),
        }
    }

    /// Returns the nodes in command-line order. The list is never empty.
    pub(super) fn nodes(&self) -> Result<Vec<ListenerUrl>, CliError> {
        self.sources().api_by_name("--node", &self.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::bench_args::{BenchArgs, BenchVerb, JSON_FILE, SVG_FILE};
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct OnlyBench {
        #[command(flatten)]
        args: BenchArgs,
    }

    fn parsed(arguments: &[&str]) -> Result<RevocationArgs, String> {
        let given = ["bench", "revocation"].iter().chain(arguments);
        let alone = OnlyBench::try_parse_from(given).map_err(|error| error.to_string())?;
        let BenchVerb::Revocation(args) = alone.args.verb;
        Ok(args)
    }

    #[test]
    fn defaults_measure_a_thousand_verifiers() {
        let args = parsed(&[]).unwrap();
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
            (Some(JSON_FILE), Some(SVG_FILE))
        );
    }

    #[test]
    fn several_nodes_are_given_by_repeating() {
        let args = parsed(&["--node", "http://a:1/", "--node", "http://b:2"]).unwrap();
        let urls: Vec<String> = args
            .nodes()
            .unwrap()
            .into_iter()
            .map(|node| node.url)
            .collect();
        assert_eq!(urls, ["http://a:1", "http://b:2"]);
        assert_eq!(
            parsed(&["--url", "http://a:1"]).unwrap().node,
            ["http://a:1"],
            "as in the other commands"
        );
        assert!(
            parsed(&["--node", "b:2"])
                .unwrap()
                .nodes()
                .unwrap_err()
                .to_string()
                .contains("--node")
        );
    }

    #[test]
    fn each_number_has_its_bounds() {
        for wrong in [
            ["--subscribers", "0"],
            ["--subscribers", "10001"],
            ["--seconds", "0"],
            ["--seconds", "601"],
            ["--rate", "0"],
            ["--rate", "101"],
            ["--load", "100001"],
            ["--stalled", "1001"],
        ] {
            assert!(parsed(&wrong).unwrap_err().contains(wrong[0]), "{wrong:?}");
        }
        assert!(
            parsed(&[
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
