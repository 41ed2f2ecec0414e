//! [`Input`]: splits the standard input of `call` into commands.

use std::io::{self, BufRead, Cursor, Lines, Read};

use quorate_net::saved;
use serde::de::IgnoredAny;

use crate::commands::json;
use crate::json_text::depth_change;

/// The commands in a text, each with the number of its first line. A command ends with its line,
/// unless an object or an array is still open. A pipe is read only as far as needed.
pub(super) struct Input<'a> {
    lines: Lines<Box<dyn BufRead + 'a>>,
    /// The number of the last line that was read.
    number: u64,
}

impl<'a> Input<'a> {
    /// Reads text in UTF-8, or in UTF-16 with a byte order mark.
    pub(super) fn new(mut from: impl BufRead + 'a) -> io::Result<Self> {
        // These bytes begin the byte order marks of UTF-16, and never occur in UTF-8.
        let from: Box<dyn BufRead> = if matches!(from.fill_buf()?, [0xfe | 0xff, ..]) {
            let mut bytes = Vec::new();
            Read::read_to_end(&mut from, &mut bytes)?;
            let text = saved::text(&bytes).ok_or_else(|| io::Error::other("it is not text"))?;
            Box::new(Cursor::new(text.into_owned()))
        } else {
            Box::new(from)
        };
        Ok(Self {
            lines: from.lines(),
            number: 0,
        })
    }

    /// Appends lines to `text`, the first line of a command, until the command is complete.
    fn complete(&mut self, mut text: String) -> io::Result<String> {
        let is_cut_short = text.starts_with(['{', '['])
            && serde_json::from_str::<IgnoredAny>(&text).is_err_and(|error| error.is_eof());
        let mut depth = if is_cut_short { depth_change(&text) } else { 0 };
        while depth > 0
            && let Some(line) = self.lines.next().transpose()?
        {
            self.number += 1;
            depth += depth_change(&line);
            text.extend(["\n", &line]);
        }
        Ok(text)
    }
}

impl Iterator for Input<'_> {
    type Item = (u64, io::Result<String>);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            let line = self.lines.next()?.map(|line| json::trim(&line));
            self.number += 1;
            if !line.as_ref().is_ok_and(String::is_empty) {
                return Some((self.number, line.and_then(|line| self.complete(line))));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn commands(bytes: &[u8]) -> Vec<(u64, String)> {
        let input = Input::new(bytes).unwrap();
        input.map(|(line, text)| (line, text.unwrap())).collect()
    }

    #[test]
    fn indented_values_in_any_encoding_are_whole_commands() {
        let text = "\u{feff}a[b\r\n\r\n{\r\n  \"ü}\": [\r\n1]\r\n}\r\n{Add:1\r\n[\r\n";
        let expected = [
            (1, "a[b"),
            (3, "{\n  \"ü}\": [\n1]\n}"),
            (7, "{Add:1"),
            (8, "["),
        ];
        for bytes in [
            text.as_bytes().to_vec(),
            text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        ] {
            let expected = expected.map(|(line, text)| (line, text.to_owned()));
            assert_eq!(commands(&bytes), expected);
        }
        assert!(Input::new(&b"\xff\xfe\x01"[..]).is_err());
    }
}
