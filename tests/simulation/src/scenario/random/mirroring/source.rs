//! The mirror's source: a standalone broker, behind a proxy that makes offset gaps.
//!
//! Compaction leaves gaps only in old segments, which a mirror has copied before the first fault. So producers
//! begin some batches with padding, which the proxy removes from every Fetch response. All readers then see
//! one log that looks formerly compacted up to its end, and gaps meet elections, truncations and recoveries.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io::{self, Error};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, FetchResponse, ResponseHeader};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, HeaderVersion as _};
use ottla_broker::host::Host;
use ottla_broker::{Broker, BrokerOptions, Storage};
use ottla_config::loader::{self, Sources};
use ottla_protocol::records::BatchIter;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::spawn_local;
use turmoil::Sim;
use turmoil::net::{TcpListener, TcpStream};

use super::NAME;
use crate::client::{Connection, PORT};
use crate::clock::{ClockSkew, HostClock};
use crate::disk::{HostDisk, UnsyncedBlocks};
use crate::network::TurmoilNetwork;
use crate::random::Random;
use crate::scenario::random::TICK;
use crate::scenario::random::machine::config_dir;
use crate::scenario::random::memory::Budget;
use crate::scenario::random::world::{World, now};
use crate::workload::Workload;

pub(crate) const HOST: &str = "source";
/// A batch's base offset, length and leader epoch come before this position.
pub(super) const CONTENTS: usize = 16;
const SETTINGS: &str = "
    node.id=1 listeners=PLAINTEXT://0.0.0.0:9192 advertised.listeners=PLAINTEXT://source:9092
    log.dirs=/data ottla.http.listener= log.retention.ms=-1 log.initial.task.delay.ms=500
    log.cleaner.backoff.ms=700 log.cleaner.dedupe.buffer.size=2097152
    transaction.state.log.num.partitions=1 log.message.timestamp.after.max.ms=9223372036854775807";

pub(crate) struct Source {
    disk: HostDisk,
    seed: u64,
    is_down: Cell<bool>,
    /// For the contents of each padded batch: the number of offsets to skip, and the batch without them.
    gaps: RefCell<BTreeMap<Bytes, (i64, Bytes)>>,
}

impl Source {
    pub(super) fn new(random: &mut Random) -> Self {
        let disk = HostDisk::new(random, UnsyncedBlocks::AllOrNothing);
        disk.set_flush_poll_millis(TICK);
        Self { disk, seed: random.next(), is_down: Cell::default(), gaps: RefCell::default() }
    }

    pub(crate) fn set_down(&self, sim: &mut Sim<'_>, is_down: bool) {
        match (self.is_down.replace(is_down), is_down) {
            (false, true) => {
                self.disk.sim().crash();
                sim.crash(HOST);
            }
            (true, false) => sim.bounce(HOST),
            _ => {}
        }
    }

    /// The batch to produce, so that readers find a gap in place of its first `gap` records. `encode` builds
    /// it from the given record on.
    pub(super) fn with_gap(
        &self,
        gap: u8,
        encode: impl Fn(u8) -> io::Result<Bytes>,
    ) -> io::Result<Bytes> {
        let padded = encode(0)?;
        if gap > 0 {
            self.gaps.borrow_mut().insert(padded.slice(CONTENTS..), (gap.into(), encode(gap)?));
        }
        Ok(padded)
    }

    fn without_padding(&self, records: &[u8]) -> Bytes {
        let mut served = BytesMut::new();
        for batch in BatchIter::new(records).map_while(Result::ok) {
            if let Some((gap, shorter)) = self.gaps.borrow().get(&batch.bytes()[CONTENTS..]) {
                served.put_i64(batch.header().base_offset.get() + gap);
                served.put_slice(&shorter[8..12]);
                served.put_slice(&batch.bytes()[12..CONTENTS]);
                served.put_slice(&shorter[CONTENTS..]);
            } else {
                served.put_slice(batch.bytes());
            }
        }
        served.freeze()
    }

    fn rewrite_fetch(&self, frame: &Bytes, version: i16) -> io::Result<Bytes> {
        let mut body = frame.clone();
        ResponseHeader::decode(&mut body, FetchResponse::header_version(version))
            .map_err(Error::other)?;
        let mut rewritten = BytesMut::from(&frame[..frame.len() - body.len()]);
        let mut response = FetchResponse::decode(&mut body, version).map_err(Error::other)?;
        for one in response.responses.iter_mut().flat_map(|topic| &mut topic.partitions) {
            one.records = one.records.as_ref().map(|records| self.without_padding(records));
        }
        response.encode(&mut rewritten, version).map_err(Error::other)?;
        Ok(rewritten.freeze())
    }
}

pub(super) async fn connect() -> io::Result<Connection> {
    Connection::open(HOST, Duration::from_millis(500)).await
}

/// Adds the source's host. In half of the runs, it is in another region than the brokers.
pub(in crate::scenario::random) fn add(sim: &mut Sim<'_>, world: &Rc<World>) {
    let shared = Rc::clone(world);
    sim.host(HOST, move || serve(Rc::clone(&shared)));
    let seed = world.mirror.as_ref().map_or(0, |mirror| mirror.source.seed);
    if let Some(millis) = [None, None, Some(30), Some(75)][seed as usize % 4] {
        for machine in &world.machines {
            sim.set_link_latency(&*Workload::host(machine.id), HOST, Duration::from_millis(millis));
        }
    }
}

/// The software of the source's host.
async fn serve(world: Rc<World>) -> turmoil::Result {
    let Some(mirror) = &world.mirror else { return Ok(()) };
    std::fs::create_dir_all(config_dir())?;
    let client_file = config_dir().join(format!("{NAME}.properties"));
    std::fs::write(client_file, format!("bootstrap.servers={HOST}:{PORT}\n"))?;
    let settings =
        SETTINGS.split_whitespace().map(str::to_owned).chain([Budget::Ample.setting()]).collect();
    let _broker = Broker::start(BrokerOptions {
        config: loader::load(&Sources { settings, ..Sources::default() })?.layers(),
        storage: Storage::Custom(Arc::new(mirror.source.disk.clone())),
        seed: Some(mirror.source.seed ^ now()),
        clock: Some(Arc::new(HostClock::new(ClockSkew::default()))),
        host: Host::Simulated(Arc::new(TurmoilNetwork::default())),
        log_filter: None,
    })
    .await?;
    let listener = TcpListener::bind(("0.0.0.0", PORT)).await?;
    loop {
        spawn_local(forward(Rc::clone(&world), listener.accept().await?.0));
    }
}

async fn forward(world: Rc<World>, mut client: TcpStream) -> io::Result<()> {
    let Some(mirror) = &world.mirror else { return Ok(()) };
    let mut broker = TcpStream::connect("127.0.0.1:9192").await?;
    loop {
        let mut request = read_frame(&mut client).await?;
        write_frame(&mut broker, &request).await?;
        let mut response = read_frame(&mut broker).await?;
        if request.get_i16() == ApiKey::Fetch as i16 {
            response = mirror.source.rewrite_fetch(&response, request.get_i16())?;
        }
        write_frame(&mut client, &response).await?;
    }
}

async fn read_frame(stream: &mut TcpStream) -> io::Result<Bytes> {
    let mut frame = vec![0; stream.read_u32().await? as usize];
    stream.read_exact(&mut frame).await?;
    Ok(frame.into())
}

async fn write_frame(stream: &mut TcpStream, frame: &[u8]) -> io::Result<()> {
    let length = u32::try_from(frame.len()).map_err(Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), frame].concat()).await
}
