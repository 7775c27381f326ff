/**
 * Types for `client.component('tables')`, generated from the component
 * `sha256:59dd3a3d5ddb75b0ec06b36d778f6c40434b5fab09becd7a6ce6f6ab0d4ebb5e`.
 *
 * Do not edit. Regenerate with `aspen function client-gen --lang typescript`.
 */

export type ClassRow =
  | 'first'
  | 'second';

export type Tables = {
  run(row: ClassRow): void;
};

export type ClassAt =
  | '2nd'
  | 'Self'
  | 'self'
  | 'it\'s "x"';

export type ClassUnitPrice = {
  '__proto__': (bigint | undefined)[];
};

export type SampleStatus =
  | 'held'
  | 'waiting';

export type SamplePlace = {
  x: number;
  y: number;
};

export type SamplePayment =
  | { tag: 'card'; val: bigint }
  | { tag: 'cash' };

export type SampleRights = {
  grantAll: boolean;
  read: boolean;
};

export type ClassRow_ = {
  self: bigint;
  from: number;
  unregistered: number;
  at: ClassAt;
  unitPrice: number;
  unit_price: ClassUnitPrice | undefined;
};

export type ClassTable = import('aspen').Table<
  ClassRow_,
  [self: bigint, from: number],
  {
    get: [self: bigint, at: ClassAt];
  },
  {
    aspen: [self: bigint, unitPrice: number];
  }
>;

/** Returns a handle that reads and watches the table `class`. */
export function classTable(client: import('aspen').Client): ClassTable {
  const schema =
    '{"name":"class","version":1,"fields":[{"name":"self","type":"s64"},' +
    '{"name":"from","type":"u32"},{"name":"unregistered","type":"u8","default":9},' +
    '{"name":"at","type":{"enum":["2nd","Self","self","it\'s \\"x\\""]}},' +
    '{"name":"unitPrice","type":"u8"},{"name":"unit_price",' +
    '"type":{"option":{"record":{"__proto__":{"list":{"option":"u64"}}}}}}],' +
    '"key":["self","from"],"indexes":[]}';
  return client.table('class', { schema });
}

export type MovingRow = {
  id: number;
  price: number;
};

export type MovingTable = import('aspen').Table<
  MovingRow,
  [id: number],
  {},
  {
    prices: [id: number];
  }
>;

/** Returns a handle that reads and watches the table `moving`. */
export function movingTable(client: import('aspen').Client): MovingTable {
  const schema =
    '{"name":"moving","version":2,"fields":[{"name":"id","type":"u8"},' +
    '{"name":"price","type":"u32"}],"key":["id"],"indexes":[]}';
  return client.table('moving', { schema });
}

export type SampleRow = {
  group: string;
  id: bigint;
  delta: bigint;
  small: number;
  ratio: number;
  flag: boolean;
  note: string | undefined;
  blob: Uint8Array;
  status: SampleStatus;
  labels: string[];
  scores: [string, number][];
  pair: [number, string];
  place: SamplePlace;
  payment: SamplePayment;
  price: string;
  rate: string;
  paidAt: bigint;
  token: string;
  rights: SampleRights;
};

export type SampleTable = import('aspen').Table<
  SampleRow,
  [group: string, id: bigint],
  {
    by_ratio: [group: string, status: SampleStatus, ratio: number];
    by_note: { allTags: [note: string | undefined] };
    by_price: [group: string, price: string, paid_at: bigint, token: string];
  },
  {
    deltas: [group: string, flag: boolean];
    prices: [group: string];
  }
>;

/** Returns a handle that reads and watches the table `sample`. */
export function sampleTable(client: import('aspen').Client): SampleTable {
  const schema =
    '{"name":"sample","version":1,"fields":[{"name":"group","type":"string"},' +
    '{"name":"id","type":"u64"},{"name":"delta","type":"s64"},{"name":"small",' +
    '"type":"u32","default":7},{"name":"ratio","type":"f64"},{"name":"flag",' +
    '"type":"bool"},{"name":"note","type":{"option":"string"}},{"name":"blob",' +
    '"type":"bytes"},{"name":"status","type":{"enum":["held","waiting"]}},' +
    '{"name":"labels","type":{"list":"string"}},{"name":"scores",' +
    '"type":{"map":"s32"}},{"name":"pair","type":{"tuple":["u8","string"]}},' +
    '{"name":"place","type":{"record":{"x":"s16","y":"f32"}}},{"name":"payment",' +
    '"type":{"variant":{"card":"u64","cash":null}}},{"name":"price",' +
    '"type":{"decimal":[18,2]}},{"name":"rate","type":{"decimal":null}},' +
    '{"name":"paid_at","type":"timestamp"},{"name":"token","type":"uuid"},' +
    '{"name":"rights","type":{"flags":["grant-all","read"]}}],"key":["group","id"],' +
    '"indexes":[]}';
  return client.table('sample', { schema });
}
