//! Random numbers from a seed. The seed is printed first, so that `CURFEW_TEST_SEED` can repeat a
//! run.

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

    /// A generator with a fixed seed, which always returns the same numbers.
    #[must_use]
    pub fn from_seed(seed: u64) -> Self {
        Self(seed)
    }

    /// A separate generator for one part of the test. The state of this generator does not change.
    #[must_use]
    pub fn branch(&self, number: u64) -> Self {
        Self(Self(self.0 ^ (number + 1).wrapping_mul(0xd134_2543_de82_ef95)).bits())
    }

    /// The next 64 bits.
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// A number below `n`, which is at least 1.
    pub fn below(&mut self, n: u64) -> u64 {
        self.bits() % n
    }

    /// True `percent` times in a hundred.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Puts the elements into a random order.
    pub fn shuffle<T>(&mut self, these: &mut [T]) {
        for at in (1..these.len()).rev() {
            let other = self.below(at as u64 + 1);
            these.swap(at, usize::try_from(other).expect("an index of a slice"));
        }
    }

    /// A random element.
    pub fn pick<'a, T>(&mut self, from: &'a [T]) -> &'a T {
        let at = self.below(from.len() as u64);
        &from[usize::try_from(at).expect("an index of a slice")]
    }
}
