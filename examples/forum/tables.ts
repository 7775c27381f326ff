// The tables of the forum. A board's threads, posts and votes have the board as their tag.
import { t, table } from './aspen-guest/index.ts';

export const members = table('member', {
  fields: { id: t.u32, name: t.string, joined: t.date },
  tag: 'id',
  indexes: { byName: { unique: ['name'], global: true } },
});

export const boards = table('board', {
  fields: { id: t.string, title: t.string },
  tag: 'id',
});

export const threads = table('thread', {
  fields: {
    board: t.string,
    id: t.u32,
    author: t.u32,
    title: t.string,
    labels: t.list(t.string),
    created: t.timestamp,
  },
  tag: 'board',
  key: ['id'],
  indexes: {
    newest: { index: ['created'], descending: ['created'], tableWide: true },
    byLabel: { index: ['labels', 'created'], descending: ['created'], tableWide: true },
    total: { count: [], tableWide: true },
    perLabel: { count: ['labels'], tableWide: true },
  },
});

export const posts = table('post', {
  fields: {
    board: t.string,
    thread: t.u32,
    id: t.u32,
    author: t.u32,
    body: t.string,
    created: t.timestamp,
  },
  tag: 'board',
  key: ['thread', 'id'],
  indexes: { byAuthor: { index: ['author', 'created'], descending: ['created'], global: true } },
});

export const votes = table('vote', {
  fields: { board: t.string, thread: t.u32, member: t.u32 },
  tag: 'board',
  key: ['thread', 'member'],
  indexes: { perThread: { count: ['thread'] } },
});

export const subscriptions = table('subscription', {
  fields: { reader: t.u32, author: t.u32 },
  tag: 'reader',
  key: ['author'],
  indexes: { byAuthor: { index: ['author'], global: true } },
});
