//! Seeded random numbers. The seed is printed, so a run can be reproduced with `CURFEW_TEST_SEED`.

/// A small random number generator (SplitMix64), good enough to choose nodes and times.
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    /// Uses the seed in `CURFEW_TEST_SEED`, or a fixed seed by default. Prints the seed with the
    /// name of the test.
    pub fn from_env(scenario: &str) -> Self {
        let seed = std::env::var("CURFEW_TEST_SEED").map_or(1, |seed| {
            seed.parse().expect("CURFEW_TEST_SEED must be a number")
        });
        println!("{scenario}: seed {seed} (repeat with CURFEW_TEST_SEED={seed})");
        Self(seed)
    }

    pub fn from_seed(seed: u64) -> Self {
        Self(seed)
    }

    /// Derives an independent generator without advancing this one.
    pub fn fork(&self, stream: u64) -> Self {
        Self(Self(self.0 ^ (stream + 1).wrapping_mul(0xd134_2543_de82_ef95)).next_u64())
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..n`. `n` must not be zero.
    pub fn below(&mut self, n: u64) -> u64 {
        self.next_u64() % n
    }

    /// Returns `true` with the given probability, in percent.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for i in (1..items.len()).rev() {
            let j = self.below(i as u64 + 1);
            items.swap(i, usize::try_from(j).expect("a valid index"));
        }
    }

    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        let index = self.below(items.len() as u64);
        &items[usize::try_from(index).expect("a valid index")]
    }
}
