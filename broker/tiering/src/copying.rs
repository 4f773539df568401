//! Copying the next records, and putting the list that follows in force.
//!
//! Owns: the order of things: announced, stored, listed, in force. Never: what is due (`ottla-remote` says
//! so). Invariant: each object of a step is written with the same bytes whenever it is tried again, so that
//! an attempt that was believed lost cannot spoil a later one.

use bytes::Bytes;
use futures_util::future::join_all;
use ottla_protocol::model::Timestamp;
use ottla_remote::list::Segment;
use ottla_remote::note::{NextList, Oldest, Step, Work};
use ottla_remote::plan::LocalSegment;
use ottla_remote::{List, ObjectKind, Totals, names};

use crate::current::Current;
use crate::failure::Failure;
use crate::leavings::read_until;
use crate::lists::Lists;
use crate::rules::Rules;
use crate::sealing::Sealing;
use crate::tools::Tools;
use crate::upload::{Uploaded, check_length, upload};

/// A step that this task has announced, and how far it is.
#[derive(Debug)]
pub(crate) struct Attempt {
    pub(crate) step: Step,
    /// Of a copy that is encrypted, once it has begun.
    sealing: Option<Sealing>,
    /// Of a copy, once its log is stored.
    uploaded: Option<Uploaded>,
    /// Once it is known what the next list says.
    ready: Option<Ready>,
}

/// A list that only has to be stored and put in force.
#[derive(Debug)]
pub(crate) struct Ready {
    pub(crate) next: NextList,
    pub(crate) list: Bytes,
    /// Stored under the step's id.
    pub(crate) page: Option<Bytes>,
}

impl Attempt {
    /// Makes it known that objects with a new id are about to be written.
    pub(crate) async fn announce(
        tools: &Tools,
        current: &mut Current,
        work: Work,
    ) -> Result<Self, Failure> {
        let id = tools.random.next_uuid();
        let step = Step { generation: current.next_generation(), id, work };
        current.note.step = Some(step);
        current.set().await?;
        Ok(Self { step, sealing: None, uploaded: None, ready: None })
    }

    /// As [`Self::announce`], for a list that is known already. `ready` is given the step that names it.
    pub(crate) async fn announce_list(
        tools: &Tools,
        current: &mut Current,
        work: Work,
        ready: impl FnOnce(Step) -> Ready,
    ) -> Result<Self, Failure> {
        let mut attempt = Self::announce(tools, current, work).await?;
        attempt.ready = Some(ready(attempt.step));
        Ok(attempt)
    }

    /// Goes on where it was left, to the end: then the new list holds.
    pub(crate) async fn finish(
        &mut self,
        tools: &Tools,
        current: &mut Current,
    ) -> Result<(), Failure> {
        if let Work::Copy { base, from, to } = self.step.work
            && self.ready.is_none()
        {
            if self.uploaded.is_none() {
                let offsets = [base, from, to];
                if self.sealing.is_none() {
                    self.sealing = Sealing::begin(tools).await?;
                }
                let sealing = self.sealing.as_ref();
                self.uploaded = Some(upload(tools, current, self.step, offsets, sealing).await?);
            }
            if let Some(uploaded) = &self.uploaded {
                store_rest(tools, uploaded).await?;
                self.ready = Some(listed(tools, current, self.step, &uploaded.segment).await?);
            }
        }
        let Some(ready) = &self.ready else { return Ok(()) };
        self.put_lists(tools, current, ready).await?;
        self.verify(tools, current, ready).await?;
        if let Work::Copy { to, .. } = self.step.work {
            current.copied = to;
        }
        current.note.take_list(ready.next.clone(), read_until(tools.wall()));
        current.set().await
    }

    /// The last check before the mark lets replicas delete their local copy. Earlier objects of the step may
    /// have been written long ago, or to a folder that is no longer mounted.
    async fn verify(&self, tools: &Tools, current: &Current, ready: &Ready) -> Result<(), Failure> {
        tools.store.verify().await?;
        let mut objects = Vec::new();
        if let Some(Uploaded { segment, log_bytes, indexes, manifest }) = &self.uploaded {
            objects.push((segment.name(ObjectKind::Log), *log_bytes));
            objects.push((segment.name(ObjectKind::Indexes), indexes.len() as u64));
            objects.push((segment.name(ObjectKind::Manifest), manifest.len() as u64));
        }
        let (topic_id, partition) = (current.topic_id(), current.partition());
        let page =
            |page: &Bytes| (names::page(topic_id, partition, self.step.id), page.len() as u64);
        objects.extend(ready.page.as_ref().map(page));
        let list = |id| (names::list(topic_id, partition, id), ready.list.len() as u64);
        objects.extend(ready.next.id.map(list));
        let checks = objects.into_iter().map(|(name, bytes)| check_length(tools, name, bytes));
        match join_all(checks).await.into_iter().collect() {
            Err(Failure::Length { name, .. }) => Err(Failure::Vanished(name)),
            checked => checked,
        }
    }

    async fn put_lists(
        &self,
        tools: &Tools,
        current: &Current,
        ready: &Ready,
    ) -> Result<(), Failure> {
        let (topic_id, partition) = (current.topic_id(), current.partition());
        if let Some(page) = &ready.page {
            let name = names::page(topic_id, partition, self.step.id);
            put(tools, name, page).await?;
        }
        if let Some(id) = ready.next.id {
            put(tools, names::list(topic_id, partition, id), &ready.list).await?;
        }
        Ok(())
    }
}

async fn put(tools: &Tools, name: String, bytes: &Bytes) -> Result<(), Failure> {
    tools.store.put_small(&name, bytes.clone()).await?;
    check_length(tools, name, bytes.len() as u64).await
}

/// The indexes, and then the manifest, with which the segment is whole.
async fn store_rest(tools: &Tools, uploaded: &Uploaded) -> Result<(), Failure> {
    let Uploaded { segment, indexes, manifest, .. } = uploaded;
    put(tools, segment.name(ObjectKind::Indexes), indexes).await?;
    put(tools, segment.name(ObjectKind::Manifest), manifest).await
}

/// The list with one segment more.
async fn listed(
    tools: &Tools,
    current: &Current,
    step: Step,
    segment: &Segment,
) -> Result<Ready, Failure> {
    let lists = Lists {
        store: &*tools.store,
        topic_id: current.topic_id(),
        partition: current.partition(),
    };
    let mut list = match current.note.list {
        Some(id) => lists.list(id).await?,
        None => List { start: segment.from, ..List::default() },
    };
    let page = list.push(segment.clone(), step.id)?;
    let before = current.note.totals;
    let totals = Totals {
        segments: before.segments.saturating_add(1),
        bytes: before.bytes.saturating_add(segment.bytes),
        max_timestamp: before.max_timestamp.max(segment.max_timestamp),
    };
    let oldest = current.note.oldest.unwrap_or_else(|| oldest(segment));
    let next = NextList { id: Some(step.list()), totals, oldest: Some(oldest), pages: Vec::new() };
    Ok(Ready { next, list: list.encode(), page: page.map(|page| page.encode()) })
}

pub(crate) const fn oldest(segment: &Segment) -> Oldest {
    Oldest { to: segment.to, bytes: segment.bytes, max_timestamp: segment.max_timestamp }
}

/// Whether something is to be copied now.
pub(crate) fn is_copy_due(current: &Current, rules: &Rules, now: Timestamp) -> bool {
    current.note.can_have_room() && next_segment(current, rules, now).is_some()
}

fn next_segment(current: &Current, rules: &Rules, now: Timestamp) -> Option<LocalSegment> {
    let local = |range: &ottla_storage::ClosedRange| LocalSegment {
        from: range.from,
        to: range.to,
        bytes: range.bytes,
        max_timestamp: range.max_timestamp,
    };
    let closed: Vec<_> = current.source.closed.iter().map(local).collect();
    rules.copy.as_ref()?.next(&closed, current.source.bytes, now)
}

/// What is to be copied next, with the mark's start moved where records are gone that nobody copied.
pub(crate) fn next_copy(current: &mut Current, rules: &Rules, now: Timestamp) -> Option<Work> {
    let next = next_segment(current, rules, now)?;
    let from = current.source.from;
    if from > current.copied {
        if current.start < current.copied {
            let partition = current.led.name();
            let (lost, copied) = (from.since(current.copied), current.copied);
            tracing::error!(
                %partition, %copied, %from,
                "{lost} offsets are neither in the store nor on this disk; what lies before them cannot be \
                 read any more"
            );
        }
        current.start = current.start.max(from);
        current.copied = from;
    }
    Some(Work::Copy { base: next.from, from: from.max(next.from), to: next.to })
}
