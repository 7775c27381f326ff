// Code that must compile, and calls that must not. This file is never executed.
import { connect, type Client, type Item, type Written } from 'aspen';

import type { Echo, Point, Rights } from './echo.js';

export async function good(client: Client): Promise<Written> {
  const first: IteratorResult<Item, void> = await client.scan('a/', { limit: 1 }).next();
  const length: number | undefined = first.value?.record.value.length;
  const sum: number = await client.transact(async (t) => (await t.get('a'))?.length ?? length ?? 0);
  return client.put('sum', String(sum), { ttlMs: 1000, signal: AbortSignal.timeout(10) });
}

export async function typed(client: Client): Promise<Point[]> {
  const echo = client.component<Echo>('echo');
  const rights: Rights = await echo.call('rights', [{ grantAll: true }], { key: 'k' });
  await echo.call('figure', [{ tag: 'dot', val: { x: 1, y: 2 } }], {
    key: 'k',
    crossShard: rights.read === true,
  });
  // @ts-expect-error: cents are a bigint
  await echo.call('check', [5, undefined], { key: 'k' });
  // @ts-expect-error: there is no such case
  await echo.call('figure', [{ tag: 'square' }], { key: 'k' });
  // @ts-expect-error: there is no such function
  await echo.call('rob', [], { key: 'k' });
  await echo.with({ key: 'k' }).rights(await echo.rights(rights));
  // @ts-expect-error: methods check their arguments
  await echo.points(5);
  for await (const points of echo.subscribe.points([])) return points;
  // @ts-expect-error: live queries check their arguments
  echo.with({ key: 'k' }).subscribe.points(5);
  return echo.query('points', [[{ x: 1, y: 2 }]], { key: 'k' });
}

export async function bad(client: Client): Promise<void> {
  // @ts-expect-error: a value is bytes or text
  await client.put('a', 1);
  // @ts-expect-error: a key is bytes or text
  await client.call('bank', 'open', ['ada', 1], { key: 1 });
  // @ts-expect-error: the record may be missing
  (await client.get('a')).value;
  // @ts-expect-error: there is no such option
  await connect('.aspen', { timeout: 1 });
}
