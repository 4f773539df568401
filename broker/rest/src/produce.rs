//! Carries out a produce request of either version, step by step.
//!
//! Everything that can be refused without a leader is refused before `delivery` appends the first batch.

mod batches;
mod delivery;
#[cfg(test)]
mod fuzz;
mod input;
mod response;
mod schemas;
mod v2;
mod v3;

use bytes::Bytes;
use ottla_http::BodyMemory;

use self::batches::Placement;
use self::input::{Input, Record};
use self::response::Results;
use crate::body::{self, BodyEncoding};
use crate::error::RestError;
use crate::host::Host;
use crate::kafka::{IfMissing, Kafka, compute};
use crate::media_type::{self, DataFormat};

/// The encoded keys and values, their batches, and the Produce requests in flight.
const MEMORY_PER_BODY_BYTE: usize = 3;
/// A record's place in the input, its result, and its part of the response.
const MEMORY_PER_RECORD: usize = 512;
const MEMORY_PER_HEADER: usize = 128;
/// Compressed data is about this much more work than its size.
const GZIP_RATIO: usize = 16;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Version {
    V2 { format: DataFormat, partition: Option<i32> },
    V3,
}

impl Version {
    pub(crate) const fn media_type(self) -> &'static str {
        match self {
            Self::V2 { .. } => media_type::V2,
            Self::V3 => media_type::V3,
        }
    }

    fn parse(self, text: &str) -> Result<Input<'_>, RestError> {
        let input = match self {
            Self::V2 { format, partition } => v2::parse(text, format, partition)?,
            Self::V3 => v3::parse(text)?,
        };
        if input.records.is_empty() {
            return Err(RestError::invalid("the request has no records"));
        }
        Ok(input)
    }
}

#[derive(Debug)]
pub(crate) struct Producer<'a> {
    pub(crate) kafka: Kafka<'a>,
    pub(crate) host: &'a dyn Host,
    /// Chooses the partition for the records without a key.
    pub(crate) random: u32,
    pub(crate) topic: &'a str,
    pub(crate) version: Version,
}

impl Producer<'_> {
    /// Returns the status and the body that report each record's result.
    ///
    /// # Errors
    /// Nothing was appended.
    pub(crate) async fn run(
        self,
        mut body: Bytes,
        encoding: BodyEncoding,
        mut memory: BodyMemory,
    ) -> Result<(u16, Bytes), RestError> {
        let Self { kafka, host, random, topic: name, version } = self;
        if encoding.is_gzip {
            body = compute(body.len() * GZIP_RATIO, || body::decompress(&body, &mut memory))
                .await?
                .into();
        }
        let plain_copy = if encoding.is_gzip { body.len() } else { 0 };
        let for_body = plain_copy + body.len() * MEMORY_PER_BODY_BYTE;
        memory.grow_to(for_body)?;
        let text = encoding.text(&body)?;
        let mut input = compute(body.len(), || version.parse(&text)).await?;
        // Only parsing tells the number of records. It does not pause, so few requests are ever uncharged.
        let for_record =
            |record: &Record<'_>| MEMORY_PER_RECORD + record.headers.len() * MEMORY_PER_HEADER;
        let reserved = for_body + input.records.iter().map(for_record).sum::<usize>();
        memory.grow_to(reserved)?;

        // A request that fails creates no topic, and one for a topic that it cannot have registers no schema.
        let existing = match host.topic_rules(name).is_none() && host.creates_topics() {
            true => None,
            false => Some(kafka.topic(name, IfMissing::Fail).await?),
        };
        let schemas = schemas::load_all(kafka, name, &input).await?;
        if !schemas.is_empty() {
            let mut reserve_more = |bytes: usize| Ok(memory.grow_to(reserved + bytes)?);
            let encode = || schemas::encode(&mut input, &schemas, &mut reserve_more);
            compute(body.len() * schemas::WORK_PER_BYTE, encode).await?;
        }
        let topic = match existing {
            Some(topic) => topic,
            None => kafka.topic(name, IfMissing::Create).await?,
        };
        let rules = host
            .topic_rules(name)
            .ok_or_else(|| RestError::unavailable(format!("topic {name} is changing")))?;
        let placement = Placement { topic: &topic, rules, random, now: kafka.clock.now().wall };
        let mut queues = compute(input.bytes.len(), || batches::build(&input, &placement)).await?;
        input.bytes = Vec::new();

        delivery::deliver(kafka, name, &topic, &mut queues).await;
        let cluster_id = match version {
            Version::V2 { .. } => String::new(),
            Version::V3 => host.cluster_id(),
        };
        let results = Results::new(&input, &schemas, &queues, placement.now);
        let response = compute(input.records.len() * 64, || match version {
            Version::V2 { .. } => results.to_v2(),
            Version::V3 => results.to_v3(&cluster_id, name),
        });
        Ok((results.status(), memory.attach(response.await)))
    }
}
