//! Checks Curfew's output and behavior against other programs.

mod openssl;
mod promtool;
