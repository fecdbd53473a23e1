//! `curfew bench`: measures a cluster through its public HTTP API.
//!
//! `revocation` follows the feed with many real verifiers, using the same library as services do.
//! It revokes sessions one at a time over HTTP and checks each verifier as soon as that verifier
//! has applied the revocation. All timestamps come from one clock in this process. A separate
//! thread receives the acknowledgment so that busy verifiers don't delay its timestamp.

mod args;
mod chart;
mod driver;
mod histogram;
mod limits;
mod load;
mod measurements;
mod report;
mod round;
mod sessions;
mod stalled_stream;
mod verifier_pool;
mod verifier_under_test;

use super::Console;
use super::args::bench::{BenchArgs, BenchCommand, RevocationArgs};
use super::client::http::NodeClient;
use super::client::target::ListenerUrl;
use super::error::CliError;
use curfew_http::types::{RevocationList, RevocationView};
use curfew_platform::clock::Clock;
use driver::Driver;
use load::LoadGenerator;
use measurements::Measurements;
use report::RevocationReport;
use sessions::SessionFactory;
use stalled_stream::StalledStream;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use verifier_pool::VerifierPool;

pub(super) fn run(console: &mut Console<'_>, args: BenchArgs) -> Result<(), CliError> {
    let BenchCommand::Revocation(args) = args.command;
    run_revocation_bench(console, &args)
}

fn run_revocation_bench(console: &mut Console<'_>, args: &RevocationArgs) -> Result<(), CliError> {
    let nodes = args.nodes()?;
    let api_key = args.sources().api_key(args.key_file.as_deref())?;
    limits::raise_fd_limit(
        args.subscribers,
        args.stalled + args.load.min(load::IN_FLIGHT_MAX) * u32::try_from(nodes.len()).unwrap_or(1),
    )?;
    // Open the output files first, so that an unwritable path fails before the benchmark runs.
    let json_file = open_output(&args.json)?;
    let svg_file = open_output(&args.svg)?;
    let clock = Clock::system();
    let session_factory = SessionFactory::new(&nodes, &api_key);
    let client = NodeClient::new(first_node(&nodes)?.clone(), api_key.clone());
    let feed = FeedInfo::fetch(&client)?;
    let stalled_streams = open_stalled_streams(&nodes, &api_key, &feed, args.stalled)?;
    let first_session = session_factory.start_batch(1)?;
    let claims = first_session
        .first()
        .ok_or_else(|| CliError::Failed("no session was started".to_owned()))?
        .expected_claims()?;
    driver::revoke_all(&client, &first_session);
    let verifiers = VerifierPool::connect(&nodes, &api_key, &claims, args.subscribers, &clock)?;
    let load = LoadGenerator::start(SessionFactory::new(&nodes, &api_key), args.load, &clock)?;
    let initial_lost_streams = verifiers.lost_streams();
    let driver = Driver {
        clock,
        client,
        session_factory: &session_factory,
        verifiers: verifiers.verifiers(),
        rounds: verifiers.rounds(),
        max_staleness_ms: feed.max_staleness_ms,
    };
    let measurements = driver.run(args.seconds, args.rate)?;
    let report = RevocationReport {
        args,
        nodes: nodes.len(),
        measurements: &measurements,
        lost_streams: verifiers.lost_streams() - initial_lost_streams,
        load: load.as_ref().map(LoadGenerator::stats),
        max_staleness_ms: feed.max_staleness_ms,
    };
    drop((load, stalled_streams));
    write_output(json_file, &args.json, &format!("{:#}\n", report.json()))?;
    write_output(svg_file, &args.svg, &report.svg())?;
    console.print(&report.table())?;
    console.eprint(&format!(
        "results: {}; chart: {}",
        args.json.display(),
        args.svg.display()
    ));
    check_measurements(console, &measurements)
}

/// Fails if a verifier accepted a revoked JWT, or if nothing was measured.
fn check_measurements(
    console: &mut Console<'_>,
    measurements: &Measurements,
) -> Result<(), CliError> {
    measurements
        .failures
        .iter()
        .for_each(|message| console.eprint(message));
    if measurements.accepted > 0 {
        return Err(CliError::Failed(format!(
            "verifiers accepted a revoked JWT {} times",
            measurements.accepted
        )));
    }
    if measurements.rounds.is_empty() {
        return Err(CliError::Failed(
            "nothing was measured: there was no round in which every verifier rejected the JWT"
                .to_owned(),
        ));
    }
    Ok(())
}

fn first_node(nodes: &[ListenerUrl]) -> Result<&ListenerUrl, CliError> {
    nodes
        .first()
        .ok_or_else(|| CliError::Usage("--node does not specify a node".to_owned()))
}

/// Opens a file without truncating it, so that a failed run keeps the previous results.
fn open_output(path: &Path) -> Result<File, CliError> {
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path);
    file.map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))
}

fn write_output(mut file: File, path: &Path, text: &str) -> Result<(), CliError> {
    // `set_len` fails on a pipe; ignore that.
    let _ = file.set_len(0);
    let result = file.write_all(text.as_bytes());
    result.map_err(|error| CliError::Failed(format!("{}: {error}", path.display())))
}

struct FeedInfo {
    max_staleness_ms: u64,
    /// The position before the oldest retained revocation. Stalled streams start here to build the
    /// largest backlog.
    oldest_position: String,
}

impl FeedInfo {
    fn fetch(client: &NodeClient) -> Result<Self, CliError> {
        let list: RevocationList<RevocationView<'_>> =
            client.get("/v1/revocations?limit=1")?.parse()?;
        let oldest = list.revocations.first().zip(list.position.split_once('.'));
        let oldest = oldest
            .map(|(first, (cluster, _))| format!("{cluster}.{}", first.index.saturating_sub(1)));
        Ok(Self {
            max_staleness_ms: list.freshness_fields.max_staleness_ms,
            oldest_position: oldest.unwrap_or(list.position),
        })
    }
}

/// Opens streams that are never read, spread over the nodes.
fn open_stalled_streams(
    nodes: &[ListenerUrl],
    api_key: &str,
    feed: &FeedInfo,
    count: u32,
) -> Result<Vec<StalledStream>, CliError> {
    let targets = nodes.iter().cycle().take(count as usize);
    targets
        .map(|node| stalled_stream::open(node, api_key, &feed.oldest_position))
        .collect()
}
