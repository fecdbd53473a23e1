//! Wall clocks are wrong, or jump.

mod clock_steps;
mod recover_clock;
mod wrong_wall_clocks;
