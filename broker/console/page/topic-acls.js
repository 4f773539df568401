// The ACLs that apply to one topic. They are changed on the Access page.
import { Acl } from './access.js';
import { useAnswer } from './ask.js';
import { html, State, to, Trouble } from './view.js';

const INTERVAL_MS = 3000;

/** @param {{name: string}} props */
export function TopicAcls({ name }) {
  const { answer: acls, problem } = useAnswer('topic-acls', { name }, INTERVAL_MS);
  if (problem) return html`<${Trouble} problem=${problem} /><p class="dim">Listing ACLs needs Describe on the cluster.</p>`;
  if (acls === null) return html`<p><${State} kind="idle">Authorization is disabled, so all requests are allowed.</${State}></p>`;
  return acls && html`${acls.length === 0 ? html`<p class="empty">No ACL applies to this topic.</p>` : html`<table aria-label="ACLs">
      <thead><tr><th scope="col">Who</th><th scope="col">Rule</th><th scope="col">What</th><th scope="col">With</th><th scope="col">From</th></tr></thead>
      <tbody>${acls.map((/** @type {object} */ acl) => html`<tr key=${JSON.stringify(acl)}><${Acl} of=${acl} /></tr>`)}</tbody></table>`}
    <p class="dim">Prefixed and wildcard ACLs are included. Super users need no ACL.</p>
    <p><a href=${to(['access'])}>Change ACLs or check a permission</a></p>`;
}
