//! Tests of the backup format. `crate::tests::backups` takes and restores backups in the simulator.

use bytes::Bytes;
use futures::executor::block_on;
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::RngSeed;
use quorate_node::BackupError;

use super::{Error, Summary};
use crate::backup::format::{Header, Reader, Record, Writer};
use crate::image::Image;
use crate::{Key, KeyRange, Span};

/// The encodings of `plain_records` and `table_records`, from an independent implementation of the
/// format.
const PLAIN_GOLDEN: &[u8] = include_bytes!("data/b35ac6ad/plain.backup");
const TABLE_GOLDEN: &[u8] = include_bytes!("data/b35ac6ad/table.backup");

fn header(timestamp: Option<u64>) -> Header {
    Header {
        cluster: "shop".to_owned(),
        service: "Stock".to_owned(),
        taken_at_ms: 1_800_000_000_000,
        timestamp,
    }
}

fn range(start: &str, end: Option<&str>) -> Span {
    Span::Range(KeyRange {
        start: start.into(),
        end: end.map(Key::from),
    })
}

fn image(span: Span, chunks: &[&[u8]]) -> Vec<Record> {
    let bytes = chunks.concat().len() as u64;
    let checksum = crc32c::crc32c(&chunks.concat());
    let image = Image {
        span,
        version: 1,
        is_on_disk: false,
        chunks: chunks.len() as u64,
        bytes,
        checksum,
    };
    [Record::Image(image)]
        .into_iter()
        .chain(
            chunks
                .iter()
                .map(|chunk| Record::Chunk(chunk.to_vec().into())),
        )
        .collect()
}

fn write(header: Header, records: &[Record]) -> Result<(Vec<u8>, Summary), Error> {
    let mut bytes = Vec::new();
    let summary = block_on(async {
        let mut writer = Writer::begin(&mut bytes, header).await?;
        for record in records {
            writer.append(record).await?;
        }
        writer.finish().await
    })?;
    Ok((bytes, summary))
}

fn read(bytes: &[u8]) -> Result<(Vec<Record>, Summary), BackupError> {
    block_on(async {
        let mut reader = Reader::open(bytes).await?;
        let mut records = Vec::new();
        while let Some((_, record)) = reader.next().await? {
            records.push(record);
        }
        Ok((records, reader.end().await?))
    })
}

/// Encodes sections with correct checksums, without the writer's validation.
fn forge(version: u32, header: &Header, records: impl IntoIterator<Item = Vec<u8>>) -> Vec<u8> {
    let header = postcard::to_stdvec(header).unwrap();
    let length = |of: &[u8]| (of.len() as u32).to_le_bytes().to_vec();
    let preamble = [&b"QRMPART\n"[..], &version.to_le_bytes(), &length(&header)].concat();
    let mut bytes = Vec::new();
    let mut crc = 0;
    for section in [preamble, header]
        .into_iter()
        .chain(records.into_iter().flat_map(|it| [length(&it), it]))
    {
        crc = crc32c::crc32c_append(crc, &section);
        bytes.extend(section.into_iter().chain(crc.to_le_bytes()));
    }
    bytes
}

fn plain_records() -> Vec<Record> {
    let superseded = image(range("", None), &[b"old", b"state"])[..2].to_vec();
    [
        superseded,
        image(range("", Some("g")), &[b"ab", b"c"]),
        image(range("g", None), &[b"d"]),
    ]
    .concat()
}

fn table_records() -> Vec<Record> {
    let slots = (0..2).map(|index| Record::Span(Span::Slot { index, count: 2 }));
    slots
        .chain([Record::Rows(vec![
            ("a".into(), Bytes::from_static(&[7])),
            ("bc".into(), Bytes::new()),
        ])])
        .collect()
}

#[test]
fn format_matches_golden_bytes() {
    for (timestamp, records, golden) in [
        (None, plain_records(), PLAIN_GOLDEN),
        (Some(1 << 56), table_records(), TABLE_GOLDEN),
    ] {
        let (bytes, _) = write(header(timestamp), &records).unwrap();
        assert_eq!(bytes, golden);
        assert_eq!(read(golden).unwrap().0, records);
    }
}

#[test]
fn summary_omits_superseded_image() {
    let (_, summary) = read(&write(header(None), &plain_records()).unwrap().0).unwrap();
    assert_eq!((summary.data_bytes, summary.superseded), (4, [0].into()));
    assert_eq!(summary.spans, [range("", Some("g")), range("g", None)]);
}

#[test]
fn missed_or_doubled_keys_are_refused_by_writer_and_reader() {
    let slot = |index, count| Span::Slot { index, count };
    let images = |spans: &[Span]| {
        spans
            .iter()
            .flat_map(|span| image(span.clone(), &[b"x"]))
            .collect::<Vec<_>>()
    };
    for records in [
        images(&[]),
        images(&[range("a", None)]),
        images(&[range("", Some("g"))]),
        images(&[range("", Some("g")), range("h", None)]),
        images(&[range("", None), range("g", None)]),
        images(&[slot(0, 3), slot(2, 3)]),
        images(&[slot(0, 3), slot(1, 2)]),
        image(range("", None), &[b"a", b"b"])[..2].to_vec(),
        [
            images(&[range("", None)]),
            vec![Record::Chunk(Bytes::new())],
        ]
        .concat(),
        table_records(),
    ] {
        assert!(write(header(None), &records).is_err(), "{records:?}");
        let encoded = records
            .iter()
            .chain([&Record::End])
            .map(|record| postcard::to_stdvec(record).unwrap());
        assert!(
            matches!(
                read(&forge(1, &header(None), encoded)),
                Err(BackupError::Damaged { .. })
            ),
            "{records:?}"
        );
    }
}

#[test]
fn newer_version_and_other_file_name_their_cause() {
    assert!(matches!(
        read(&forge(2, &header(None), [])),
        Err(BackupError::Version {
            found: 2,
            supported: 1
        })
    ));
    assert!(matches!(read(b"QRMBACK\n"), Err(BackupError::OfGroup)));
    assert!(matches!(read(b"# a text"), Err(BackupError::NotABackup)));
}

/// Returns the header and the records of a valid backup.
fn any_backup() -> impl Strategy<Value = (Header, Vec<Record>)> {
    let bytes = || vec(any::<u8>(), 1..6);
    (
        any::<Option<u64>>(),
        btree_set(bytes(), 0..4),
        vec(bytes(), 0..4),
    )
        .prop_map(|(timestamp, cuts, values)| {
            let starts = [Vec::new()]
                .into_iter()
                .chain(cuts.iter().cloned())
                .map(Key::from);
            let ends = cuts
                .iter()
                .cloned()
                .map(|cut| Some(Key::from(cut)))
                .chain([None]);
            let spans = starts
                .zip(ends)
                .map(|(start, end)| Span::Range(KeyRange { start, end }));
            let records = if timestamp.is_some() {
                let rows = values
                    .iter()
                    .map(|value| Record::Rows(vec![(value.clone().into(), value.clone().into())]));
                spans.map(Record::Span).chain(rows).collect()
            } else {
                spans
                    .flat_map(|span| {
                        image(span, &values.iter().map(Vec::as_slice).collect::<Vec<_>>())
                    })
                    .collect()
            };
            (header(timestamp), records)
        })
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn backup_round_trips((header, records) in any_backup()) {
        let (bytes, summary) = write(header, &records).unwrap();
        prop_assert_eq!(read(&bytes).unwrap(), (records, summary));
    }

    #[test]
    fn truncated_changed_or_extended_backup_is_refused((header, records) in any_backup(), at: Index, flip in 1..=u8::MAX) {
        let (mut bytes, _) = write(header, &records).unwrap();
        prop_assert!(matches!(read(&bytes[..at.index(bytes.len())]), Err(BackupError::CutOff { .. })), "a prefix is accepted");
        prop_assert!(matches!(read(&[&bytes[..], &[flip]].concat()), Err(BackupError::Surplus { .. })), "a suffix is accepted");
        *at.get_mut(&mut bytes) ^= flip;
        prop_assert!(read(&bytes).is_err());
    }

    #[test]
    fn arbitrary_records_with_valid_checksums_never_panic(timestamp: Option<u64>, records in vec(vec(0..6_u8, 0..12), 0..6)) {
        let _ = read(&forge(1, &header(timestamp), records));
    }
}
