// Ways to read the bytes of a key, value or header: text, hex, integer, UUID, Protobuf without its schema. Pure.

/** @param {string} hex @returns {Uint8Array} */
export const fromHex = (hex) => Uint8Array.from(hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));

/** @param {Uint8Array} bytes @param {string} separator @returns {string} */
export const toHex = (bytes, separator = '') => Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join(separator);

/** Invalid UTF-8 becomes U+FFFD; a byte order mark stays. @param {Uint8Array} bytes @returns {string} */
export const toText = (bytes) => new TextDecoder('utf-8', { ignoreBOM: true }).decode(bytes);

/** A big-endian signed integer, as Java's serializers write it. @param {Uint8Array} bytes @returns {string} */
export const toInteger = (bytes) => String(BigInt.asIntN(8 * bytes.length, BigInt(`0x${toHex(bytes)}`)));

/** @param {Uint8Array} bytes @returns {string} */
const toUuid = (bytes) => toHex(bytes).replace(/^(.{8})(.{4})(.{4})(.{4})/, '$1-$2-$3-$4-');

/** The runs of readable text within binary data, such as Avro's strings. @param {Uint8Array} bytes @returns {string} */
export const readableParts = (bytes) => (toText(bytes).match(/[^\p{C}\uFFFD]{3,}/gu) ?? []).join(' · ');

/**
 * The id in a schema registry's prefix: a zero byte and four bytes. Small numbers also start with zero bytes, so ids of 0 and
 * from 2^24 on are not believed.
 * @param {Uint8Array} bytes @returns {number | null}
 */
export function schemaId(bytes) {
  if (bytes.length < 5 || bytes[0] || bytes[1]) return null;
  return (bytes[2] << 16 | bytes[3] << 8 | bytes[4]) || null;
}

/** Sixteen bytes a line, with their ASCII characters beside them. @param {Uint8Array} bytes @returns {string} */
function hexDump(bytes) {
  const lines = [];
  for (let at = 0; at < bytes.length; at += 16) {
    const line = bytes.subarray(at, at + 16);
    const text = Array.from(line, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : '.')).join('');
    lines.push(`${toHex(line, ' ').padEnd(47)}  ${text}`);
  }
  return lines.join('\n');
}

/** Reads Protobuf's wire format; throws a RangeError where the bytes end too early. */
class WireReader {
  /** @param {Uint8Array} bytes */
  constructor(bytes) {
    /** What is not read yet. */
    this.rest = bytes;
  }

  /** @param {number} length @returns {Uint8Array} */
  take(length) {
    if (length > this.rest.length) throw new RangeError('a field is longer than its message');
    const taken = this.rest.subarray(0, length);
    this.rest = this.rest.subarray(length);
    return taken;
  }

  /** @returns {bigint} */
  varint() {
    let value = 0n;
    for (let shift = 0n; shift < 70n; shift += 7n) {
      const [byte] = this.take(1);
      value |= BigInt(byte & 127) << shift;
      if (byte < 128) return BigInt.asIntN(64, value);
    }
    throw new RangeError('a number is longer than ten bytes');
  }

  /** A length, and that many bytes. @returns {Uint8Array} */
  delimited() {
    return this.take(Number(BigInt.asUintN(64, this.varint())));
  }
}

const NESTING_MAX = 20;

/** The wire format does not say whether such a field is text, a message or bytes. @param {Uint8Array} bytes @param {number} depth @returns {string} */
function delimitedField(bytes, depth) {
  const text = toText(bytes);
  if (!/[\p{Cc}\uFFFD]/u.test(text)) return JSON.stringify(text);
  try {
    if (depth < NESTING_MAX) return `{\n${protobufFields(bytes, depth + 1)}\n${'  '.repeat(depth)}}`;
  } catch {
    // It is no message.
  }
  return /[\0-\b\uFFFD]/.test(text) ? `0x${toHex(bytes)}` : JSON.stringify(text);
}

/** @param {Uint8Array} bytes @param {number} depth @returns {string} a line for each field, by its number */
function protobufFields(bytes, depth) {
  const reader = new WireReader(bytes);
  const fixed = (/** @type {4 | 8} */ length) => {
    const view = new DataView(reader.take(length).slice().buffer);
    return length === 4 ? `${view.getInt32(0, true)} (as float ${view.getFloat32(0, true)})` : `${view.getBigInt64(0, true)} (as double ${view.getFloat64(0, true)})`;
  };
  /** By wire type. @type {Record<number, () => string>} */
  const values = { 0: () => String(reader.varint()), 1: () => fixed(8), 2: () => delimitedField(reader.delimited(), depth), 5: () => fixed(4) };
  const lines = [];
  while (reader.rest.length) {
    const tag = reader.varint();
    const value = values[Number(tag & 7n)];
    if (tag < 8n || !value) throw new RangeError('a field has an invalid tag');
    lines.push(`${'  '.repeat(depth)}${tag >> 3n}: ${value()}`);
  }
  return lines.join('\n');
}

/** @param {Uint8Array} bytes @returns {string} */
function toProtobuf(bytes) {
  const reader = new WireReader(bytes);
  try {
    if (schemaId(bytes) != null) {
      // The registry's prefix goes on with the message's position in its schema: a zigzag count, and that many numbers.
      reader.take(5);
      for (let count = reader.varint() >> 1n; count > 0n; count -= 1n) reader.varint();
    }
    return protobufFields(reader.rest, 0);
  } catch (error) {
    if (!(error instanceof RangeError)) throw error;
    return `This is not a whole Protobuf message: ${error.message}.`;
  }
}

/** @type {Record<string, {fits: (length: number) => boolean, show: (bytes: Uint8Array) => string}>} */
export const FORMATS = {
  text: { fits: () => true, show: toText },
  hex: { fits: () => true, show: hexDump },
  integer: { fits: (length) => [1, 2, 4, 8].includes(length), show: toInteger },
  UUID: { fits: (length) => length === 16, show: toUuid },
  Protobuf: { fits: (length) => length > 0, show: toProtobuf },
};
