//! Linux-specific system calls, and their fallbacks for other systems.
//!
//! Production runs on Linux. The fallbacks let the demo and the commands run elsewhere, such as on
//! macOS. Both files have the same items, and `--cfg without_linux` selects the fallbacks on Linux
//! too.

pub mod service;

cfg_select! {
    all(target_os = "linux", not(without_linux)) => {
        mod linux;
        pub use linux::*;
    }
    _ => {
        mod fallback;
        pub use fallback::*;
    }
}
