//! [`executable_digest`]: tells whether two members run the same program.

use std::fs::File;
use std::sync::OnceLock;
use std::{env, io};

use crc32c::Crc32cWriter;

/// Returns the checksum of this process's executable. If the file cannot be read, for example
/// because an upgrade has replaced it, returns a number that no other member has.
pub(crate) fn executable_digest() -> u32 {
    static DIGEST: OnceLock<u32> = OnceLock::new();
    *DIGEST.get_or_init(|| read().unwrap_or_else(|_| getrandom::u32().unwrap_or_default()))
}

fn read() -> io::Result<u32> {
    let mut digest = Crc32cWriter::new(io::sink());
    io::copy(&mut File::open(env::current_exe()?)?, &mut digest)?;
    Ok(digest.crc32c())
}
