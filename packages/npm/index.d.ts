/// <reference lib="esnext.disposable" />

export interface Options {
  /** Settings of a Kafka broker, such as `{ 'num.partitions': 3 }`. */
  settings?: Record<string, string | number | boolean>;
  /** How many brokers form the cluster; 1 unless given. */
  brokers?: number;
  /** Files or directories of `ottla apply`, which are applied before the broker is ready. */
  apply?: string | string[];
}

/** `250ms`, `30s`, `8d`, or a number of milliseconds. */
export type Span = string | number;

/** Certain requests; whatever is left out is any. */
export interface Which {
  /** Kafka's name, such as `Produce`. */
  api?: string;
  topic?: string;
  /** Of Produce and Fetch. */
  partition?: number;
  group?: string;
  /** A transactional id. */
  transaction?: string;
  /** A client id. */
  client?: string;
  /** The broker that is asked. */
  broker?: number;
}

export interface FaultOptions extends Which {
  /** So many requests pass first. */
  skip?: number;
  /** Once unless given. */
  times?: number | 'any';
  /** Such as `NOT_LEADER_OR_FOLLOWER`. */
  error?: string;
  delay?: Span;
  /** Requests wait for `release`. */
  hold?: boolean;
  disconnect?: boolean;
  /** There is never an answer. */
  silence?: boolean;
  /** The request takes effect first. */
  after?: boolean;
}

/** Requests that go wrong. */
export interface Fault {
  hits(): Promise<number>;
  /** Waits until so many requests went wrong; 1 unless given. */
  wait(hits?: number, within?: Span): Promise<void>;
  /** Lets go of the requests that it holds. */
  release(): Promise<void>;
  remove(): Promise<void>;
}

export type Bytes = string | { base64: string } | null;

export interface SeenRecord {
  topic: string;
  partition: number;
  key: Bytes;
  value: Bytes;
  /** The last value of each name. */
  headers: Record<string, Bytes>;
  /** All headers, in order. */
  header_list: { name: string; value: Bytes }[];
}

/** A request as it came. */
export interface SeenRequest {
  api: string;
  version: number;
  /** Milliseconds since 1970. */
  at: number;
  broker: number;
  client: string | null;
  topics: string[];
  groups: string[];
  transactions: string[];
  acks: number | null;
  records: SeenRecord[];
  answered: boolean;
  /** The first error of its answer. */
  error: string | null;
}

/** One broker of a cluster. */
export interface Node {
  /** As `kill -9`. */
  kill(): Promise<void>;
  /** As SIGTERM: it hands over what it leads. */
  stop(): Promise<void>;
  /** It stands still, and its connections with it. */
  freeze(): Promise<void>;
  /** After any of the others, on the same address and data. */
  start(): Promise<void>;
  disk(health: 'full' | 'slow' | 'failing' | 'well'): Promise<void>;
}

export interface Controls {
  /** Has requests go wrong. */
  fault(fault: FaultOptions): Promise<Fault>;
  /** The requests so far; with `wait`, once so many are answered. */
  seen(which?: Which & { wait?: number; within?: Span }): Promise<SeenRequest[]>;
  /** Waits until a group's members have their partitions and fetch them (or warns); with `lag: 0` until these are read to the end. */
  settled(
    group: string,
    expected?: { members?: number; lag?: number; within?: Span },
  ): Promise<{ client: string; partitions: string[] }[]>;
  /** Begins a rebalance now. */
  rebalance(group: string): Promise<void>;
  /** Has a broker lead a partition. */
  lead(topic: string, partition: number, broker: number): Promise<void>;
  /** Does now what is due after so long; the clock stays. */
  later(span: Span, of: { topic: string } | { client: string } | { transaction: string }): Promise<void>;
  /** One of the brokers; the first unless given. */
  broker(number?: number): Node;
  /** Remembers all that the brokers hold. */
  save(name?: string): Promise<void>;
  /** Goes back to what was saved, at the same address. */
  load(name?: string): Promise<void>;
  /** Makes a topic; gives its name. With `keep`, it may exist. */
  topic(
    name: string,
    options?: { partitions?: number; replicas?: number; keep?: boolean; settings?: Record<string, string | number | boolean> },
  ): Promise<string>;
  /** Removes all faults and starts `seen` anew; rejects if a fault was never hit. The helpers for test runners call it. */
  endTest(): Promise<void>;
}

export interface Broker extends Controls {
  /** Addresses as `bootstrap.servers` wants them. */
  bootstrap: string;
  /** The same as a list, as kafkajs wants them. */
  brokers: string[];
  /** Serves `/metrics`. */
  http: string;
  /** The URL of the first broker's schema registry. Empty if the registry is off. */
  schemaRegistry: string;
  /** The registry URL of every broker, for tests that stop brokers. */
  schemaRegistries: string[];
  /** The URL of the first broker's Iceberg catalog. Empty if the catalog is off. */
  icebergCatalog: string;
  /** The catalog URL of every broker. */
  icebergCatalogs: string[];
  /** The URL of the first broker's REST API, which produces and fetches over HTTP. Empty if it is off. */
  restUrl: string;
  /** The REST API's URL on every broker. */
  restUrls: string[];
  /** Warns if a fault was never hit. */
  stop(): Promise<void>;
  /** `await using broker = await start()` stops it at the end of the block, which fails if a fault was never hit. */
  [Symbol.asyncDispose](): Promise<void>;
}

/** Starts a broker; it ends by `stop()`, and in any case with this process. */
export function start(options?: Options): Promise<Broker>;
