//! Runs the target that `FUZZ_TARGET` names under libFuzzer, after writing its seeds to the directory
//! `FUZZ_SEEDS`. Without a target, lists the names. Use `scripts/test fuzz` to build and run this.

#![no_main]

use curfew_fuzz::{TARGETS, Target};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::{env, fs, process};

static TARGET: LazyLock<&Target> = LazyLock::new(|| {
    let name = env::var("FUZZ_TARGET").unwrap_or_default();
    let Some(target) = TARGETS.iter().find(|target| target.name == name) else {
        TARGETS
            .iter()
            .for_each(|target| println!("{}", target.name));
        process::exit(i32::from(!name.is_empty()));
    };
    if let Some(directory) = env::var_os("FUZZ_SEEDS").map(PathBuf::from) {
        for (number, seed) in (target.seeds)().iter().enumerate() {
            fs::write(directory.join(format!("seed-{number}")), seed).expect("write a seed");
        }
    }
    target
});

libfuzzer_sys::fuzz_target!(init: { LazyLock::force(&TARGET); }, |input: &[u8]| {
    (TARGET.check)(input);
});
