// Appended to tables.ts: a table with a migration, which no call uses.
table('memo', {
  fields: { id: t.u64, size: t.u64 },
  tag: 'id',
  version: 2,
  previous: { id: t.u64, size: t.u32 },
  migrate: (old) => ({ id: old.id, size: BigInt(old.size) }),
});
