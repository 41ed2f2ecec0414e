//! Tests of the archive format.

use std::collections::BTreeMap;

use proptest::collection::{btree_map, vec};
use proptest::prelude::*;

use super::*;

/// Returns the archive of these files, without its magic.
fn packed(files: &BTreeMap<String, Vec<u8>>) -> Vec<u8> {
    let source = tempfile::tempdir().unwrap();
    fs::create_dir_all(source.path().join("sub/empty")).unwrap();
    for (path, content) in files {
        fs::write(source.path().join(path), content).unwrap();
    }
    let archive = Archive::of(source.path(), b"prefix".to_vec()).unwrap();
    let mut bytes = Vec::new();
    while (bytes.len() as u64) < archive.len() {
        bytes.extend(archive.read_at(bytes.len() as u64, 37).unwrap());
    }
    assert!(archive.read_at(archive.len() + 1, 37).unwrap().is_empty());
    bytes
        .strip_prefix(&[b"prefix", &ARCHIVE_MAGIC[..]].concat()[..])
        .unwrap()
        .to_vec()
}

fn unpack(root: &Path, bytes: &[u8], chunk_bytes: usize) -> io::Result<OwnedDirectory> {
    let mut unpacker = Unpacker::new(root)?;
    bytes
        .chunks(chunk_bytes)
        .try_for_each(|chunk| unpacker.write_all(chunk))?;
    unpacker.finish()
}

fn files() -> impl Strategy<Value = BTreeMap<String, Vec<u8>>> {
    btree_map("(sub/)?[a-c é]{1,4}\\.db", vec(any::<u8>(), 0..100), 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn archive_in_any_chunks_unpacks_to_same_files(files in files(), chunk_bytes in 1_usize..200) {
        let root = tempfile::tempdir().unwrap();
        let unpacked = unpack(root.path(), &packed(&files), chunk_bytes).unwrap();
        prop_assert!(unpacked.path().join("sub/empty").is_dir());
        for (path, content) in &files {
            prop_assert_eq!(&fs::read(unpacked.path().join(path)).unwrap(), content);
        }
    }

    #[test]
    fn archive_cut_short_fails_and_leaves_nothing(files in files(), cut: prop::sample::Index) {
        let root = tempfile::tempdir().unwrap();
        let bytes = packed(&files);
        prop_assert!(unpack(root.path(), &bytes[..cut.index(bytes.len())], 50).is_err());
        prop_assert!(names_in(root.path()).unwrap().is_empty());
    }

    #[test]
    fn archive_with_changed_byte_yields_no_other_content(files in files(), at: prop::sample::Index, mask in 1_u8..) {
        let root = tempfile::tempdir().unwrap();
        let mut bytes = packed(&files);
        let at = at.index(bytes.len());
        bytes[at] ^= mask;
        let Ok(unpacked) = unpack(root.path(), &bytes, 50) else { return Ok(()) };
        for (path, content) in &files {
            prop_assert!(fs::read(unpacked.path().join(path)).ok().is_none_or(|read| read == *content));
        }
    }
}

#[test]
fn archive_with_path_outside_directory_fails() {
    let root = tempfile::tempdir().unwrap();
    let absolute = root.path().join("absolute").display().to_string();
    for path in ["../outside", "a/../../outside", &absolute, ""] {
        let item = [
            &(path.len() as u16).to_le_bytes()[..],
            path.as_bytes(),
            &[0; 12],
        ]
        .concat();
        let error = unpack(
            root.path(),
            &[&(item.len() as u32).to_le_bytes()[..], &item].concat(),
            50,
        )
        .unwrap_err();
        assert!(error.to_string().contains("malformed"), "{path}: {error}");
    }
    assert_eq!(names_in(root.path()).unwrap(), [""; 0]);
}
