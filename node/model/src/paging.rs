//! Page and batch sizes. The simulator reduces them so that even short runs span several pages.

/// Maps each maximum to the size that the simulation uses.
#[cfg(curfew_simulation)]
pub static SIMULATED: std::sync::OnceLock<fn(usize) -> usize> = std::sync::OnceLock::new();

/// Returns the size of a page or batch, which is `max` outside the simulator.
#[inline]
pub fn page_size(max: usize) -> usize {
    #[cfg(curfew_simulation)]
    let max = SIMULATED.get().map_or(max, |simulated| simulated(max));
    max
}
