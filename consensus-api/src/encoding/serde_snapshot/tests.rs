//! Tests of [`SerdeSnapshot`]: streaming, invalid input and I/O errors.

use std::collections::BTreeMap;
use std::fmt;

use serde::Deserialize;
use serde::de::{Deserializer, Visitor};

use super::*;

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct State {
    names: BTreeMap<String, Vec<u8>>,
    numbers: (u64, i32, f64, char, Option<bool>),
    borrowed: Vec<Borrowing>,
}

/// A type that deserializes from borrowed bytes without keeping them, as `Uuid` does.
#[derive(Clone, PartialEq, Debug)]
struct Borrowing(u8);

impl Serialize for Borrowing {
    fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(&[self.0; 4])
    }
}

impl<'de> Deserialize<'de> for Borrowing {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct First;
        impl<'de> Visitor<'de> for First {
            type Value = Borrowing;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("four bytes")
            }

            fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Borrowing, E> {
                Ok(Borrowing(bytes[0]))
            }
        }
        from.deserialize_bytes(First)
    }
}

fn state(borrowing: u32) -> State {
    let names = (0..50_u8)
        .map(|n| ("n".repeat(n.into()), vec![n; 3 * usize::from(n)]))
        .collect();
    let borrowed = (0..borrowing).map(|n| Borrowing(n as u8)).collect();
    State {
        names,
        numbers: (u64::MAX, -5, 0.25, '\u{fffd}', Some(true)),
        borrowed,
    }
}

fn written<S: Serialize + DeserializeOwned + Send + 'static>(state: S) -> Vec<u8> {
    let mut bytes = Vec::new();
    SerdeSnapshot(state).write_to(&mut bytes).unwrap();
    bytes
}

#[test]
fn snapshot_round_trips_and_wrong_length_fails() {
    let mut bytes = written(state(20));
    assert_eq!(
        SerdeSnapshot::<State>::read_from(&mut &bytes[..]),
        Ok(state(20))
    );
    for cut in 0..bytes.len() {
        let failure = SerdeSnapshot::<State>::read_from(&mut &bytes[..cut]).unwrap_err();
        assert!(failure.0.contains("does not decode"), "{failure}");
    }
    bytes.extend([0; 7]);
    let failure = SerdeSnapshot::<State>::read_from(&mut &bytes[..]).unwrap_err();
    let expected = "the snapshot has 7 bytes left over; if the type of the state has changed";
    assert!(failure.0.starts_with(expected), "{failure}");
}

#[test]
fn snapshot_with_many_borrowed_values_round_trips() {
    let many = state(300_000);
    assert_eq!(
        SerdeSnapshot::<State>::read_from(&mut &written(many.clone())[..]),
        Ok(many)
    );
}

#[test]
fn read_with_huge_stated_length_fails_without_allocating() {
    let hostile = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f, 1, 2, 3];
    assert!(SerdeSnapshot::<String>::read_from(&mut &hostile[..]).is_err());
}

#[test]
fn read_io_error_is_reported() {
    struct Broken;
    impl Read for Broken {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::other("the disk is on fire"))
        }
    }
    let bytes = written("word".to_owned());
    let failure = SerdeSnapshot::<String>::read_from(&mut (&bytes[..3]).chain(Broken)).unwrap_err();
    assert_eq!(failure.0, "the disk is on fire");
    let failure = SerdeSnapshot::<u64>::read_from(&mut Broken).unwrap_err();
    assert_eq!(failure.0, "the disk is on fire");
}

#[test]
fn write_io_error_is_reported() {
    struct Full;
    impl Write for Full {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            Err(io::Error::other("the disk is full"))
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }
    let error = SerdeSnapshot("word".to_owned())
        .write_to(&mut Full)
        .unwrap_err();
    assert_eq!(error.to_string(), "the disk is full");
}

thread_local! {
    static READ: Cell<usize> = const { Cell::new(0) };
    static READ_BEFORE_THE_FIRST: Cell<Option<usize>> = const { Cell::new(None) };
}

/// A reader that adds the number of bytes read to `READ`.
struct Counted<R>(R);

impl<R: Read> Read for Counted<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let read = self.0.read(into)?;
        READ.set(READ.get() + read);
        Ok(read)
    }
}

/// A string that records in `READ_BEFORE_THE_FIRST` how many bytes were read before the first such
/// string was decoded.
#[derive(Serialize)]
struct PositionProbe(String);

impl<'de> Deserialize<'de> for PositionProbe {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        READ_BEFORE_THE_FIRST.set(READ_BEFORE_THE_FIRST.get().or(Some(READ.get())));
        String::deserialize(from).map(PositionProbe)
    }
}

#[test]
fn read_of_large_state_is_streamed() {
    let bytes = written(
        (0..1000)
            .map(|_| PositionProbe("x".repeat(1000)))
            .collect::<Vec<_>>(),
    );
    // Writing has called `deserialize` to learn the schema.
    READ_BEFORE_THE_FIRST.set(None);
    let read = SerdeSnapshot::<Vec<PositionProbe>>::read_from(&mut Counted(&bytes[..])).unwrap();
    assert_eq!((read.len(), READ.get()), (1000, bytes.len()));
    let before = READ_BEFORE_THE_FIRST.get().unwrap();
    assert!(
        before <= 16 << 10,
        "{before} of {} bytes were read at once",
        bytes.len()
    );
}
