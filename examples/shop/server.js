// The shop's web server in Express. It keeps no state: the rules are in src/lib.rs.
import { once } from 'node:events';
import { fileURLToPath } from 'node:url';

import * as aspen from 'aspen';
import express from 'express';

/** How long a customer has to check out, in milliseconds. */
const HOLD_MS = Number(process.env.HOLD_MS ?? 60_000);

const client = await aspen.connect();
/** @type {aspen.Component<Shop> & aspen.Methods<Shop>} */
const shop = client.component('shop');
/** @import { Shop } from './shop.js' */

/** Amounts and times are far below 2^53. @type {(key: string, value: unknown) => unknown} */
const replacer = (_, value) => (typeof value === 'bigint' ? Number(value) : value);

const app = express().set('json replacer', replacer);
app.use(express.static(fileURLToPath(new URL('public', import.meta.url))));

app.post('/carts/:cart/items/:item', async (request, response) => {
  const { item, cart } = request.params;
  response.json(await idempotent(request).reserve(item, cart, HOLD_MS));
});

app.delete('/carts/:cart/items/:item', async (request, response) => {
  response.json(await idempotent(request).release(request.params.item, request.params.cart));
});

app.post('/carts/:cart/checkout', async (request, response) => {
  response.json(await idempotent(request).checkout(request.params.cart));
});

app.get('/products', (_, response) => {
  return stream(response, (signal) => shop.with({ signal }).subscribe.products());
});

app.get('/carts/:cart', ({ params: { cart } }, response) => {
  return stream(response, (signal) => shop.with({ signal }).subscribe.holds(cart));
});

app.use(
  /** @type {express.ErrorRequestHandler} */ (
    (error, _, response, next) => {
      const fail = (/** @type {number} */ status) =>
        response.status(status).json({ error: error.value ?? error.message });
      if (error instanceof aspen.FunctionError) fail(409);
      else if (error instanceof aspen.IdempotencyMismatch) fail(422);
      else if (error instanceof aspen.InvalidArgument) fail(400);
      // The browser repeats the request with the same idempotency key.
      else if (error instanceof aspen.AspenError) fail(503);
      else next(error);
    }
  ),
);

const server = app.listen(Number(process.env.PORT ?? 8000), '127.0.0.1', () => {
  const { port } = /** @type {import('node:net').AddressInfo} */ (server.address());
  console.log(`listening on http://127.0.0.1:${port}`);
});

/** Returns the functions with the request's idempotency key. @param {express.Request} request */
function idempotent(request) {
  return shop.with({ idempotencyKey: request.get('Idempotency-Key') ?? '' });
}

/**
 * Sends each result of a live query as a server-sent event. The browser reconnects if it ends.
 *
 * @param {express.Response} response
 * @param {(signal: AbortSignal) => AsyncIterable<unknown>} subscribe
 */
async function stream(response, subscribe) {
  const closed = new AbortController();
  const { signal } = closed;
  response.type('text/event-stream').on('close', () => closed.abort());
  try {
    for await (const result of subscribe(signal)) {
      const event = `data: ${JSON.stringify(result, replacer)}\n\n`;
      // While this waits for a slow browser, Aspen skips intermediate results.
      if (!response.write(event)) await once(response, 'drain', { signal });
    }
  } catch (error) {
    if (!signal.aborted) console.error(error);
  }
  response.end();
}
