// A forum: members, boards, threads with labels, posts, votes and subscriptions.
import { type RowOf, TableError, context, mutation, query, t } from './aspen-guest/index.ts';
import { boards, members, posts, subscriptions, threads, votes } from './tables.ts';

const PAGE = 20;

const summary = t
  .record({
    board: t.string,
    id: t.u32,
    title: t.string,
    labels: t.list(t.string),
    created: t.timestamp,
    author: t.string,
    votes: t.u32,
    hasVoted: t.bool,
  })
  .named('summary');

const message = t
  .record({
    board: t.string,
    thread: t.u32,
    id: t.u32,
    author: t.string,
    body: t.string,
    created: t.timestamp,
  })
  .named('message');

const cursor = t.option(t.bytes);

/** Returns the name of each row's author. */
function authorsOf(rows: { author: number }[]): string[] {
  const found = members.getFields(rows.map((row) => [row.author]), 'name');
  return found.map((member) => member!.name);
}

function summarize(rows: RowOf<typeof threads>[], reader: number) {
  const authors = authorsOf(rows);
  const own = votes.getFields(rows.map((row) => [row.board, row.id, reader]), 'member');
  return rows.map((row, at) => ({
    ...row,
    author: authors[at]!,
    votes: votes.perThread(row.board, row.id).count(),
    hasVoted: own[at] !== undefined,
  }));
}

function messagesOf(rows: RowOf<typeof posts>[]) {
  const authors = authorsOf(rows);
  return rows.map((row, at) => ({ ...row, author: authors[at]! }));
}

export const newestThreads = query({
  description: 'Returns a page of the newest threads of all boards, and the number of threads.',
  args: { reader: t.u32, offset: t.u32 },
  returns: t.record({ threads: t.list(summary), total: t.u32 }).named('listing'),
  crossShard: true,
  handler({ reader, offset }) {
    const page = threads.newest().skip(offset).limit(PAGE).toArray();
    return { threads: summarize(page, reader), total: threads.total().count() };
  },
});

export const labeledThreads = query({
  description: 'Returns the newest threads that have any of these labels.',
  args: { reader: t.u32, labels: t.list(t.string) },
  returns: t.list(summary),
  crossShard: true,
  handler: ({ reader, labels }) =>
    summarize(threads.byLabel({ in: labels }).limit(PAGE).toArray(), reader),
});

export const labels = query({
  description: 'Returns each label with the number of its threads.',
  returns: t.list(t.record({ label: t.string, count: t.u32 }).named('label-count')),
  crossShard: true,
  handler: () =>
    threads.perLabel().groups().map(({ key, count }) => ({ label: key.labels, count })),
});

export const readThread = query({
  description: "Returns a page of a thread's posts, and the cursor for the next page.",
  args: { board: t.string, thread: t.u32, after: cursor },
  returns: t.record({ posts: t.list(message), next: cursor }).named('thread-page'),
  crossShard: true,
  handler({ board, thread, after }) {
    const page = posts.scan(board, thread).after(after).page(PAGE);
    return { posts: messagesOf(page.rows), next: page.cursor };
  },
});

export const feed = query({
  description: 'Returns the latest posts of the authors to whom the reader subscribes.',
  args: { reader: t.u32 },
  returns: t.list(message),
  crossShard: true,
  handler({ reader }) {
    const followed = subscriptions.scan(reader).fields('author').toArray();
    const authors = followed.map((row) => row.author);
    return messagesOf(posts.byAuthor({ in: authors }).limit(PAGE).toArray());
  },
});

export const subscribers = query({
  description: 'Returns the number of members who subscribe to an author.',
  args: { author: t.u32 },
  returns: t.u32,
  crossShard: true,
  handler: ({ author }) => subscriptions.byAuthor(author).count(),
});

export const join = mutation({
  description: 'Adds a member.',
  args: { id: t.u32, name: t.string },
  tag: 'id',
  handler({ id, name }) {
    try {
      members.insert({ id, name, joined: new Date().toISOString().slice(0, 10) });
    } catch (error) {
      const isTaken = error instanceof TableError && error.constraint?.index === 'byName';
      throw isTaken ? `the name ${name} is taken` : error;
    }
  },
});

export const createBoard = mutation({
  description: 'Adds a board.',
  args: { id: t.string, title: t.string },
  tag: 'id',
  handler: (board) => boards.insert(board),
});

export const startThread = mutation({
  description: 'Adds a thread with its first post, and returns its id within the board.',
  args: { board: t.string, author: t.u32, title: t.string, labels: t.list(t.string), body: t.string },
  returns: t.u32,
  tag: 'board',
  crossShard: true,
  handler({ board, author, title, labels, body }) {
    if (!boards.get(board)) throw `there is no board ${board}`;
    const id = Number(threads.nextId(board));
    threads.insert({ board, id, author, title, labels, created: context.now() });
    reply.handler({ board, thread: id, author, body });
    return id;
  },
});

export const reply = mutation({
  description: 'Adds a post, and returns its id within the thread.',
  args: { board: t.string, thread: t.u32, author: t.u32, body: t.string },
  returns: t.u32,
  tag: 'board',
  crossShard: true,
  handler({ board, thread, author, body }) {
    if (!members.scan(author).exists()) throw `there is no member ${author}`;
    if (!threads.scan(board, thread).exists()) throw `there is no thread ${thread}`;
    const id = (posts.scan(board, thread).reverse().fields('id').first()?.id ?? 0) + 1;
    posts.insert({ board, thread, id, author, body, created: context.now() });
    return id;
  },
});

export const editThread = mutation({
  description: 'Changes the title or the labels of a thread.',
  args: {
    board: t.string,
    id: t.u32,
    title: t.option(t.string),
    labels: t.option(t.list(t.string)),
  },
  tag: 'board',
  handler: ({ board, id, title, labels }) => threads.patch(board, id, { title, labels }),
});

export const deleteThread = mutation({
  description: 'Deletes a thread with its posts and votes. Returns false if it does not exist.',
  args: { board: t.string, id: t.u32 },
  returns: t.bool,
  tag: 'board',
  handler({ board, id }) {
    posts.scan(board, id).delete();
    votes.scan(board, id).delete();
    return threads.delete(board, id);
  },
});

export const vote = mutation({
  description: "Records a member's vote for a thread, and returns the number of its votes.",
  args: { board: t.string, thread: t.u32, member: t.u32 },
  returns: t.u32,
  tag: 'board',
  handler({ board, thread, member }) {
    if (!threads.scan(board, thread).exists()) throw `there is no thread ${thread}`;
    votes.upsert({ board, thread, member });
    return votes.perThread(board, thread).count();
  },
});

export const subscribe = mutation({
  description: "Adds an author's posts to a reader's feed.",
  args: { reader: t.u32, author: t.u32 },
  tag: 'reader',
  handler: (subscription) => subscriptions.upsert(subscription),
});
