//! Linux-specific system calls, and their fallbacks for other systems.
//!
//! Production runs on Linux. The fallbacks let the demo and the commands run elsewhere, such as on
//! macOS. Both files have the same items, and `--cfg without_linux` selects the fallbacks on Linux
//! too.

pub mod service;

#[cfg(any(not(target_os = "linux"), without_linux))]
mod fallback;
#[cfg(all(target_os = "linux", not(without_linux)))]
mod linux;

#[cfg(any(not(target_os = "linux"), without_linux))]
pub use fallback::*;
#[cfg(all(target_os = "linux", not(without_linux)))]
pub use linux::*;
