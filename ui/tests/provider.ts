// An OpenID Connect provider that signs everybody in as "ann". It checks the client, the redirect and PKCE.
import { execFileSync } from 'node:child_process';
import { createHash, generateKeyPairSync, randomUUID, sign } from 'node:crypto';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';

export const CLIENT = 'fluvial-web';

export async function startProvider(folder: string, redirectUri: string) {
  const [keyFile, certFile] = [`${folder}/provider.key`, `${folder}/provider.crt`];
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2 -subj /CN=provider';
  const extensions = '-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE';
  execFileSync('openssl', [...`${request} ${extensions}`.split(' '), '-keyout', keyFile, '-out', certFile], {
    stdio: 'pipe',
  });
  const cert = readFileSync(certFile, 'utf8');
  const { publicKey, privateKey } = generateKeyPairSync('rsa', { modulusLength: 2048 });
  const challenges = new Map<string, string | null>();
  const grants: string[] = [];
  /** While `error` is set, the provider sends the user back with it. */
  const refusal: { error?: string } = {};
  let refreshToken: string | undefined;

  function tokens(seconds: number) {
    const claims = { iss: issuer, aud: CLIENT, sub: 'ann', exp: Math.floor(Date.now() / 1000) + seconds };
    const signed = [{ alg: 'RS256', kid: 'one' }, claims]
      .map((part) => Buffer.from(JSON.stringify(part)).toString('base64url'))
      .join('.');
    const signature = sign('sha256', Buffer.from(signed), privateKey).toString('base64url');
    return { id_token: `${signed}.${signature}`, refresh_token: (refreshToken = randomUUID()) };
  }

  /** The first ID token has already expired, so that the page has to renew it. */
  function redeem(form: URLSearchParams) {
    grants.push(form.get('grant_type') ?? '');
    if (form.get('client_id') !== CLIENT) return undefined;
    if (form.get('grant_type') === 'refresh_token')
      return form.get('refresh_token') === refreshToken ? tokens(3600) : undefined;
    const [code, verifier] = [form.get('code') ?? '', form.get('code_verifier') ?? ''];
    const isValid = challenges.get(code) === createHash('sha256').update(verifier).digest('base64url');
    return challenges.delete(code) && isValid && form.get('redirect_uri') === redirectUri ? tokens(-3600) : undefined;
  }

  const server = createServer({ key: readFileSync(keyFile), cert }, (request, response) => {
    const { pathname, searchParams: query } = new URL(request.url ?? '', issuer);
    const reply = (body?: object) =>
      response
        .writeHead(body ? 200 : 400, { 'access-control-allow-origin': new URL(redirectUri).origin })
        .end(JSON.stringify(body ?? { error: 'invalid_grant' }));
    if (pathname === '/.well-known/openid-configuration') {
      reply({
        issuer,
        jwks_uri: `${issuer}/keys`,
        authorization_endpoint: `${issuer}/authorize`,
        token_endpoint: `${issuer}/token`,
      });
    } else if (pathname === '/keys') {
      reply({ keys: [{ ...publicKey.export({ format: 'jwk' }), kid: 'one', alg: 'RS256' }] });
    } else if (pathname === '/token') {
      void text(request).then((body) => reply(redeem(new URLSearchParams(body))));
    } else if (
      query.get('client_id') === CLIENT &&
      query.get('redirect_uri') === redirectUri &&
      query.get('code_challenge_method') === 'S256'
    ) {
      const code = randomUUID();
      challenges.set(code, query.get('code_challenge'));
      const answer = refusal.error ? `error=${refusal.error}` : `code=${code}`;
      response.writeHead(302, { location: `${redirectUri}?${answer}&state=${query.get('state') ?? ''}` }).end();
    } else {
      reply();
    }
  });
  await new Promise<void>((listening) => server.listen(0, '127.0.0.1', listening));
  const issuer = `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { issuer, cert, grants, refusal, stop: () => server.close().closeAllConnections() };
}
