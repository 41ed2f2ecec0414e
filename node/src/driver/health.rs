//! [`HealthMonitor`]: starts a node's health checks, periodically and on request, and collects the
//! findings of its parts.

use std::mem;
use std::sync::Weak;

use quorate_consensus_api::health::Findings;
use quorate_consensus_api::{Engine, LogStorage, LogTime, Time};
use quorate_replica::{Health, MemberReport, Replica, Status};
use tokio::sync::oneshot;

use crate::driver::Driver;
use crate::driver::status_publisher::status_of;
use crate::handle::request::{HealthCheckFn, HealthRequest};

/// The schedule of a node's health checks, and the callers that wait for a result.
pub(crate) struct HealthMonitor {
    /// The time of the next check.
    check_at: Time,
    /// The checks that the service has added.
    service_checks: Vec<Weak<HealthCheckFn>>,
    /// The callers that wait for the check in progress.
    waiting: Vec<oneshot::Sender<Health>>,
    /// The callers that wait for the next check, because the check in progress may have reports
    /// from before their call.
    queued: Vec<oneshot::Sender<Health>>,
    is_checking: bool,
}

impl HealthMonitor {
    pub(crate) const fn new(check_at: Time) -> Self {
        Self {
            check_at,
            service_checks: Vec::new(),
            waiting: Vec::new(),
            queued: Vec::new(),
            is_checking: false,
        }
    }

    /// Returns the time at which the next check starts.
    const fn start_at(&self) -> Time {
        if self.is_checking {
            Time::MAX
        } else {
            self.check_at
        }
    }
}

/// Returns the time of the periodic check after `now`. A group of a host has no periodic checks, so
/// that it can quiesce.
pub(super) fn next_periodic_check<E: Engine, P, R>(replica: &Replica<E, P, R>, now: Time) -> Time {
    let interval = replica.config().health_interval;
    if interval.is_zero() || replica.is_hosted() {
        Time::MAX
    } else {
        now + interval
    }
}

impl<E: Engine> Driver<E> {
    /// Returns the time at which [`check_health`](Self::check_health) has work.
    #[inline]
    pub(super) fn health_deadline(&self) -> Time {
        self.replica.health_deadline().min(self.health.start_at())
    }

    #[cold]
    pub(super) fn take_health_request(&mut self, now: Time, request: HealthRequest) {
        match request {
            HealthRequest::Cluster(response) => {
                self.health.queued.retain(|caller| !caller.is_closed());
                self.health.queued.push(response);
                self.health.check_at = now;
            }
            // The caller may have stopped waiting.
            HealthRequest::Own(response) => {
                let (_status, report) = self.own_report(now, self.wall.at(now));
                drop(response.send(report));
            }
            HealthRequest::IsImpaired(response) => {
                let _ = response.send(self.replica.is_impaired());
            }
            HealthRequest::ReportArchive(reported) => {
                let (report, progress) = *reported;
                self.replica.record_archive(now, report, progress);
            }
            HealthRequest::ForgetArchives => self.replica.forget_archives(),
            HealthRequest::ReportOutbox(report) => {
                self.metrics.outbox_reported(&report);
                self.replica.record_outbox(now, report);
                // A quiescent group may have no further event.
                self.publish_gauges(now);
            }
            HealthRequest::AddCheck(check) => {
                self.health
                    .service_checks
                    .retain(|check| check.strong_count() > 0);
                self.health.service_checks.push(check);
            }
        }
    }

    /// Starts a check that is due, responds to the queries of other members, and delivers the
    /// result of a check that has ended.
    #[cold]
    pub(super) fn check_health(&mut self, now: Time, wall: LogTime) {
        if now >= self.health.start_at() {
            self.replica.start_health_check(now);
            self.health.is_checking = true;
            self.health.check_at = next_periodic_check(&self.replica, now);
            self.health.waiting = mem::take(&mut self.health.queued);
        }
        let (status, report) = self.own_report(now, wall);
        if let Some(health) = self.replica.advance_health(now, &status, report) {
            self.health.is_checking = false;
            if !self.replica.is_hosted() {
                self.metrics.set_health(&health);
            }
            for caller in self.health.waiting.drain(..) {
                // The caller may have stopped waiting.
                let _ = caller.send(health.clone());
            }
        }
    }

    /// Passes the conditions of a group's outbox and timers to the health checks of group 0.
    pub(super) fn share_conditions(&mut self, now: Time) {
        if let Some(hosted) = &mut self.hosted
            && self.replica.is_hosted()
        {
            hosted.conditions.set(self.replica.service_conditions(now));
        }
    }

    /// Returns this node's status, and its report with the findings of all its parts.
    fn own_report(&mut self, now: Time, wall: LogTime) -> (Status, MemberReport) {
        let mut findings = Findings::default();
        self.log.check_health(&mut findings);
        if let Some(disk) = &self.disk_reads {
            disk.check_health(&mut findings);
        }
        self.replica.check_state(&mut findings);
        self.transport.check_health(&mut findings);
        for check in self.health.service_checks.iter().filter_map(Weak::upgrade) {
            check(&mut findings);
        }
        if let Some(hosted) = &self.hosted
            && !self.replica.is_hosted()
        {
            let node = self.replica.identity().node;
            findings
                .conditions
                .extend(hosted.conditions.of_all_groups(node));
        }
        let connections = match &self.hosted {
            Some(hosted) => hosted.host_connections(),
            None => self.transport.peers(),
        };
        let mut status = status_of(&self.replica, connections);
        status
            .connections
            .retain(|connection| status.membership.contains(connection.peer));
        let mut report = self.replica.health_report(now, wall, &status, findings);
        report.address = self.transport.advertised_address();
        (status, report)
    }
}
