//! [`Layout`]: the names of the files in an archive.
//!
//! ```text
//! ARCHIVER                          the archiver's lock, with the ID of the archive
//! HEAD                              the last entry, and the time up to which the archive is complete
//! INDEX-CLUSTER.base                a backup of the state after the entry INDEX
//! START/FIRST-LAST-TIME.entries     the entries FIRST to LAST
//! ```
//!
//! Every other name is ignored.

use std::collections::VecDeque;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use quorate_consensus_api::{ClusterId, Index, LogTime, wire};

/// The name of the archiver's lock file.
pub(super) const LOCK: &str = "ARCHIVER";
/// Number of indexes at which the files of one subdirectory may begin. It limits the size of a
/// listing. A file has fewer entries than this.
pub(super) const DIRECTORY_ENTRIES: u64 = 100_000;
/// Width of the indexes in names, with which the names sort in the order of the log.
const INDEX_DIGITS: usize = 20;

/// The entries of a file, as its name states them.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Span {
    pub(super) first: Index,
    pub(super) last: Index,
    /// The highest log time up to `last`.
    pub(super) time: LogTime,
}

wire!(Span { first, last, time });

impl Span {
    pub(super) fn contains(&self, index: Index) -> bool {
        (self.first..=self.last).contains(&index)
    }

    pub(super) fn name(&self) -> String {
        let Self { first, last, time } = self;
        format!(
            "{:0INDEX_DIGITS$}-{:0INDEX_DIGITS$}-{}.entries",
            first.0, last.0, time.0
        )
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let (first, rest) = name.strip_suffix(".entries")?.split_once('-')?;
        let (last, time) = rest.split_once('-')?;
        let span = Self {
            first: parse_index(first)?,
            last: parse_index(last)?,
            time: LogTime(time.parse().ok()?),
        };
        (Index::ZERO < span.first && span.first <= span.last && span.name() == name).then_some(span)
    }
}

/// Parses an index that has a successor.
fn parse_index(text: &str) -> Option<Index> {
    let is_number = text.len() == INDEX_DIGITS && text.bytes().all(|byte| byte.is_ascii_digit());
    let index = text.parse().ok()?;
    (is_number && index < u64::MAX).then_some(Index(index))
}

/// Returns the index and the cluster in the name of a base.
pub(super) fn parse_base(name: &str) -> Option<(Index, ClusterId)> {
    let (index, id) = name.strip_suffix(".base")?.split_once('-')?;
    let cluster = ClusterId(u128::from_str_radix(id, 16).ok()?.to_be_bytes());
    (cluster.to_string() == id).then_some((parse_index(index)?, cluster))
}

/// Returns the first index of the subdirectory for a file that begins at `first`.
const fn directory_of(first: Index) -> Index {
    Index(first.0 - first.0 % DIRECTORY_ENTRIES)
}

/// Returns whether `root` has a base or the lock file.
pub(super) fn is_archive(root: &Path) -> bool {
    root.join(LOCK).is_file() || list(root, parse_base).is_ok_and(|bases| !bases.is_empty())
}

/// Returns the sorted values of the names in `directory` that `parse` accepts.
fn list<T: Ord>(directory: &Path, parse: fn(&str) -> Option<T>) -> io::Result<Vec<T>> {
    let mut found = Vec::new();
    for file in fs::read_dir(directory)? {
        found.extend(file?.file_name().to_str().and_then(parse));
    }
    found.sort_unstable();
    Ok(found)
}

/// Returns the message for a failed `operation`, such as "read", on `path`.
pub(super) fn cannot(operation: &str, path: &Path) -> impl FnOnce(io::Error) -> String {
    move |error| format!("cannot {operation} {}: {error}", path.display())
}

/// The directory and the cluster of an archive, which determine the paths of its files.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) root: PathBuf,
    pub(super) cluster: ClusterId,
}

impl Layout {
    /// Returns the layout of the archive in `root`, and the indexes of its bases in ascending order.
    /// Returns `None` if there is no base.
    pub(super) fn find(root: &Path) -> Result<Option<(Self, Vec<Index>)>, String> {
        let bases = list(root, parse_base).map_err(cannot("list", root))?;
        let Some(&(_, cluster)) = bases.first() else {
            return Ok(None);
        };
        if let Some((_, other)) = bases.iter().find(|(_, id)| *id != cluster) {
            return Err(format!(
                "{} has bases of the cluster IDs {cluster} and {other}; copy the archive of each cluster into its own directory",
                root.display()
            ));
        }
        let root = root.to_owned();
        let indexes = bases.into_iter().map(|(index, _)| index).collect();
        Ok(Some((Self { root, cluster }, indexes)))
    }

    pub(super) fn base(&self, index: Index) -> PathBuf {
        let name = format!("{:0INDEX_DIGITS$}-{}.base", index.0, self.cluster);
        self.root.join(name)
    }

    /// Returns the subdirectory for a file that begins at `first`.
    pub(super) fn directory(&self, first: Index) -> PathBuf {
        let name = format!("{:0INDEX_DIGITS$}", directory_of(first).0);
        self.root.join(name)
    }

    pub(super) fn entries(&self, span: &Span) -> PathBuf {
        self.directory(span.first).join(span.name())
    }

    /// Returns the first index of each subdirectory, in ascending order.
    pub(super) fn directories(&self) -> Result<Vec<Index>, String> {
        let parse = |name: &str| parse_index(name).filter(|start| directory_of(*start) == *start);
        list(&self.root, parse).map_err(cannot("list", &self.root))
    }

    /// Returns the files in the subdirectory `start`, in ascending order.
    pub(super) fn spans_in(&self, start: Index) -> Result<Vec<Span>, String> {
        let directory = self.directory(start);
        let mut spans = match list(&directory, Span::parse) {
            // The archiver has just pruned it.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(cannot("list", &directory))?,
        };
        spans.retain(|span| directory_of(span.first) == start);
        Ok(spans)
    }

    /// Returns the highest index that any file of entries has.
    pub(super) fn last_entry(&self) -> Result<Option<Index>, String> {
        for start in self.directories()?.into_iter().rev() {
            if let Some(last) = self.spans_in(start)?.iter().map(|span| span.last).max() {
                return Ok(Some(last));
            }
        }
        Ok(None)
    }

    /// Returns the files with the entry `from` or later entries.
    pub(super) fn spans(&self, from: Index) -> Result<Spans, String> {
        let earliest = directory_of(from).0.saturating_sub(DIRECTORY_ENTRIES);
        let mut directories = self.directories()?;
        directories.retain(|start| start.0 >= earliest);
        Ok(Spans {
            layout: self.clone(),
            from,
            directories: directories.into(),
            listed: VecDeque::new(),
        })
    }
}

/// The files of entries, in ascending order of their first index. Holds the names of one
/// subdirectory at a time.
///
/// Files may overlap, because two archivers may have continued the same copy of an archive.
#[derive(Debug)]
pub(super) struct Spans {
    layout: Layout,
    from: Index,
    directories: VecDeque<Index>,
    listed: VecDeque<Span>,
}

impl Spans {
    /// Takes the next file, unless it begins after `first_max`.
    pub(super) fn next_upto(&mut self, first_max: Index) -> Result<Option<Span>, String> {
        while self.listed.is_empty()
            && let Some(start) = self.directories.pop_front()
        {
            self.listed = self.layout.spans_in(start)?.into();
            self.listed.retain(|span| span.last >= self.from);
        }
        match self.listed.front() {
            Some(span) if span.first <= first_max => Ok(self.listed.pop_front()),
            _ => Ok(None),
        }
    }

    /// Takes the next file.
    pub(super) fn next(&mut self) -> Result<Option<Span>, String> {
        self.next_upto(Index(u64::MAX))
    }
}
