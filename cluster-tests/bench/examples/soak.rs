//! Entry point for `scripts/test soak`; see [`cluster_bench::soak`].

use clap::Parser as _;
use cluster_bench::machine::disk;
use cluster_bench::soak::{self, SoakOptions};
use cluster_bench::watchdog;
use cluster_tests::cluster::{ClusterPlan, TestCluster};
use std::process::ExitCode;

const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    let options = SoakOptions::parse();
    if let Err(error) = check_preconditions(&options) {
        eprintln!("error: {error}");
        return ExitCode::from(EXIT_USAGE);
    }
    watchdog::spawn(options.timeout());
    // The harness prints the reason and then panics when it cannot continue.
    let passed = std::panic::catch_unwind(|| {
        let plan = ClusterPlan::new("soak", soak::NODES)
            .production_timers()
            .redis(&[]);
        let cluster =
            TestCluster::launch_with(plan.release_binary(&options.node).parent_dir(&options.dir));
        let report = soak::run(&cluster, &options);
        print!("{report}");
        // Skip the cluster's destructor, which would read all of its data. The script handles
        // cleanup.
        (1..=soak::NODES).for_each(|node| cluster.kill(node));
        std::mem::forget(cluster);
        report.has_passed()
    });
    if passed.unwrap_or(false) {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    }
}

fn check_preconditions(options: &SoakOptions) -> Result<(), String> {
    if !watchdog::is_process_group_leader() {
        return Err("run scripts/test soak, which stops the processes that this starts".to_owned());
    }
    if !options.node.is_file() {
        return Err(format!("--node {} is not a file", options.node.display()));
    }
    disk::detect_file_system(&options.dir)?.check_durable()?;
    options.json.as_ref().map_or(Ok(()), |file| {
        std::fs::write(file, "{}\n")
            .map_err(|error| format!("--json {} cannot be written: {error}", file.display()))
    })
}
