/// Whether this planted fault is active. `scripts/simulate` appends this to each patched crate.
pub(crate) fn is_planted(name: &str) -> bool {
    static ACTIVE: std::sync::OnceLock<String> = std::sync::OnceLock::new();
    ACTIVE.get_or_init(|| std::env::var("CURFEW_PLANTED_FAULT").unwrap_or_default()) == name
}
