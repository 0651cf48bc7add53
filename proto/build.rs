//! Compiles the `.proto` files with protox, so that building needs no system protoc.

use std::error::Error;
use std::path::{Path, PathBuf};

fn main() -> Result<(), Box<dyn Error>> {
    for folder in ["tradewind", "etcd"] {
        println!("cargo:rerun-if-changed={folder}");
    }
    compile_protos(&PathBuf::from(std::env::var("OUT_DIR")?))?;
    compile_etcd()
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

/// The part of etcd's API that is used.
fn compile_etcd() -> Result<(), Box<dyn Error>> {
    let descriptors = protox::compile(["etcd.proto"], ["etcd"])?;
    tonic_prost_build::configure().bytes(".").build_server(false).compile_fds(descriptors)?;
    Ok(())
}
