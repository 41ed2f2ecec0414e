//! Generates the messages and services of etcd's API from the files in `proto`, and their
//! descriptors for the JSON gateway.

use std::error::Error;
use std::path::Path;
use std::{env, fs};

const FILES: [&str; 5] = [
    "etcdserver.proto",
    "auth.proto",
    "lock.proto",
    "election.proto",
    "health.proto",
];
/// Messages that contain passwords or tokens. `src/wire.rs` gives them a redacted `Debug`
/// implementation.
const SECRET: [&str; 4] = [
    "AuthenticateRequest",
    "AuthenticateResponse",
    "AuthUserAddRequest",
    "AuthUserChangePasswordRequest",
];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut compiler = protox::Compiler::new(["proto"])?;
    compiler.include_imports(true).open_files(FILES)?;
    fs::write(
        Path::new(&env::var("OUT_DIR")?).join("descriptors.bin"),
        compiler.encode_file_descriptor_set(),
    )?;
    let mut descriptors = compiler.file_descriptor_set();
    // These methods and Watch are implemented without tonic's generated servers, in `src/services`.
    // A generated method would encode each response as a whole, and allocate large buffers for each
    // call.
    for file in &mut descriptors.file {
        file.service.retain(|service| service.name() != "Watch");
        file.service.iter_mut().for_each(|service| {
            service
                .method
                .retain(|method| !["Range", "Put", "DeleteRange", "Txn"].contains(&method.name()));
        });
    }
    let secret = SECRET.map(|message| format!(".etcdserverpb.{message}"));
    tonic_prost_build::configure()
        .build_client(false)
        .bytes(".")
        .skip_debug(secret)
        .compile_fds(descriptors)?;
    Ok(())
}
