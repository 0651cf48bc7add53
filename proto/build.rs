//! Compiles the `.proto` files with protox, so that building needs no system protoc.

use std::error::Error;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    for folder in ["tradewind", "etcd", "opentelemetry"] {
        println!("cargo:rerun-if-changed={folder}");
    }
    compile_protos(&PathBuf::from(std::env::var("OUT_DIR")?))?;
    compile_others()
}

fn compile_protos(out: &Path) -> Result<(), Box<dyn Error>> {
    let mut files: Vec<PathBuf> = std::fs::read_dir("tradewind/v1")?
        .map(|entry| entry.map(|entry| entry.path()))
        .collect::<Result<_, _>>()?;
    files.sort();
    let descriptors = protox::compile(&files, ["."])?;
    std::fs::write(
        out.join("tradewind_descriptors.bin"),
        prost::Message::encode_to_vec(&descriptors),
    )?;
    tonic_prost_build::configure().btree_map(".").bytes(".").compile_fds(descriptors)?;
    Ok(())
}

/// The parts of the APIs of etcd and of OpenTelemetry's collectors that are used.
fn compile_others() -> Result<(), Box<dyn Error>> {
    for (file, folder) in [("etcd.proto", "etcd"), ("trace.proto", "opentelemetry")] {
        let descriptors = protox::compile([file], [folder])?;
        let client = tonic_prost_build::configure().bytes(".").build_server(false);
        client.compile_fds(descriptors)?;
    }
    Ok(())
}
