//! Tests with incorrect or jumping wall clocks.

mod clock_steps;
mod recover_clock;
mod wrong_wall_clocks;
