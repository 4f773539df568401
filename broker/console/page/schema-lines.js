// Shows a schema, or the difference between two, as lines.
import { useState } from './vendor/hooks.js';
import { html } from './view.js';
import { count, layout, number } from './words.js';

/** @typedef {{subject: string, version: number}} Link */
/** @typedef {Link & {schema: string, schemaType?: string, deleted?: boolean, references?: (Link & {name: string})[], metadata?: object, ruleSet?: object}} Version */

/** Lines are rendered in steps, because a schema can have 100,000. */
const LINES_STEP = 2000;

/** @param {string} text */
export const indented = (text) => layout(text).map((piece) => piece.text).join('').trimEnd().split('\n');

/** Everything in which two versions can differ. @param {Version} version @returns {string[]} */
export const linesOf = ({ schema, references = [], metadata, ruleSet }) => [
  ...indented(schema),
  ...references.map(({ name, subject, version }) => `// Reference ${name}: ${subject}, version ${version}`),
  ...(metadata || ruleSet ? indented(JSON.stringify({ metadata, ruleSet })).map((line) => `// ${line}`) : []),
];

/** @param {{lines: import('./diff.js').Line[], label: string}} props */
export function Lines({ lines, label }) {
  const [limit, setLimit] = useState(LINES_STEP);
  const rendered = lines.slice(0, limit).map(({ mark, text }) => {
    const line = `${mark} ${text}\n`;
    return mark === '+' ? html`<ins>${line}</ins>` : mark === '-' ? html`<del>${line}</del>` : line;
  });
  return html`<pre tabindex="0" role="region" aria-label=${label}>${rendered}</pre>
    ${lines.length > limit && html`<p class="pages">${number(limit)} of ${count(lines.length, 'line')} <button type="button" onClick=${() => setLimit(2 * limit)}>Show more</button></p>`}`;
}
