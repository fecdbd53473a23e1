//! Seeded random numbers. The seed is printed, so a run can be reproduced with `CURFEW_TEST_SEED`.

/// A small random number generator (SplitMix64), good enough to choose nodes and times.
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    /// Uses the seed in `CURFEW_TEST_SEED`, or a fixed seed by default. Prints the seed with the
    /// name of the test.
    #[must_use]
    pub fn of_this_run(scenario: &str) -> Self {
        let seed = std::env::var("CURFEW_TEST_SEED").map_or(1, |seed| {
            seed.parse().expect("CURFEW_TEST_SEED must be a number")
        });
        println!("{scenario}: seed {seed} (repeat with CURFEW_TEST_SEED={seed})");
        Self(seed)
    }

    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        Self(seed)
    }

    /// Derives an independent generator without advancing this one.
    #[must_use]
    pub fn branch(&self, number: u64) -> Self {
        Self(Self(self.0 ^ (number + 1).wrapping_mul(0xd134_2543_de82_ef95)).bits())
    }

    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number in `0..n`. `n` must not be zero.
    pub fn below(&mut self, n: u64) -> u64 {
        self.bits() % n
    }

    /// Returns `true` with the given probability, in percent.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    pub fn shuffle<T>(&mut self, these: &mut [T]) {
        for at in (1..these.len()).rev() {
            let other = self.below(at as u64 + 1);
            these.swap(at, usize::try_from(other).expect("an index of a slice"));
        }
    }

    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        let at = self.below(from.len() as u64);
        &from[usize::try_from(at).expect("an index of a slice")]
    }
}
