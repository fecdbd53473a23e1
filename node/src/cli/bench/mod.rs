//! `curfew bench`: measures a cluster through its public HTTP API.
//!
//! `revocation` follows the feed with many real verifiers, using the same library as services do.
//! It revokes sessions one at a time over HTTP and checks each verifier as soon as that verifier
//! has applied the revocation. All timestamps come from one clock in this process. A separate
//! thread receives the acknowledgment so that busy verifiers don't delay its timestamp.

mod args;
mod chart;
mod driver;
mod figures;
mod library;
mod limits;
mod load;
mod measured;
mod raw_stream;
mod report;
mod round;
mod sessions;
mod subject;

use super::Console;
use super::args::bench_args::{BenchArgs, BenchVerb, RevocationArgs};
use super::client::http::NodeClient;
use super::client::target::ListenerUrl;
use super::error::CliError;
use curfew_http::types::{RevocationList, RevocationShape};
use curfew_platform::clock::Clock;
use driver::Driver;
use library::VerifierCrowd;
use load::Load;
use measured::Measurements;
use raw_stream::RawStream;
use report::RevocationReport;
use sessions::Supply;
use std::fs::File;
use std::io::Write as _;
use std::path::Path;

pub(super) fn run(console: &mut Console<'_>, args: BenchArgs) -> Result<(), CliError> {
    let BenchVerb::Revocation(args) = args.verb;
    revocation(console, &args)
}

fn revocation(console: &mut Console<'_>, args: &RevocationArgs) -> Result<(), CliError> {
    let (nodes, api_key) = (
        args.nodes()?,
        args.sources().api_key(args.key_file.as_deref())?,
    );
    limits::make_room(
        args.subscribers,
        args.stalled + args.load.min(load::LOADERS) * u32::try_from(nodes.len()).unwrap_or(1),
    )?;
    // Open the output files first, so that an unwritable path fails before the benchmark runs.
    let (json, svg) = (create(&args.json)?, create(&args.svg)?);
    let (clock, supply) = (Clock::system(), Supply::new(&nodes, &api_key));
    let client = NodeClient::new(first(&nodes)?.clone(), api_key.clone());
    let feed = Feed::fetch(&client)?;
    let stalled = stall(&nodes, &api_key, &feed, args.stalled)?;
    let first_session = supply.batch(1)?;
    let terms = first_session
        .first()
        .ok_or_else(|| CliError::Failed("no session was started".to_owned()))?
        .terms()?;
    driver::end_all(&client, &first_session);
    let verifiers = VerifierCrowd::connect(&nodes, &api_key, &terms, args.subscribers, &clock)?;
    let load = Load::begin(Supply::new(&nodes, &api_key), args.load, &clock)?;
    let lost_before = verifiers.lost_streams();
    let driver = Driver {
        clock,
        client,
        supply: &supply,
        subjects: verifiers.subjects(),
        rounds: verifiers.rounds(),
        max_staleness_ms: feed.max_staleness_ms,
    };
    let measured = driver.drive(args.seconds, args.rate)?;
    let report = RevocationReport {
        args,
        nodes: nodes.len(),
        measured: &measured,
        lost_streams: verifiers.lost_streams() - lost_before,
        load: load.as_ref().map(Load::so_far),
        max_staleness_ms: feed.max_staleness_ms,
    };
    drop((load, stalled));
    keep(json, &args.json, &format!("{:#}\n", report.json()))?;
    keep(svg, &args.svg, &report.svg())?;
    console.print(&report.table())?;
    console.note(&format!(
        "results: {}; chart: {}",
        args.json.display(),
        args.svg.display()
    ));
    check_measurements(console, &measured)
}

/// Fails if a verifier accepted a revoked JWT, or if nothing was measured.
fn check_measurements(console: &mut Console<'_>, measured: &Measurements) -> Result<(), CliError> {
    measured.reported.iter().for_each(|what| console.note(what));
    if measured.accepted > 0 {
        return Err(CliError::Failed(format!(
            "verifiers accepted a revoked JWT {} times",
            measured.accepted
        )));
    }
    if measured.rounds.is_empty() {
        return Err(CliError::Failed(
            "nothing was measured: there was no round in which every verifier rejected the JWT"
                .to_owned(),
        ));
    }
    Ok(())
}

fn first(nodes: &[ListenerUrl]) -> Result<&ListenerUrl, CliError> {
    nodes
        .first()
        .ok_or_else(|| CliError::Usage("--node does not specify a node".to_owned()))
}

/// Opens a file without truncating it, so that a failed run keeps the previous results.
fn create(path: &Path) -> Result<File, CliError> {
    let file = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path);
    file.map_err(|error| CliError::Usage(format!("{}: {error}", path.display())))
}

fn keep(mut file: File, path: &Path, text: &str) -> Result<(), CliError> {
    // `set_len` fails on a pipe; ignore that.
    let _ = file.set_len(0);
    let kept = file.write_all(text.as_bytes());
    kept.map_err(|error| CliError::Failed(format!("{}: {error}", path.display())))
}

struct Feed {
    max_staleness_ms: u64,
    /// The position before the oldest retained revocation. Stalled streams start here to build the
    /// largest backlog.
    oldest: String,
}

impl Feed {
    fn fetch(client: &NodeClient) -> Result<Self, CliError> {
        let list: RevocationList<RevocationShape<'_>> =
            client.get("/v1/revocations?limit=1")?.read()?;
        let oldest = list.revocations.first().zip(list.position.split_once('.'));
        let oldest = oldest
            .map(|(first, (cluster, _))| format!("{cluster}.{}", first.index.saturating_sub(1)));
        Ok(Self {
            max_staleness_ms: list.freshness_fields.max_staleness_ms,
            oldest: oldest.unwrap_or(list.position),
        })
    }
}

/// Opens streams that are never read, spread over the nodes.
fn stall(
    nodes: &[ListenerUrl],
    api_key: &str,
    feed: &Feed,
    count: u32,
) -> Result<Vec<RawStream>, CliError> {
    let of = nodes.iter().cycle().take(count as usize);
    of.map(|node| raw_stream::open(node, api_key, &feed.oldest))
        .collect()
}
