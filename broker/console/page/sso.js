// The page's part of single sign-on: it leaves for the provider, and passes the response to the broker. It sees no token.
import { ask } from './ask.js';

export async function startSingleSignOn() {
  const { url } = await ask('sso-start', { return_to: location.origin + location.pathname + location.hash });
  location.assign(url);
}

/**
 * Finishes the sign-in if the provider has just sent the browser back, and restores the address at which it began.
 * @returns {Promise<import('./ask.js').Problem | undefined>} why it failed
 */
export async function finishSingleSignOn() {
  const response = new URLSearchParams(location.search);
  if (!response.has('state')) return undefined;
  // The code must not stay in the browser's history.
  const show = (page = '') => history.replaceState(null, '', `${location.pathname}#${page}`);
  show();
  try {
    show((await ask('sso-finish', Object.fromEntries(response))).page);
    return undefined;
  } catch (error) {
    const problem = /** @type {import('./ask.js').Problem & {page?: string}} */ (error);
    show(problem.page);
    return problem;
  }
}
