// The part of the Send form that picks a subject, version and message for a key or value, and inserts a template.
import { useEffect, useRef, useState } from './vendor/hooks.js';
import { useAnswer } from './ask.js';
import { SchemaLink } from './schemas.js';
import { html, Trouble } from './view.js';

/** The choice as the broker takes it; null for text or hex. @param {FormData} fields @param {string} part */
export function chosenSchema(fields, part) {
  if (fields.get(`${part}-format`) !== 'schema') return null;
  const version = fields.get(`${part}-version`);
  return { subject: fields.get(`${part}-subject`), version: version ? Number(version) : null, message: fields.get(`${part}-message`) };
}

/** @param {{part: string, subject: string, version: string, insert: (example: string) => void, offer: (example: string) => void}} props */
function Template({ part, subject, version, insert, offer }) {
  const [message, setMessage] = useState(null);
  const { answer, problem } = useAnswer('template', { subject, version: version ? Number(version) : null, message }, 0);
  useEffect(() => {
    if (answer) offer(answer.example);
  }, [answer]);
  if (!answer || problem) return html`<${Trouble} problem=${problem} />`;
  return html`${answer.messages.length > 1 && html`<label>Message <select name=${`${part}-message`} onChange=${(/** @type {{target: HTMLSelectElement}} */ event) => setMessage(event.target.value)}>
      ${answer.messages.map((/** @type {string} */ name) => html`<option value=${name}>${name}</option>`)}</select></label>`}
    <div class="wide line"><${SchemaLink} subject=${subject} version=${answer.version} target="_blank" /><button type="button" onClick=${() => insert(answer.example)}>Insert template</button></div>`;
}

/** @param {{topic: string, part: string}} props */
export function SchemaChoice({ topic, part }) {
  const [subject, setSubject] = useState(`${topic}-${part}`);
  const [version, setVersion] = useState('');
  // The registry is asked only after a pause in typing.
  const [settled, settle] = useState(subject);
  useEffect(() => {
    const timer = setTimeout(() => settle(subject), 300);
    return () => clearTimeout(timer);
  }, [subject]);
  const { answer: subjects } = useAnswer('subjects', { find: settled }, 0);
  const group = useRef(null);
  const inserted = useRef('');
  const field = () => group.current.form.elements[part];
  const insert = (/** @type {string} */ example) => {
    field().value = part === 'key' ? example.replace(/\n */g, ' ') : example;
    if (part === 'value') field().rows = Math.min(Math.max(example.split('\n').length, 6), 20);
    inserted.current = field().value;
  };
  // Only the button replaces what the user has typed.
  const offer = (/** @type {string} */ example) => ['', inserted.current].includes(field().value) && insert(example);
  return html`<fieldset class="send wide" ref=${group}><legend>Schema of the ${part}</legend>
    <label>Subject <input name=${`${part}-subject`} list=${`${part}-subjects`} required autocomplete="off" value=${subject} onInput=${(/** @type {{target: HTMLInputElement}} */ event) => setSubject(event.target.value)} /></label>
    <datalist id=${`${part}-subjects`}>${subjects?.rows.map((/** @type {string} */ name) => html`<option value=${name} />`)}</datalist>
    <label>Version <input name=${`${part}-version`} type="number" min="1" placeholder="latest" onInput=${(/** @type {{target: HTMLInputElement}} */ event) => setVersion(event.target.value)} /></label>
    ${subject && settled === subject && html`<${Template} key=${`${version} ${subject}`} part=${part} subject=${subject} version=${version} insert=${insert} offer=${offer} />`}</fieldset>`;
}
