//! The progress of an upgrade in a [`Health`], and the encoding of the fields that it needs.
//!
//! Those fields are appended to the encoding of the other fields.

use crate::health::{Contact, Health, MemberHealth, MemberReport};

/// A member's agreed version and its option `manual_finalize`.
type UpgradeFields = (u32, bool);

impl MemberReport {
    fn upgrade_fields(&self) -> Option<UpgradeFields> {
        Some((self.agreed_version?, self.manual_finalize))
    }

    fn set_upgrade_fields(&mut self, fields: Option<UpgradeFields>) {
        if let Some((agreed, is_manual)) = fields {
            self.agreed_version = Some(agreed);
            self.manual_finalize = is_manual;
        }
    }

    /// Appends the fields about upgrades to the encoded report.
    pub(super) fn append_upgrade(&self, mut encoded: Vec<u8>) -> Vec<u8> {
        encoded.extend(postcard::to_stdvec(&self.upgrade_fields()).unwrap_or_default());
        encoded
    }

    /// Adds the fields about upgrades from the bytes after the encoded report, if they have them.
    /// Also returns the bytes after those fields.
    pub(super) fn with_upgrade(mut self, rest: &[u8]) -> (Self, &[u8]) {
        let (fields, rest) = postcard::take_from_bytes(rest).unwrap_or_default();
        self.set_upgrade_fields(fields);
        (self, rest)
    }
}

impl Health {
    /// Returns the agreed version of the state machine. Returns `None` if no member has
    /// reported it.
    pub fn agreed_version(&self) -> Option<u32> {
        self.reports()
            .filter_map(|report| report.agreed_version)
            .max()
    }

    /// Returns the highest version of the state machine that a responding member runs.
    pub fn newest_version(&self) -> u32 {
        self.reports()
            .map(|report| report.machine_version)
            .max()
            .unwrap_or(0)
    }

    /// Checks that every member, including the learners, has responded and runs at least `version`
    /// of the state machine.
    ///
    /// # Errors
    /// A message that names the other members, and the remedy for each.
    pub fn can_finalize(&self, version: u32) -> Result<(), String> {
        let obstacle = |member: &MemberHealth| {
            let node = member.node;
            match member.report().filter(|report| report.version.is_some()) {
                Some(report) if report.machine_version >= version => None,
                Some(report) => Some(format!(
                    "node {node} runs version {}; upgrade it first",
                    report.machine_version
                )),
                None => Some(format!(
                    "node {node} has not reported which version it runs; start, upgrade or remove it"
                )),
            }
        };
        let obstacles: Vec<String> = self.members.iter().filter_map(obstacle).collect();
        if obstacles.is_empty() {
            Ok(())
        } else {
            Err(obstacles.join("; "))
        }
    }

    /// Appends each member's fields about upgrades to the encoded health.
    pub(super) fn append_upgrade(&self, mut encoded: Vec<u8>) -> Vec<u8> {
        let fields: Vec<Option<UpgradeFields>> = self
            .members
            .iter()
            .map(|member| member.report()?.upgrade_fields())
            .collect();
        encoded.extend(postcard::to_stdvec(&fields).unwrap_or_default());
        encoded
    }

    /// Adds the fields about upgrades from the bytes after the encoded health, if they have them.
    /// Also returns the bytes after those fields.
    pub(super) fn with_upgrade(mut self, rest: &[u8]) -> (Self, &[u8]) {
        let (fields, rest) =
            postcard::take_from_bytes::<Vec<Option<UpgradeFields>>>(rest).unwrap_or_default();
        for (member, fields) in self.members.iter_mut().zip(fields) {
            if let Contact::Reported(report) = &mut member.contact {
                report.set_upgrade_fields(fields);
            }
        }
        (self, rest)
    }
}
