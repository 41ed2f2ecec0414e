//! Generates the messages and services of etcd's interface from `proto`.

use std::error::Error;

const FILES: [&str; 5] = ["etcdserver.proto", "auth.proto", "lock.proto", "election.proto", "health.proto"];
/// Messages with passwords or tokens. `src/wire.rs` says how they are shown instead.
const SECRET: [&str; 4] =
    ["AuthenticateRequest", "AuthenticateResponse", "AuthUserAddRequest", "AuthUserChangePasswordRequest"];

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=proto");
    let mut interface = protox::compile(FILES, ["proto"])?;
    // A generated method encodes each answer as a whole. `src/kv/list.rs` and `src/watch` answer these in pieces;
    // `src/kv/put.rs` begins before the end of the call.
    for file in &mut interface.file {
        file.source_code_info = None; // it finds comments by the places of what is removed
        file.service.retain(|service| service.name() != "Watch");
        file.service
            .iter_mut()
            .for_each(|service| service.method.retain(|method| !["Range", "Put"].contains(&method.name())));
    }
    let secret = SECRET.map(|message| format!(".etcdserverpb.{message}"));
    tonic_prost_build::configure()
        .build_client(false)
        .bytes(".")
        .skip_debug(secret)
        .compile_fds(interface)?;
    Ok(())
}
