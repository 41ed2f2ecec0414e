//! [`Source`]: a postcard input that streams from a reader.

use std::cell::{Cell, OnceCell};
use std::io::{self, Chain, Cursor, Read};

use postcard::Error;
use postcard::de_flavors::Flavor;

/// Number of bytes that are read ahead.
const BUFFER_BYTES: usize = 8 << 10;

/// A postcard input that streams from a reader. It has its own buffer, because the decoder takes
/// single bytes, and `BufReader` needs two calls for each.
pub(super) struct Source<'de> {
    from: &'de mut dyn Read,
    buffer: Vec<u8>,
    /// The position of the first byte in `buffer` that the decoder has not taken.
    next: usize,
    /// The free slot for the next bytes that the decoded type borrows.
    borrowed: &'de BorrowedBuffers,
    /// The I/O error, which the decoder's error type cannot carry.
    io_error: &'de Cell<Option<io::Error>>,
}

impl<'de> Source<'de> {
    pub(super) const fn new(
        from: &'de mut dyn Read,
        borrowed: &'de BorrowedBuffers,
        io_error: &'de Cell<Option<io::Error>>,
    ) -> Self {
        Self {
            from,
            buffer: Vec::new(),
            next: 0,
            borrowed,
            io_error,
        }
    }

    /// Takes the next `len` bytes.
    #[inline]
    fn take(&mut self, len: usize) -> postcard::Result<&[u8]> {
        if self.buffer.len() - self.next < len {
            self.refill(len)?;
        }
        let start = self.next;
        self.next += len;
        Ok(&self.buffer[start..self.next])
    }

    /// Reads until the buffer has `len` bytes to take. Allocates only for the bytes that exist,
    /// whatever length the input states.
    #[cold]
    #[inline(never)]
    fn refill(&mut self, len: usize) -> postcard::Result<()> {
        self.buffer.drain(..self.next);
        self.next = 0;
        let missing = len.max(BUFFER_BYTES) - self.buffer.len();
        let mut from = Read::take(&mut self.from, missing as u64);
        match from.read_to_end(&mut self.buffer) {
            Ok(_) if self.buffer.len() >= len => return Ok(()),
            Ok(_) => {}
            Err(error) => self.io_error.set(Some(error)),
        }
        Err(Error::DeserializeUnexpectedEnd)
    }
}

impl<'de> Flavor<'de> for Source<'de> {
    type Remainder = Chain<Cursor<Vec<u8>>, &'de mut dyn Read>;
    type Source = &'de mut dyn Read;

    #[inline]
    fn pop(&mut self) -> postcard::Result<u8> {
        if let Some(&byte) = self.buffer.get(self.next) {
            self.next += 1;
            return Ok(byte);
        }
        self.take(1).map(|bytes| bytes[0])
    }

    fn try_take_n(&mut self, len: usize) -> postcard::Result<&'de [u8]> {
        let (bytes, next) = self.borrowed.store(self.take(len)?.into());
        self.borrowed = next;
        Ok(bytes)
    }

    #[inline]
    fn try_take_n_temp<'a>(&'a mut self, len: usize) -> postcard::Result<&'a [u8]>
    where
        'de: 'a,
    {
        self.take(len)
    }

    fn finalize(mut self) -> postcard::Result<Self::Remainder> {
        self.buffer.drain(..self.next);
        Ok(Cursor::new(self.buffer).chain(self.from))
    }
}

/// A linked list of buffers that live as long as the decoder, for types that deserialize from
/// borrowed bytes.
#[derive(Default)]
pub(super) struct BorrowedBuffers(OnceCell<(Box<[u8]>, Box<BorrowedBuffers>)>);

impl BorrowedBuffers {
    /// Stores `bytes` in this slot, and returns a reference to them and the next slot. Called once
    /// per slot.
    fn store(&self, bytes: Box<[u8]>) -> (&[u8], &Self) {
        let (bytes, next) = self.0.get_or_init(|| (bytes, Box::default()));
        (bytes, next)
    }
}

impl Drop for BorrowedBuffers {
    /// Drops the list iteratively, because recursion could overflow the stack.
    fn drop(&mut self) {
        let mut next = self.0.take();
        while let Some((_, mut borrowed)) = next {
            next = borrowed.0.take();
        }
    }
}
