// The table that selections.test.ts uses. The tests of the Rust and Python SDKs have the same rows.
import { type RowOf, t, table } from './aspen-guest/index.ts';

export const tasks = table('task', {
  fields: {
    team: t.string,
    id: t.u32,
    owner: t.option(t.string),
    priority: t.enum('low', 'normal', 'high'),
    labels: t.list(t.string),
    due: t.date,
    cost: t.decimal(8, 2),
    hours: t.u32,
    digest: t.bytes,
    ticketCode: t.option(t.string),
    desk: t.record({ wingName: t.string, floor: t.u8 }),
  },
  tag: 'team',
  key: ['id'],
  indexes: {
    latest: { index: ['due'], descending: ['due'], tableWide: true },
    byLabel: { index: ['labels', 'due'], descending: ['due'], tableWide: true },
    byOwner: { index: ['owner', 'due'], global: true },
    byPriority: { index: ['priority', 'hours'] },
    byTicket: { unique: ['ticketCode'] },
    total: { count: [], tableWide: true },
    perLabel: { count: ['labels'], tableWide: true },
    perOwner: { count: ['owner'] },
    perKind: { count: ['digest', 'cost'], global: true },
    spent: { sum: 'cost', by: ['priority'], tableWide: true },
    effort: { sum: 'hours', by: ['due'], tableWide: true },
  },
});

type Task = RowOf<typeof tasks>;

const rows: [string, Task['owner'], Task['priority'], string[], number, string][] = [
  ['a', 'ann', 'high', ['bug', 'ui'], 5, '1.50'],
  ['b', 'bob', 'low', ['bug'], 3, '2.00'],
  ['a', undefined, 'normal', [], 6, '1.50'],
  ['c', 'ann', 'low', ['ui', 'ui', 'doc'], 1, '0.25'],
  ['b', 'ann', 'normal', ['doc', 'bug'], 4, '2.00'],
  ['a', 'bob', 'high', ['ui'], 2, '0.25'],
];

export function insertTasks(): void {
  for (const [at, [team, owner, priority, labels, day, cost]] of rows.entries()) {
    const id = at + 1;
    tasks.insert({
      team,
      id,
      owner,
      priority,
      labels,
      due: `2030-01-0${day}`,
      cost,
      hours: id,
      digest: Uint8Array.of(id % 2, 0x7c),
      ticketCode: `T${id}`,
      desk: { wingName: 'east', floor: 1 },
    });
  }
}

export function ids(found: Iterable<Task>): number[] {
  return Array.from(found, (task) => task.id);
}

/** Never called: the build fails if the compiler accepts one of the marked lines. */
export function selectionTypeErrors(): void {
  tasks.perLabel().groups()[0]!.key.labels satisfies string;
  tasks.perOwner('a').groups()[0]!.key.team satisfies string;
  tasks.spent().groups()[0]!.sum satisfies string;
  tasks.effort().groups()[0]!.sum satisfies bigint;
  // @ts-expect-error: a local index needs a tag.
  tasks.byPriority();
  // @ts-expect-error: a list is selected by an element.
  tasks.byLabel(['bug']);
  // @ts-expect-error: the enum has no such case.
  tasks.byPriority('a', { in: ['urgent'] });
  // @ts-expect-error: an empty option cannot be one of several values.
  tasks.byTicket('a', { in: [undefined] });
  // @ts-expect-error: the groups of a table-wide count have no tag.
  tasks.perLabel().groups()[0]!.key.team satisfies string;
  // @ts-expect-error: only an option can be emptied.
  tasks.patch('a', 1, { hours: null });
  // @ts-expect-error: the field is misspelled.
  tasks.patch('a', 1, { huors: 1 });
  // @ts-expect-error: the key is incomplete.
  tasks.patch('a', { hours: 1 });
}
