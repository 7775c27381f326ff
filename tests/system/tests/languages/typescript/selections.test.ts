// Tests of selections: merged ranges, offsets, groups, deletes and partial updates.
import assert from 'node:assert/strict';
import { test } from 'node:test';

import { Harness } from './aspen-guest/testing.ts';
import type * as tables from './tables.ts';

type Work<Result> = (scope: typeof tables, argument: any) => Result;

/** Runs the source of `work` on six new tasks. Records omit the fields that are `undefined`. */
async function run<Result>(work: Work<Result>, argument?: unknown): Promise<Result> {
  const shard = new Harness({ crossShard: true });
  await shard.call('evaluate', 'tables.insertTasks()');
  shard.putAs('k', { argument });
  const result = `(${work})(tables, store.getAs('k').argument)`;
  await shard.call('evaluate', `store.putAs('k', { result: ${result} })`);
  return shard.getAs<{ result: Result }>('k')!.result;
}

/** Checks the pairs of an actual and an expected value that `work` returns. */
async function check(work: Work<[actual: unknown, expected: unknown][]>): Promise<void> {
  const pairs = await run(work);
  assert.deepEqual(
    pairs.map(([actual]) => actual),
    pairs.map(([, expected]) => expected),
  );
}

test('table-wide index orders all tags', () =>
  check(({ tasks, ids }) => [
    [ids(tasks.latest()), [3, 1, 5, 2, 6, 4]],
    [ids(tasks.latest().range({ gte: '2030-01-02', lt: '2030-01-05' }).reverse()), [6, 2, 5]],
    [tasks.total().count(), 6],
    [tasks.effort().range({ gte: '2030-01-04' }).count(), 3],
    [tasks.effort().range({ gte: '2030-01-04' }).sum(), 9n],
  ]));

test('global index without a value omits empty options', () =>
  check(({ tasks, ids }) => [
    [ids(tasks.byOwner()), [4, 5, 1, 6, 2]],
    [ids(tasks.byOwner().range({ gte: 'b' })), [6, 2]],
  ]));

test('enums sort as declared', () =>
  check(({ tasks, ids }) => [
    [ids(tasks.byPriority('a')), [3, 1, 6]],
    [ids(tasks.byPriority('b').range({ gte: 'normal' })), [5]],
    [tasks.spent().range({ gte: 'normal' }).sum(), '5.25'],
  ]));

test('several values are merged by the following fields', () =>
  check(({ tasks, ids }) => {
    const teams = { in: ['a', 'b'] };
    const owned = tasks.byOwner({ in: ['bob', 'ann'] });
    return [
      [ids(tasks.scan({ in: ['b', 'a', 'b', 'z'] })), [1, 2, 3, 5, 6]],
      [ids(tasks.scan('a', { in: [6, 1, 2] })), [1, 6]],
      [ids(tasks.byPriority(teams)), [2, 3, 5, 1, 6]],
      [ids(tasks.byPriority('a', { in: ['high', 'normal'] })), [1, 3, 6]],
      [ids(tasks.byPriority(teams, { in: ['high', 'low'] }).range({ gte: 2 })), [2, 6]],
      [ids(owned.limit(3)), [4, 6, 2]],
      [ids(owned.reverse().skip(1).limit(3)), [5, 2, 6]],
      [tasks.perOwner({ in: ['a', 'c'] }).count(), 4],
    ];
  }));

test('empty list of values selects nothing', () =>
  check(({ tasks }) => {
    const none = tasks.byOwner({ in: [] });
    return [
      [none.page(2), { rows: [] }],
      [[none.count(), none.exists(), none.delete()], [0, false, 0]],
    ];
  }));

test('cursor resumes a merged selection in a later call', async () => {
  const page: Work<{ ids: number[]; cursor: Uint8Array | undefined }> = ({ tasks, ids }, at) => {
    const { rows, cursor } = tasks.byOwner({ in: ['ann', 'bob'] }).reverse().after(at).page(3);
    return { ids: ids(rows), cursor };
  };
  const first = await run(page);
  assert.deepEqual([first.ids, await run(page, first.cursor)], [[1, 5, 2], { ids: [6, 4] }]);
});

test('index on a list selects each row once, and needs an element', async () => {
  await check(({ tasks, ids }) => [
    [ids(tasks.byLabel('ui')), [1, 6, 4]],
    [ids(tasks.byLabel({ in: ['bug', 'ui'] })), [1, 5, 2, 6, 4]],
    [tasks.byLabel({ in: ['bug', 'ui'] }).count(), 5],
    [tasks.perLabel('ui').count(), 3],
  ]);
  await assert.rejects(run(({ tasks }) => tasks.byLabel().count()), /select a value for it/);
});

test('skip and limit apply to every way of reading', () =>
  check(({ tasks, ids }) => {
    const middle = tasks.latest().limit(3).skip(2);
    const none = tasks.latest().limit(0);
    const { rows, cursor } = middle.page(2);
    return [
      [ids(middle), [5, 2, 6]],
      [ids(middle.reverse().toArray()), [2, 5, 1]],
      [middle.first()?.id, 5],
      [[middle.count(), middle.skip(2).count()], [3, 2]],
      [[5, 6].map((count) => tasks.latest().skip(count).exists()), [true, false]],
      [ids(rows), [5, 2]],
      [ids(tasks.latest().skip(1).after(cursor)), [4]],
      [middle.page(3).cursor === undefined, true],
      [[none.first() === undefined, ids(none), none.exists()], [true, [], false]],
    ];
  }));

test('page of no rows has a cursor if rows follow', () =>
  check(({ tasks, ids }) => {
    const after = (skipped: number) => tasks.latest().skip(skipped).page(0).cursor;
    return [
      [[0, 5, 6].map((skipped) => after(skipped) === undefined), [false, false, true]],
      [ids(tasks.latest().after(after(0))), ids(tasks.latest())],
      [ids(tasks.latest().after(after(2))), [5, 2, 6, 4]],
    ];
  }));

test('loop that writes skips once and keeps its limit', async () => {
  const seen = await run(({ tasks }) =>
    Array.from(tasks.latest().skip(1).limit(3), (task) => {
      tasks.patch(task.team, task.id, { due: '2030-01-01' });
      tasks.scan('b', 5).delete();
      return task.id;
    }),
  );
  assert.deepEqual(seen, [1, 2, 6]);
});

test('groups have typed keys and sums', async () => {
  const found = await run(({ tasks }) => ({
    labels: tasks.perLabel().groups(),
    owners: tasks.perOwner('a').groups(),
    kinds: tasks.perKind(Uint8Array.of(0, 0x7c)).groups(),
    spent: tasks.spent().groups(),
    effort: tasks.effort().range({ gte: '2030-01-06' }).groups(),
    total: tasks.total().groups(),
  }));
  const digest = Uint8Array.of(0, 0x7c);
  assert.deepEqual(found, {
    labels: [
      { key: { labels: 'bug' }, count: 3 },
      { key: { labels: 'doc' }, count: 2 },
      { key: { labels: 'ui' }, count: 3 },
    ],
    owners: [
      { key: { team: 'a' }, count: 1 },
      { key: { team: 'a', owner: 'ann' }, count: 1 },
      { key: { team: 'a', owner: 'bob' }, count: 1 },
    ],
    kinds: [
      { key: { digest, cost: '0.25' }, count: 2 },
      { key: { digest, cost: '2.00' }, count: 1 },
    ],
    spent: [
      { key: { priority: 'low' }, count: 2, sum: '2.25' },
      { key: { priority: 'normal' }, count: 2, sum: '3.50' },
      { key: { priority: 'high' }, count: 2, sum: '1.75' },
    ],
    effort: [{ key: { due: '2030-01-06' }, count: 1, sum: 3n }],
    total: [{ key: {}, count: 6 }],
  });
});

test('delete removes the selected rows from all indexes', () =>
  check(({ tasks, ids }) => [
    [tasks.byLabel({ in: ['bug', 'doc'] }).skip(1).limit(2).delete(), 2],
    [ids(tasks.latest()), [3, 1, 6, 4]],
    [tasks.scan('a').delete(), 3],
    [ids(tasks.byOwner()), [4]],
    [[tasks.total().count(), tasks.perLabel().groups().length], [1, 2]],
  ]));

test('patch changes only the fields that are not undefined', () =>
  check(({ tasks, ids }) => {
    const before = tasks.get('a', 1)!;
    const changes = { desk: { wingName: 'west', floor: 2 }, labels: ['doc'] };
    tasks.patch('a', 1, { ...changes, owner: null, ticketCode: undefined, hours: undefined });
    tasks.patch('a', 1, {});
    return [
      [tasks.get('a', 1), { ...before, ...changes, owner: undefined }],
      [ids(tasks.byOwner('ann')), [4, 5]],
      [ids(tasks.byLabel('doc')), [1, 5, 4]],
    ];
  }));

test('rejected patch names the row or the field', async () => {
  const shard = new Harness({ crossShard: true });
  await shard.call('evaluate', 'tables.insertTasks()');
  const before = shard.scan();
  for (const [input, expected] of [
    ['2, { hours: 0 }', /^not-found task has no row/],
    ['1, { id: 9 }', /^invalid id is in the primary key/],
    ['1, { hours: null }', /^invalid hours: expected u32/],
    ['1, { huors: 1 }', /^invalid .*unknown field huors/],
    ['1, { hours: 1, due: new Date() }', /^invalid task.due is an instance of Date/],
    ['1, { desk: { floor: 2 } }', /^invalid desk: .*wing_name/],
  ] as const) {
    const patch = `tables.tasks.patch('a', ${input})`;
    const code = `try { ${patch} } catch (it) { it.kind + ' ' + it.message }`;
    assert.match(String(await shard.call('evaluate', code)), expected);
  }
  assert.deepEqual(shard.scan(), before);
});

test('duplicate names its constraint as it was declared', async () => {
  const found = await run(({ tasks, TableError }) => {
    const insert = () => tasks.insert(tasks.get('a', 1)!);
    const patch = () => tasks.patch('a', 1, { ticketCode: 'T3' });
    return [insert, patch].map((write) => {
      try {
        return write();
      } catch (error) {
        return error instanceof TableError && error.constraint;
      }
    });
  });
  assert.deepEqual(found, [
    { table: 'task', fields: ['team', 'id'] },
    { table: 'task', index: 'byTicket', fields: ['ticketCode'] },
  ]);
});
