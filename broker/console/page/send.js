// A record that is typed in.
import { useEffect, useState } from './vendor/hooks.js';
import { ask } from './ask.js';
import { chosenSchema, SchemaChoice } from './schema-choice.js';
import { html, to, Trouble } from './view.js';

/** `name: value` lines; without a colon the value is null. @param {string} text @returns {[string, string | null][]} */
function headersOf(text) {
  return text.split('\n').filter((line) => line.trim()).map((line) => {
    const at = line.indexOf(':');
    return at < 0 ? [line.trim(), null] : [line.slice(0, at).trim(), line.slice(at + 1).trim()];
  });
}

/** Whether a field is sent as typed, holds hexadecimal bytes, or is encoded with a schema. @param {{part: string, formats?: any, pick?: (event: any) => void}} props */
const Format = ({ part, formats, pick }) => html`<label class="check">${part} as <select name=${`${part}-format`} value=${formats?.[`${part}-format`]} onChange=${pick}><option value="text">text</option><option value="hex">hex</option>${pick && html`<option value="schema">JSON for a subject</option>`}</select></label>`;

/** @param {{topic: string, done: () => void, short?: boolean}} props */
export function Send({ topic, done, short = false }) {
  const [state, set] = useState(/** @type {any} */ ({ busy: !short }));
  const [formats, setFormats] = useState({});
  // Plain text would break the consumers of a topic that has a subject, so sending waits for this lookup.
  useEffect(() => {
    if (short) return;
    const lookups = ['key', 'value'].map((part) => ask('schema', { subject: `${topic}-${part}` }).then(
      () => setFormats((/** @type {object} */ picked) => ({ [`${part}-format`]: 'schema', ...picked })),
      (problem) => (problem.code === 'NO_ANSWER' ? problem : undefined),
    ));
    Promise.all(lookups).then((problems) => set({ problem: problems.find(Boolean) }));
  }, []);
  const pick = (/** @type {any} */ event) => setFormats({ ...formats, [event.target.name]: event.target.value });
  const send = async (/** @type {any} */ event) => {
    event.preventDefault();
    const fields = new FormData(event.target);
    const text = (/** @type {string} */ name) => String(fields.get(name) ?? '');
    const format = (/** @type {string} */ part) => (text(`${part}-format`) === 'hex' ? 'hex' : 'text');
    set({ busy: true });
    try {
      const name = topic || text('topic');
      const sent = await ask('change/produce', {
        topic: name,
        key: text('key') || null,
        value: fields.has('null') ? null : text('value'),
        headers: headersOf(text('headers')),
        formats: { key: format('key'), value: format('value'), headers: format('headers') },
        key_schema: chosenSchema(fields, 'key'),
        value_schema: chosenSchema(fields, 'value'),
        partition: text('partition') === '' ? null : Number(text('partition')),
      });
      set({ sent: { ...sent, name } });
      done();
    } catch (problem) {
      set({ problem });
    }
  };
  return html`<form class="send" onSubmit=${send}>
    ${!topic && html`<label>Topic <input name="topic" defaultValue="hello" required /></label>`}
    <label>Key <input name="key" placeholder="none" /></label>
    ${!short && html`<label>Partition <input name="partition" type="number" min="0" placeholder="by the key" /></label>`}
    <label class="wide">Value ${short ? html`<input name="value" defaultValue="Hello, Ottla" />` : html`<textarea name="value" rows="6"></textarea>`}</label>
    ${!short && html`<label class="wide check"><input type="checkbox" name="null" /> No value: with compaction this deletes the key</label>
      <label class="wide">Headers <textarea name="headers" rows="2" placeholder="name: value"></textarea></label>
      <div class="wide line">Send <${Format} part="key" formats=${formats} pick=${pick} /><${Format} part="value" formats=${formats} pick=${pick} /><${Format} part="headers" /></div>`}
    ${['key', 'value'].map((part) => formats[`${part}-format`] === 'schema' && html`<${SchemaChoice} key=${part} topic=${topic} part=${part} />`)}
    <button class="main" disabled=${state.busy}>Send</button>
    <span role="status">${state.sent && html`Stored: partition ${state.sent.partition}, offset ${state.sent.offset}. <a href=${to(['topics', state.sent.name])}>See it</a>`}</span>
    <${Trouble} problem=${state.problem} />
    ${!short && html`<p class="dim wide">Hex is two digits for each byte, such as 00 ff. Without a partition, the key is hashed as Java's producer does it; librdkafka's default differs, so name the partition for a key that it writes.</p>`}
  </form>`;
}
