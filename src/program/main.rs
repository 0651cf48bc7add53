//! The `tradewind` binary: picks the allocator and hands over to the commands.

use std::process::ExitCode;

#[cfg(all(target_os = "linux", not(without_linux)))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    tradewind::cli::main()
}
