//! Puts the settings of jemalloc and the commit into the binary. `proto/build.rs` generates the
//! protobuf code.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    // Other systems keep their own allocator. On macOS, jemalloc would refuse to start with these settings.
    if std::env::var("CARGO_CFG_TARGET_OS")? == "linux" {
        compile_malloc_conf(&out)?;
    }
    println!("cargo:rustc-env=TRADEWIND_OPT_LEVEL={}", std::env::var("OPT_LEVEL")?);
    println!("cargo:rustc-env=TRADEWIND_BASE_PROFILE={}", std::env::var("PROFILE")?);
    name_release()
}

/// Sets `TRADEWIND_RELEASE` to the version, with the commit as build metadata if it is known.
fn name_release() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-env-changed=TRADEWIND_COMMIT");
    let commit = match std::env::var("TRADEWIND_COMMIT") {
        Ok(given) => given,
        // Otherwise every commit would compile the library and its tests again.
        Err(_) if std::env::var("PROFILE")? == "debug" => String::new(),
        Err(_) => packaged_commit().or_else(checked_out_commit).unwrap_or_default(),
    };
    if commit.len() > 50 || !commit.chars().all(|it| it.is_ascii_alphanumeric() || it == '.') {
        return Err(format!("TRADEWIND_COMMIT is {commit:?}; set it to a commit's hash").into());
    }
    let plus = if commit.is_empty() { "" } else { "+" };
    println!("cargo:rustc-env=TRADEWIND_RELEASE={}{plus}{commit}", env!("CARGO_PKG_VERSION"));
    Ok(())
}

/// The commit that `cargo package` has recorded.
fn packaged_commit() -> Option<String> {
    let info = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let hash = info.split_once("\"sha1\"")?.1.split('"').nth(1)?.get(..8)?;
    Some(format!("{hash}{}", if info.contains("\"dirty\": true") { ".modified" } else { "" }))
}

/// The commit of this checkout. A repository that only contains this directory does not count.
fn checked_out_commit() -> Option<String> {
    let git = |arguments: &[&str]| {
        let output = Command::new("git").arg("--git-dir=.git").args(arguments).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    let commit = git(&["describe", "--always", "--abbrev=8", "--exclude=*", "--dirty=.modified"])?;
    let moves_of_head = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    // Cargo would run this script in every build if it watched a file that does not exist.
    for watched in
        ["src", "proto", &moves_of_head].into_iter().filter(|path| Path::new(path).exists())
    {
        println!("cargo:rerun-if-changed={watched}");
    }
    Some(commit)
}

/// jemalloc reads its settings from a variable that a program may define. As an object of its own
/// it is in every build, also that of `cargo install`, and needs no unsafe code.
fn compile_malloc_conf(out: &Path) -> Result<(), Box<dyn Error>> {
    let source = out.join("malloc_conf.c");
    std::fs::write(&source, format!("const char *_rjem_malloc_conf = \"{MALLOC_CONF}\";\n"))?;
    for object in cc::Build::new().file(&source).try_compile_intermediates()? {
        println!("cargo:rustc-link-arg-bins={}", object.display());
    }
    Ok(())
}

/// A background thread returns unused memory also while no request is served: idle connections that
/// released their buffers cost 2 KiB each instead of 9. It does so within a second and not ten, because a
/// node refuses requests after a burst until its resident memory has fallen.
///
/// The caches of a traffic thread hold as many read buffers (8 KiB each) as a burst needs: with the
/// default of 20 every other buffer of 64 busy connections came from the arena (2,000 of 50,000
/// instructions per request, callgrind). They are trimmed every 256 MiB, which is about once a
/// second under load: with the default of 64 KiB that was every other request (1,100 of 46,300
/// instructions), with 4 MiB every hundredth, which took ten microseconds more and was in the
/// slowest hundredth. `tcache_max` includes the pieces of an upload. It applies to all threads, which
/// costs up to 3 MB, because raising it for only one thread needs unsafe code.
///
/// A new connection takes three buffers of 8 KiB, so the cache of that size is the largest: with 100
/// of them, 64 new connections at a time cost 4,000 instructions more each.
const MALLOC_CONF: &str = "background_thread:true,dirty_decay_ms:1000,\
    tcache_gc_incr_bytes:268435456,tcache_max:131072,\
    tcache_ncached_max:1-7168:200|8192-8192:256|10240-14336:128";
