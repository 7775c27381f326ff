// An online store. Express serves HTTP; the business logic runs in the `inventory` component.
//
// Order requests are idempotent because each order has an ID. Run with `node shop.js`.
import { connect, FunctionError } from 'aspen';
import express from 'express';

/** How long a customer has to pay, in milliseconds. */
const RESERVED_MS = 15n * 60n * 1000n;

const client = await connect(process.env.ASPEN_CONNECT);
/** @type {import('aspen').Component<import('./inventory.js').Inventory>} */
const inventory = client.component('inventory');

const app = express();
app.use(express.json());
// Units and times are far below 2^53.
app.set('json replacer', (/** @type {string} */ _, /** @type {unknown} */ value) =>
  typeof value === 'bigint' ? Number(value) : value,
);

app.get('/items/:item', async ({ params: { item } }, response) => {
  response.json(await inventory.query('show', [item], { key: `{${item}}` }));
});

app.post('/items/:item/stock', async ({ params: { item }, body }, response) => {
  response.json(await inventory.call('restock', [item, units(body)], { key: `{${item}}` }));
});

app.put('/items/:item/orders/:order', async ({ params: { item, order }, body }, response) => {
  response.json({
    until: await inventory.call('reserve', [item, order, units(body), RESERVED_MS], {
      key: `{${item}}`,
    }),
  });
});

app.put('/items/:item/orders/:order/payment', async ({ params: { item, order } }, response) => {
  response.json(await inventory.call('confirm', [item, order], { key: `{${item}}` }));
});

app.delete('/items/:item/orders/:order', async ({ params: { item, order } }, response) => {
  response.json({ released: await inventory.call('release', [item, order], { key: `{${item}}` }) });
});

app.use(
  /** @type {express.ErrorRequestHandler} */ (
    (error, _, response, next) => {
      if (error instanceof FunctionError) response.status(409).json({ error: error.value });
      else if (error instanceof RangeError) response.status(422).json({ error: error.message });
      else next(error);
    }
  ),
);

const server = app.listen(Number(process.env.PORT ?? 8000), '127.0.0.1', () => {
  const { port } = /** @type {import('node:net').AddressInfo} */ (server.address());
  console.log(`listening on http://127.0.0.1:${port}`);
});

/** Reads `{ "units": 3 }`. @param {any} body */
function units(body) {
  const units = body?.units;
  if (!Number.isInteger(units) || units < 1 || units >= 2 ** 32)
    throw new RangeError('units must be a positive 32-bit integer');
  return BigInt(units);
}
