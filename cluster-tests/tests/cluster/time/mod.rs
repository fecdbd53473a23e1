//! Tests with incorrect or jumping wall clocks.

mod clock_skew;
mod clock_steps;
mod recover_clock;
