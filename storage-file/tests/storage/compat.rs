//! Tests the deprecated `FileLogOptions` and the constructors that take it.

#![allow(deprecated, reason = "these tests cover the deprecated items")]

use consensus_api::LogStorage;
use quorate_storage_file::internal::simulated::SimulatedDisk;
use quorate_storage_file::{FileLog, FileLogConfig, FileLogOptions};

use crate::harness::{DIRECTORY, identity};

#[test]
fn default_options_convert_to_default_config() {
    let converted = FileLogConfig::from(FileLogOptions::default());
    assert_eq!(
        format!("{converted:?}"),
        format!("{:?}", FileLogConfig::default())
    );
}

#[test]
fn options_with_too_small_segments_are_raised_to_the_minimum() {
    let options = FileLogOptions {
        segment_bytes: 1,
        inline: true,
        ..FileLogOptions::default()
    };
    assert_eq!(FileLogConfig::from(options).segment_bytes, 8 << 10);
    FileLog::open_in(SimulatedDisk::new(1).folder(DIRECTORY), options)
        .unwrap()
        .attach(&identity())
        .unwrap();
    let directory = tempfile::tempdir().unwrap();
    FileLog::open_with(directory.path(), options)
        .unwrap()
        .attach(&identity())
        .unwrap();
}
