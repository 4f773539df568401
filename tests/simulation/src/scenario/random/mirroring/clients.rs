//! The clients of a mirror topic: producers on the source, and a client that has moved to the cluster too early.
//!
//! No batch is retried: the source's log, and not what was sent to it, says what the copy must hold.

use std::io::{self, ErrorKind};
use std::rc::Rc;
use std::time::Duration;

use ottla_protocol::ErrorCode;

use super::{PARTITIONS_MAX, Topic, source};
use crate::client::{self, Connection, Producer, Target};
use crate::scenario::random::admin::{TIMEOUT, View, check_code};
use crate::scenario::random::clients::{follow_leaders, new_producer};
use crate::scenario::random::world::{World, now, sleep};
use crate::transactions::{
    CoordinatorType, Protocol, RequestError, TransactionResult, TransactionalProducer,
};

/// A promotion waits for two seconds without a write, so it must include one that follows this soon.
const PROMISED_WITHIN: u64 = 1_800;

struct SourceProducer {
    producer: Producer,
    is_transactional: bool,
    sequences: [i32; PARTITIONS_MAX],
}

impl SourceProducer {
    const fn new(producer: Producer, is_transactional: bool) -> Self {
        Self { producer, is_transactional, sequences: [0; PARTITIONS_MAX] }
    }

    const fn identity(&self, topic: &Topic) -> TransactionalProducer<'static> {
        TransactionalProducer { id: topic.name, producer: self.producer, protocol: Protocol::V2 }
    }

    async fn write(
        &mut self,
        world: &World,
        topic: &Topic,
        via: &mut Connection,
    ) -> Result<(), RequestError> {
        let source =
            &world.mirror.as_ref().ok_or_else(|| io::Error::from(ErrorKind::NotFound))?.source;
        let (to, sent_at) = (topic.pick_target(world), now());
        let index = to.partition.unsigned_abs() as usize;
        let gap = world.pick(&[0, 0, 1, 1, 2, 5]).filter(|_| !topic.is_compacted).unwrap_or(0);
        let count = gap + world.pick(&[1, 2, 3]).unwrap_or(1);
        let values: Vec<_> = (0..count).map(|_| world.next_value()).collect();
        let encode = match self.is_transactional {
            true => client::encode_transactional_batch,
            false => client::encode_with_any_codec,
        };
        let batch = source.with_gap(gap, |first| {
            let sequence = self.sequences[index] + i32::from(first);
            encode(to, &values[first.into()..], self.producer, sequence)
        })?;
        let base = if self.is_transactional {
            via.produce_in_transaction(self.identity(topic), to, batch).await?
        } else {
            via.send_batch(to, batch).await?;
            let (code, base) = via.receive_ack(TIMEOUT).await?;
            check_code(code).map(|()| base)?
        };
        self.sequences[index] += i32::from(count);
        if !topic.may_cut_over.get() || now() < topic.promised_at.get() + PROMISED_WITHIN {
            topic.promised_at.set(sent_at);
            topic.partition(to).borrow_mut().promised_end = base + i64::from(count);
        }
        Ok(())
    }

    async fn end_transaction(
        &mut self,
        world: &World,
        topic: &Topic,
        via: &mut Connection,
    ) -> Result<(), RequestError> {
        if self.sequences != [0; PARTITIONS_MAX] {
            let result =
                if world.one_in(3) { TransactionResult::Abort } else { TransactionResult::Commit };
            *self = Self::new(via.end_transaction(self.identity(topic), result).await?, true);
        }
        Ok(())
    }
}

fn may_produce(world: &World, topic: &Topic) -> bool {
    !world.finishing.get() && topic.producer_stops_at.get().is_none_or(|at| now() < at)
}

pub(super) async fn produce_to_source(world: Rc<World>, index: usize) {
    let topic = &world.mirror_topics()[index];
    while !world.finishing.get() || topic.is_producing.get() {
        // After an error, one more session aborts the open transaction.
        if may_produce(&world, topic) || topic.is_producing.get() {
            topic.is_producing.set(true);
            match run_session(&world, topic).await {
                Ok(()) => topic.is_producing.set(false),
                Err(error) => tracing::debug!(topic.name, %error, "the source's producer restarts"),
            }
        }
        sleep(300).await;
    }
}

async fn run_session(world: &World, topic: &Topic) -> Result<(), RequestError> {
    let via = &mut source::connect().await?;
    let mut idempotent = SourceProducer::new(new_producer(world), false);
    let mut transactional = None;
    if topic.has_transactions {
        via.find_coordinator(topic.name, CoordinatorType::Transaction).await?;
        let producer = via.init_transactions(topic.name, Duration::from_secs(600)).await?;
        transactional = Some(SourceProducer::new(producer, true));
    }
    while may_produce(world, topic) {
        match (&mut transactional, world.below(4)) {
            (Some(producer), 0) => producer.end_transaction(world, topic, via).await?,
            (Some(producer), 1 | 2) => producer.write(world, topic, via).await?,
            _ => idempotent.write(world, topic, via).await?,
        }
        let is_mirrored = world.view.borrow().partitions.iter().any(|one| one.topic == topic.name);
        let longest = if world.quiet.get() { 2_500 } else { 400 };
        sleep(world.below(if is_mirrored { longest } else { 80 })).await;
    }
    if let Some(producer) = &mut transactional {
        // Sometimes only the open transaction holds a promotion up.
        sleep(if world.finishing.get() { 0 } else { world.below(5_000) }).await;
        producer.end_transaction(world, topic, via).await?;
    }
    Ok(())
}

pub(super) async fn connect_to_leader(world: &World, target: Target<'_>) -> io::Result<Connection> {
    follow_leaders(world, |view: &View| Some(view.find(target)?.leader)).await
}

/// Keeps its connection while the broker acts as the leader, so that it also writes to deposed ones.
pub(super) async fn use_cluster(world: Rc<World>, index: usize) {
    let topic = &world.mirror_topics()[index];
    let pause = async || {
        let is_eager = topic.may_cut_over.get() && !world.quiet.get();
        sleep(world.below(if is_eager { 400 } else { 2_500 })).await;
    };
    while !world.finishing.get() {
        let target = topic.pick_target(&world);
        let session = async {
            let mut leader = connect_to_leader(&world, target).await?;
            while !world.finishing.get() && !world.one_in(10) {
                write(&world, topic, target, &mut leader).await?;
                read(&world, topic, target, &mut leader).await?;
                pause().await;
            }
            io::Result::Ok(())
        };
        if let Err(error) = session.await {
            tracing::debug!(topic.name, %error, "the client retries");
        }
        pause().await;
    }
}

pub(super) async fn write(
    world: &World,
    topic: &Topic,
    to: Target<'_>,
    leader: &mut Connection,
) -> io::Result<ErrorCode> {
    let value = world.next_value();
    topic.partition(to).borrow_mut().local_values.insert(value);
    let batch = client::encode_batch(to, &[value], client::Keys::With, new_producer(world), 0)?;
    leader.send_batch(to, batch).await?;
    let (code, offset) = leader.receive_ack(TIMEOUT).await?;
    if code == ErrorCode::None {
        if !topic.may_cut_over.get() {
            world.fail("mirror-writable", format!("{to:?} took a write at offset {offset}"));
        }
        see(world, topic, to, &[(offset, value)]);
    }
    Ok(code)
}

async fn read(
    world: &World,
    topic: &Topic,
    from: Target<'_>,
    via: &mut Connection,
) -> io::Result<()> {
    let last = topic.partition(from).borrow().seen.keys().next_back().copied().unwrap_or(0);
    let offset = via.earliest(from).await?.max(last);
    let fetched = via.fetch(from, offset, 16 << 10).await?;
    see(world, topic, from, &fetched.records);
    check_code(fetched.error)
}

fn see(world: &World, topic: &Topic, target: Target<'_>, records: &[(i64, u64)]) {
    for &(offset, value) in records {
        let earlier = topic.partition(target).borrow_mut().seen.insert(offset, value);
        if earlier.is_some_and(|earlier| earlier != value) && !topic.had_loss.get() {
            world.fail("mirror-lost", format!("{target:?} had two records at offset {offset}"));
        }
    }
}
