// A real OpenID Connect provider (npm's oidc-provider) and a load balancer, both with TLS on loopback.
//
//   node provider.mjs FOLDER_WITH_NODE_MODULES KEY_AND_CERTIFICATE
//
// It prints their URLs. Each line on stdin then changes `settings`, and is answered with what the provider has issued. It exits with stdin.
import { generateKeyPairSync, sign } from 'node:crypto';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { request } from 'node:http';
import { createServer } from 'node:https';
import { createRequire } from 'node:module';
import { createInterface } from 'node:readline';
import { text } from 'node:stream/consumers';

const [modules, pemFile] = process.argv.slice(2);
const { default: Provider } = await import(createRequire(`${modules}/`).resolve('oidc-provider'));
const pem = readFileSync(pemFile);
const RESOURCE = 'urn:kafka';

const settings = {
  // The groups of each user who is not disabled.
  users: { ann: ['payments'] },
  // Of access tokens. `expiresIn` replaces only the lifetime in the response, from which the console takes its refresh interval.
  audience: 'kafka', lifetime: 600, expiresIn: null,
  // These replace parameters of the authorization request, and claims of the ID token.
  parameters: {}, claims: {},
  hasWrongKey: false, isDown: false, hasRefreshTokens: true,
  // The load balancer starts each sign-in on the first of these HTTP ports, and sends all other requests to the last.
  backends: [],
  // If false, the last port gets only the end of a sign-in.
  isSticky: true,
};
const issued = { tokens: [], accessToken: '', refreshes: 0, failures: 0 };

async function listen() {
  const server = createServer({ key: pem, cert: pem }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  return server;
}

// Their hosts differ, so that the browser returns from another site.
const [server, balancer] = [await listen(), await listen()];
const [issuer, url] = [`https://localhost:${server.address().port}`, `https://127.0.0.1:${balancer.address().port}/tools/kafka/`];
const [key, wrongKey] = [0, 1].map(() => generateKeyPairSync('rsa', { modulusLength: 2048 }).privateKey);
const grants = { grant_types: ['authorization_code', 'refresh_token'] };

// It warns that it keeps its state in memory.
console.warn = () => {};
const provider = new Provider(issuer, {
  clients: [
    { ...grants, client_id: 'ottla-console', client_secret: 'a secret: 100%+', redirect_uris: [`${url}console/`] },
    // A native client may return to any port of the loopback address.
    { ...grants, client_id: 'public', application_type: 'native', token_endpoint_auth_method: 'none', redirect_uris: ['http://127.0.0.1/console/'] },
  ],
  jwks: { keys: [key.export({ format: 'jwk' })] },
  cookies: { keys: ['test'] },
  pkce: { required: () => true },
  findAccount: (_, name) => settings.users[name] && { accountId: name, claims: () => ({ sub: name }) },
  extraTokenClaims: (_, token) => ({ groups: settings.users[token.accountId] }),
  issueRefreshToken: () => settings.hasRefreshTokens,
  // A second use of a refresh token then revokes the grant.
  rotateRefreshToken: true,
  ttl: { AccessToken: () => settings.lifetime, Grant: 600, IdToken: 600, Interaction: 600, RefreshToken: 600, Session: 600 },
  // The provider's own pages load fonts from the internet.
  renderError: (context, error) => Object.assign(context, { body: error }),
  features: {
    devInteractions: { enabled: false },
    resourceIndicators: { useGrantedResource: () => true, getResourceServerInfo: () => ({ scope: 'kafka', audience: settings.audience, accessTokenFormat: 'jwt' }) },
  },
});

/** Any name signs in, and consents. */
async function interact(context) {
  if (context.method === 'GET') {
    context.body = '<!doctype html><form method="post"><label>Account <input name="name"></label><button>Log in</button></form>';
    return;
  }
  const { params } = await provider.interactionDetails(context.req, context.res);
  const accountId = new URLSearchParams(await text(context.req)).get('name');
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope('openid');
  grant.addResourceScope(RESOURCE, 'kafka');
  const result = accountId in settings.users ? { login: { accountId }, consent: { grantId: await grant.save() } } : { error: 'access_denied' };
  context.redirect(await provider.interactionResult(context.req, context.res, result));
}

function withChangedClaims(token) {
  const [header, payload] = token.split('.');
  const claims = { ...JSON.parse(Buffer.from(payload, 'base64url')), ...settings.claims };
  const message = `${header}.${Buffer.from(JSON.stringify(claims)).toString('base64url')}`;
  return `${message}.${sign('sha256', Buffer.from(message), settings.hasWrongKey ? wrongKey : key).toString('base64url')}`;
}

provider.use(async (context, next) => {
  if (settings.isDown) {
    issued.failures += 1;
    context.status = 503;
    return;
  }
  if (context.path.startsWith('/interaction/')) return interact(context);
  if (context.path === '/auth') context.query = { ...context.query, ...settings.parameters };
  await next();
  const { body } = context;
  if (!body?.access_token) return;
  if (settings.hasWrongKey || Object.keys(settings.claims).length) body.id_token = withChangedClaims(body.id_token);
  body.expires_in = settings.expiresIn ?? body.expires_in;
  issued.accessToken = body.access_token;
  issued.tokens.push(...[body.access_token, body.id_token, body.refresh_token].filter(Boolean));
  if (context.oidc.params.grant_type === 'refresh_token') issued.refreshes += 1;
});
server.on('request', provider.callback());

balancer.on('request', (incoming, outgoing) => {
  const isFirst = settings.isSticky ? incoming.url.endsWith('/api/sso-start') : !incoming.url.endsWith('/api/sso-finish');
  const port = settings.backends.at(isFirst ? 0 : -1);
  const headers = { ...incoming.headers, 'x-forwarded-for': incoming.socket.remoteAddress };
  const forwarded = request({ host: '127.0.0.1', port, method: incoming.method, path: incoming.url.replace('/tools/kafka', ''), headers, agent: false });
  forwarded.on('response', (response) => response.pipe(outgoing.writeHead(response.statusCode, response.headers))).on('error', () => outgoing.destroy());
  outgoing.on('close', () => forwarded.destroy());
  incoming.pipe(forwarded);
});

console.log(JSON.stringify({ issuer, url }));
for await (const line of createInterface({ input: process.stdin })) {
  Object.assign(settings, JSON.parse(line));
  console.log(JSON.stringify(issued));
}
process.exit();
