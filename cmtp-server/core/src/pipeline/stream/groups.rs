//! The part of a stream in which the service is quicker than one commit for each segment.
//!
//! Up to eight segments share a commit. While the journal syncs one group, the previous one is sent, and
//! the next one is hashed and encrypted.

use std::future::pending;
use std::mem;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use cmtp_client_core::in_process::SealedPart;
use cmtp_server_store::journal::JournalError;
use futures::FutureExt;
use tokio::time::{Instant, sleep};

use crate::pipeline::fault::Fault;
use crate::pipeline::response::{ResponseBuilder, SegmentGroup};
use crate::pipeline::stream::cuts::Cuts;
use crate::pipeline::stream::{
    GATHER_INTERVAL, GONE, OVER_QUOTA, SEGMENT, SegmentSource, StreamEnd,
};

/// Sends groups of segments for as long as they fill up.
pub(super) struct GroupSender<'a, 'r> {
    response: &'a mut ResponseBuilder<'r>,
    source: &'a mut SegmentSource,
    cuts: &'a Cuts<'a>,
    /// The number of segments that the stream may still have.
    left: &'a mut u64,
    /// Segments that are durable, and have not been sent.
    unsent: Vec<SealedPart>,
    /// Once it is set, no further group is journalled.
    cut: Option<StreamEnd>,
    is_caller_slow: bool,
}

/// The reason that a stream has stopped sending groups. All durable segments have been sent.
pub(super) enum Groups {
    End(StreamEnd),
    /// The service did not fill a group in time.
    SlowService,
    /// The caller would keep the memory of groups for a long time, and gain nothing.
    SlowCaller,
}

impl<'a, 'r> GroupSender<'a, 'r> {
    pub(super) const fn new(
        response: &'a mut ResponseBuilder<'r>,
        source: &'a mut SegmentSource,
        cuts: &'a Cuts<'a>,
        left: &'a mut u64,
    ) -> Self {
        Self { response, source, cuts, left, unsent: Vec::new(), cut: None, is_caller_slow: false }
    }

    /// Sends the segment `first` and those after it. `sealed` is the time of the last seal.
    pub(super) async fn send(mut self, first: Bytes, mut sealed: Instant) -> Result<Groups, Fault> {
        let mut group = self.response.start_group(None);
        self.add(&mut group, first)?;
        let mut is_quick = true;
        while is_quick && self.cut.is_none() {
            if group.len() < GROUP {
                // Durable segments must not wait for the service.
                self.send_durable().await?;
                self.gather(&mut group, sealed + GATHER_INTERVAL).await?;
            }
            self.check_cuts();
            if group.len() == 0 || self.cut.is_some() {
                break;
            }
            sealed = Instant::now();
            is_quick = group.len() == GROUP && !self.is_caller_slow;
            group = self.record(group, is_quick).await?;
            is_quick &= !self.is_caller_slow || group.len() > 0;
            // [JRN-21] The quota also applies to a stream that has started.
            if self.response.over_quota().is_some() {
                self.cut.get_or_insert(StreamEnd::Cut(OVER_QUOTA));
            }
        }
        // Only a cut leaves segments here, which no entry has and no caller gets.
        drop(group);
        self.send_durable().await?;
        Ok(match self.cut.or_else(|| self.source.take_end()) {
            Some(end) => Groups::End(end),
            None if self.is_caller_slow => Groups::SlowCaller,
            None => Groups::SlowService,
        })
    }

    /// Journals `group`, and returns the next one, which is started meanwhile if `reads_ahead`.
    async fn record(
        &mut self,
        mut group: SegmentGroup,
        reads_ahead: bool,
    ) -> Result<SegmentGroup, Fault> {
        let mut recording = pin!(self.response.submit_group(&mut group));
        self.send_durable().await?;
        let mut next = self.response.start_group(Some(&group));
        let reads_ahead = reads_ahead && !self.is_caller_slow;
        let mut recorded = tokio::select! {
            biased;
            recorded = &mut recording => recorded,
            fault = self.read_ahead(&mut next), if reads_ahead => return Err(fault),
        };
        while matches!(recorded, Err(JournalError::OtherKey)) {
            self.response.rebuild_group(&mut group, None)?;
            self.response.rebuild_group(&mut next, Some(&group))?;
            recorded = self.response.submit_group(&mut group).await;
        }
        self.unsent = self.response.accept_group(group, recorded?);
        Ok(next)
    }

    /// Adds the bytes that arrive by `until` to `group`.
    async fn gather(&mut self, group: &mut SegmentGroup, until: Instant) -> Result<(), Fault> {
        while self.has_room(group) {
            let body = self.source.gather(until).await;
            if !self.add(group, body)? {
                break;
            }
        }
        Ok(())
    }

    /// Adds whole segments to `group`. Returns only if that fails. Cancel safe.
    async fn read_ahead(&mut self, group: &mut SegmentGroup) -> Fault {
        while self.has_room(group) {
            let body = self.source.whole_segment().await;
            match self.add(group, body) {
                Ok(true) => {}
                Ok(false) => break,
                Err(fault) => return fault,
            }
        }
        pending().await
    }

    fn has_room(&self, group: &SegmentGroup) -> bool {
        group.len() < GROUP && *self.left > 0 && self.cut.is_none()
    }

    /// Adds a segment unless it is empty, and returns whether it is a full one.
    fn add(&mut self, group: &mut SegmentGroup, body: Bytes) -> Result<bool, Fault> {
        let length = body.len();
        if length > 0 {
            self.response.add_segment(group, body)?;
            *self.left -= 1;
        }
        Ok(length == SEGMENT)
    }

    fn check_cuts(&mut self) {
        if self.cut.is_none() {
            let gone = self.response.outlet.stopped();
            self.cut = self.cuts.first(gone, self.cuts.caller_rights.lapsed()).now_or_never();
        }
    }

    /// [QUI-25] Sends the durable segments, each with its interim seal.
    async fn send_durable(&mut self) -> Result<(), Fault> {
        if self.unsent.is_empty() {
            return Ok(());
        }
        let started = Instant::now();
        let is_in_node = self.response.outlet.in_node().is_some();
        let sending = async {
            for part in mem::take(&mut self.unsent) {
                self.response.outlet.send(part).await?;
            }
            Ok(())
        };
        let revoked = async {
            let why = self.cuts.caller_rights.lapsed().await;
            // A caller that has stopped reading must not keep the service's connection.
            self.source.close(why.into());
            self.cut.get_or_insert(why.into());
            // A caller over QUIC needs every segment to verify the final seal.
            if is_in_node { sleep(SLOW_CALLER).await } else { pending().await }
        };
        let sent = tokio::select! {
            biased;
            sent = sending => sent,
            // [ERA-12] An erasure waits for this call.
            () = revoked => {
                self.response.outlet.give_up();
                return Ok(());
            }
        };
        self.is_caller_slow |= started.elapsed() > SLOW_CALLER;
        match sent {
            // The journal has the sealed part, so it must also record the end.
            Err(Fault::Gone | Fault::Timeout) => {
                self.cut.get_or_insert(StreamEnd::Cut(GONE));
            }
            sent => sent?,
        }
        Ok(())
    }
}

/// Segments in one commit. At 2 ms for a sync, one download then reaches 250 MB/s.
const GROUP: usize = 8;
/// [LIM-10] The bytes of two groups, each in clear and encrypted.
pub(super) const GROUP_MEMORY: u64 = 4 * (GROUP * SEGMENT) as u64;
/// A caller that takes this long for one group reads no faster than single segments are journalled.
const SLOW_CALLER: Duration = Duration::from_secs(1);
