//! Generates the code of `counter.proto`. `protox` parses the file, so nobody needs `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=counter.proto");
    let descriptors = protox::compile(["counter.proto"], ["."])?;
    let generator = tonic_prost_build::configure().build_transport(false);
    Ok(generator.compile_fds(descriptors)?)
}
