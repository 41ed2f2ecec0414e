//! Tests of the files of archives.
