//! [`Uploads`]: a service whose commands need an ID from an earlier response.

use std::collections::BTreeMap;

use quorate::machine::LogTime;
use quorate::{ApplyContext, StateMachine, snapshot_with_serde};
use serde::{Deserialize, Serialize};

/// The time after which an upload expires, in milliseconds.
const LIFETIME_MILLIS: u64 = 3000;

/// The log time, the index and the offset of the command that began an upload.
pub(crate) type UploadId = (u64, u64, u32);

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Command {
    Begin,
    AddPart(UploadId),
    Complete(UploadId),
    Abort(UploadId),
    /// The command of the timer.
    Expire(UploadId),
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Done {
    Begun(UploadId),
    Added,
    Completed,
    Removed,
}

#[derive(PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Refusal {
    NotFound,
    NoParts,
}

pub(crate) type Response = Result<Done, Refusal>;

/// The open uploads.
#[derive(Clone, Default, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Uploads {
    /// The number of parts of each upload.
    parts: BTreeMap<UploadId, u64>,
    /// Whether the completion of an upload without parts panics.
    is_flawed: bool,
}

impl Uploads {
    pub(crate) fn flawed() -> Self {
        Self {
            is_flawed: true,
            ..Self::default()
        }
    }
}

impl StateMachine for Uploads {
    type Command = Command;
    type Response = Response;

    fn apply(&mut self, at: ApplyContext, command: Command) -> Response {
        match command {
            Command::Begin => {
                let id = (at.time.0, at.index.0, at.offset);
                self.parts.insert(id, 0);
                Ok(Done::Begun(id))
            }
            Command::AddPart(id) => {
                *self.parts.get_mut(&id).ok_or(Refusal::NotFound)? += 1;
                Ok(Done::Added)
            }
            Command::Complete(id) => match self.parts.remove(&id) {
                None => Err(Refusal::NotFound),
                Some(0) if self.is_flawed => panic!("the upload has no first part"),
                Some(0) => Err(Refusal::NoParts),
                Some(_) => Ok(Done::Completed),
            },
            Command::Abort(id) | Command::Expire(id) => {
                self.parts.remove(&id).ok_or(Refusal::NotFound)?;
                Ok(Done::Removed)
            }
        }
    }

    fn next_timer(&self) -> Option<(LogTime, Command)> {
        let id = *self.parts.keys().next()?;
        Some((LogTime(id.0 + LIFETIME_MILLIS), Command::Expire(id)))
    }

    snapshot_with_serde!(nonblocking);
}
