// Serves the page from its sources, bundled again at each reload. Everything else goes to `fluvial ui`, which checks it.
import { createServer, request as forward } from 'node:http';
import type { AddressInfo } from 'node:net';
import { extname } from 'node:path';
import { startUi } from '../tests/fleet.ts';
import { bundle } from './bundle.ts';

const TYPES: Record<string, string> = {
  '.html': 'text/html',
  '.js': 'text/javascript',
  '.css': 'text/css',
  '.svg': 'image/svg+xml',
};

const ui = await startUi([]);
let files = await bundle();
const server = createServer((request, response) => {
  const path = request.url?.split('?')[0] ?? '';
  const name = path === '/ui/' ? 'index.html' : path.replace('/ui/', '');
  if (!files.has(name)) {
    const { method, headers } = request;
    const forwarded = forward(ui.origin, { path: request.url, method, headers }, (answer) => {
      answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
    });
    response.on('close', () => forwarded.destroy());
    request.pipe(forwarded.on('error', () => response.destroy()));
    return;
  }
  (name === 'index.html' ? bundle() : Promise.resolve(files)).then(
    (bundled) => {
      files = bundled;
      response.writeHead(200, { 'content-type': TYPES[extname(name)] ?? 'text/plain' }).end(files.get(name));
    },
    (error: unknown) => response.writeHead(500, { 'content-type': 'text/plain' }).end(String(error)),
  );
});
await new Promise<void>((listening) => server.listen(0, '127.0.0.1', listening));
for (;;) {
  const link = new URL(await ui.nextLink(0));
  link.port = String((server.address() as AddressInfo).port);
  console.log(link.href);
}
