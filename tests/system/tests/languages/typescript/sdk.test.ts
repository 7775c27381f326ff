// Tests of the TypeScript SDK, with each row of its section in docs/reference/guest-differences.md.
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';

import { Key } from './aspen-guest/index.ts';
import { Aborted, Faulted, Harness } from './aspen-guest/testing.ts';
import type * as app from './app.ts';

const harness = () => new Harness<typeof app>();
const evaluate = (code: string) => harness().call('evaluate', code);
const text = (bytes?: Uint8Array) => new TextDecoder().decode(bytes);
const readJson = (path: string) => JSON.parse(readFileSync(path, 'utf8'));

async function gives(rows: [code: string, result: string][]): Promise<void> {
  for (const [code, result] of rows) assert.equal(await evaluate(code), result, code);
}

async function faults(rows: [code: string, message: RegExp][]): Promise<void> {
  for (const [code, message] of rows) {
    await assert.rejects(evaluate(code), { name: 'Faulted', message }, code);
  }
}

test('tour produces the same results as on a node', async () => {
  const [first, second, refusal, last] = readJson('tour.json');
  const shard = harness();
  assert.equal(await shard.call('tour', 't', 1), first);
  assert.equal(await shard.call('tour', 't', 2), second);
  await assert.rejects(shard.call('tour', 't', 3), new Aborted(refusal));
  assert.equal(await shard.call('tour', 't', 4), last);
});

test('shared vectors are written and read exactly', async () => {
  const { about, ...groups } = readJson('vectors.json') as Record<string, { name: string }[]>;
  for (const [group, cases] of Object.entries(groups)) {
    for (const [index, { name }] of cases.entries()) {
      await assert.doesNotReject(harness().call('checkVector', group, index), `${group}: ${name}`);
    }
  }
});

test('JSON read-modify-write keeps the numbers it does not touch', async () => {
  const shard = harness();
  const rest =
    '"id":9007199254740993,"low":-9223372036854775808,"f":1e+18,"z":-0.0,"s":"9007199254740993"';
  shard.put('k', `{"n":0,${rest}}`);
  await shard.call(
    'evaluate',
    `const row = store.getJson('k'); row.n += 1; store.putJson('k', row)`,
  );
  assert.equal(text(shard.get('k')), `{"n":1,${rest}}`);
  assert.equal(shard.getJson<{ id: bigint }>('k')?.id, 9007199254740993n);
  await gives([
    [
      `store.putJson('k', [5n, 2n ** 53n]); store.getJson('k').map((n) => typeof n)`,
      'number,bigint',
    ],
    [`store.put('k', '2.0'); store.putJson('k', store.getJson('k')); store.get('k').length`, '1'],
  ]);
});

test('a value that would read back differently is refused with its path', async () => {
  for (const put of ['putJson', 'putAs']) {
    await faults([
      [`store.${put}('k', { a: [1, new Set()] })`, /value\.a\[1\] is an instance of Set/],
      [`store.${put}('k', { a: new Map([['b', 1]]) })`, /value\.a is an instance of Map/],
      [`store.${put}('k', { at: new Date() })`, /value\.at is an instance of Date/],
      [`store.${put}('k', new (class Row {})())`, /value is an instance of Row/],
      [`store.${put}('k', new Uint16Array(1))`, /value is an instance of Uint16Array/],
      [`store.${put}('k', [1, , 2])`, /value\[1\] is undefined/],
      [`store.${put}('k', undefined)`, /value is undefined/],
      [`store.${put}('k', { f() {} })`, /value\.f is a function/],
      [`store.${put}('k', ['\\ud800'])`, /value\[0\] is a string with an unpaired surrogate/],
      [`const a = []; a.push(a); store.${put}('k', a)`, /circular or nested/],
    ]);
    const back = `store.${put.replace('put', 'get')}('k')`;
    await gives([
      [`store.${put}('k', { a: undefined, b: null }); Object.keys(${back})`, 'b'],
      [`store.${put}('k', { ['__proto__']: null }); Object.keys(${back})`, '__proto__'],
      [`store.${put}('k', '\\ufeff' + 'a'.repeat(999)); ${back}.length`, '1000'],
    ]);
  }
  await faults([
    [`store.putJson('k', Uint8Array.of(1))`, /an instance of Uint8Array/],
    [`store.putAs('k', new Map([[[1n], 1], [[1n], 2]]))`, /two of its keys are equal/],
    [`store.put('k', Uint8Array.of(34, 255, 34)); store.getJson('k')`, /value of "k" is not JSON/],
  ]);
});

test('arguments of the wrong type throw', () =>
  faults([
    [`store.put('k', 8)`, /value is 8; expected a string/],
    [`store.put('k', [1, 2])`, /value is an instance of Array/],
    [`store.put('k', new Uint16Array(2))`, /value is an instance of Uint16Array/],
    [`store.put('\\ud800', '')`, /unpaired surrogate/],
    [`store.get(7)`, /key is 7/],
    [`store.getMany([{}])`, /key is an instance of Object/],
    [`store.putU64('k', 1)`, /expected a bigint/],
    [`store.scan('{t}', '{t}~', { limit: -1 })`, /limit is -1/],
    [`[...store.prefixIter('{t}', { limit: 1 })]`, /unknown option limit/],
    [`Key.tagged(7)`, /tag is 7/],
    [`Key.tagged('t').part(new Date())`, /key part is an instance of Date/],
    [`Key.tagged('t').part([1, 2])`, /key part is an instance of Array/],
    [`Key.tagged('t').part(1.5)`, /not a safe integer/],
  ]));

test('what the host returns can be passed back to it', async () => {
  const shard = harness();
  shard.put('{t}a', 'x');
  const code = `
    const [entry] = store.prefixIter('{t}');
    const [scanned] = store.scan('{t}', '{t}~').entries;
    const read = [store.get(entry.key), store.getVersioned(scanned.key), store.getMany(['{t}a'])];
    store.putAs(entry.key, [entry, scanned, read, context.caller(), context.roles()]);
    store.delete(entry.key)`;
  assert.equal(await shard.call('evaluate', code), 'true');
});

test('a value of 100 small objects is within the fuel of a call', async () => {
  for (const format of ['Json', 'As']) {
    const shard = harness();
    await shard.call('evaluate', `store.put${format}('k', Array(100).fill({ a: 1, b: 'hello' }))`);
    assert.equal(await shard.call('evaluate', `store.get${format}('k').length`), '100');
  }
});

test('arguments and results cross the boundary unchanged', async () => {
  const row = { unitPrice: 2, delta: -5n, counts: [4294967295], blob: Uint8Array.of(0, 255) };
  const amounts = [
    ['small', -5],
    ['large', -5n],
    ['ratio', -1.5],
    ['exact', -0.1],
    ['count', 2 ** 32 - 1],
  ];
  const rights = { mayRead: true, write: false };
  const cases = {
    sameU32: [0, 2 ** 31, 2 ** 32 - 1],
    sameS64: [-5n, -(2n ** 63n), 2n ** 63n - 1n],
    sameF64: [2, -0, 0.1, NaN, -Infinity],
    sameText: ['', '\ufeffa', '😀'],
    sameAmount: [{ tag: 'unknown' }, ...amounts.map(([tag, val]) => ({ tag, val }))],
    sameRow: [row, { ...row, delta: undefined }],
    sameRest: [
      ['light-red', rights, { tag: 'some', val: undefined }, '😀', true],
      ['blue', rights, { tag: 'none' }, 'a', false],
    ],
  };
  for (const [name, values] of Object.entries(cases)) {
    for (const value of values) assert.deepEqual(await new Harness().call(name, value), value);
  }
  assert.deepEqual(await harness().call('halves', [1, 3]), [0.5, 1.5]);
  assert.deepEqual(await harness().call('asList', 'Uint8Array.of(1, 2)'), [1, 2]);
  await assert.rejects(harness().call('less', -1n, 0n), /TypeError: a is -1n/);
});

test('a result that does not fit its type faults and writes nothing', async () => {
  const shard = harness();
  await assert.rejects(shard.call('less', 5n, 7n), /Faulted: .*result\.ok is -2n; expected u64/);
  const rows = [
    ['asU8', '300', /result is 300; expected u8/],
    ['asU8', '1.5', /result is 1.5/],
    ['asU8', 'undefined', /result is undefined/],
    ['asU8', `throw 'no'`, /uncaught no/],
    ['asBool', `'false'`, /expected a boolean/],
    ['asF32', '1e39', /range of f32/],
    ['asList', 'Int32Array.of(1, -1)', /result\[1\] is -1/],
    ['asRow', '({ unitPrice: 1, delta: 2n ** 63n })', /result\.ok\.delta is 9223372036854775808n/],
    ['asRow', '({ unitPrice: 1, detla: 2n, counts: [], blob: [] })', /unknown field detla and is missing delta/],
    ['asRow', `({ tag: 'ok', val: debits[0](1) })`, /an instance of Promise; expected a record/],
    ['asOutcome', `({ tag: 'ok', value: 1 })`, /unknown field value and is missing val/],
    ['asRow', `throw 'green'`, /result\.err is a string; expected one of light-red, blue/],
    ['asNothing', `({ tag: 'err', val: 'no' })`, /the function has no WIT result/],
    ['asOutcome', 'null.x', /TypeError/],
    ['asOutcome', 'false', /result\.ok is false/],
    ['evaluate', `'\\ud800'`, /unpaired surrogate/],
  ] as const;
  for (const [name, code, message] of rows) {
    await assert.rejects(shard.call(name, `store.put('k', ''); ${code}`), {
      name: 'Faulted',
      message,
    });
  }
  await assert.rejects(shard.call('asRow', `throw 'blue'`), new Aborted('blue'));
  await assert.rejects(shard.call('asRow', `({ tag: 'err', val: 'blue' })`), new Aborted('blue'));
  assert.deepEqual(shard.scan(), []);
});

test('random numbers differ between draws and calls, and derive from the entry', async () => {
  const sources = [
    'Math.random()',
    'context.random()()',
    'crypto.randomUUID()',
    'captured.random()',
  ];
  sources.push('captured.randomUUID()', `captured.getRandomValues(new Uint32Array(2)).join('-')`);
  for (const source of sources) {
    const shard = new Harness<typeof app>({ crossShard: true });
    const draw = async () => (await shard.call('evaluate', `[${source}, ${source}]`)).split(',');
    const [first, second] = [await draw(), await draw()];
    shard.seed = 0n;
    assert.deepEqual(await draw(), first, source);
    [shard.seed, shard.timeMs] = [0n, 1];
    assert.equal(new Set([...first, ...second, ...(await draw())]).size, 6, source);
  }
  assert.match(await evaluate('crypto.randomUUID()'), /^\w{8}-\w{4}-4\w{3}-[89ab]\w{3}-\w{12}$/);
  const mean = await evaluate(
    'Array.from({ length: 400 }, Math.random).reduce((a, b) => a + b) / 400',
  );
  assert.ok(Math.abs(Number(mean) - 0.5) < 0.05, mean);
});

test('clock shows the time of the entry, in UTC', async () => {
  const shard = harness();
  shard.timeMs = 1_800_000_000_000;
  const clocks = [
    'Date.now()',
    '+new Date()',
    'Date.parse(Date())',
    'captured.now()',
    '+new captured.Date()',
  ];
  clocks.push('+new (class extends Date {})()', 'performance.timeOrigin + performance.now()');
  for (const clock of clocks)
    assert.equal(await shard.call('evaluate', clock), '1800000000000', clock);
  await gives([
    ['[+new Date(5), new Date() instanceof Date, new Date().constructor === Date]', '5,true,true'],
    ['[new Date(2027, 6, 1).getTimezoneOffset(), performance.now()]', '0,0'],
  ]);
});

test('top level of a module runs once, at build time', async () => {
  const shard = harness();
  const state = () => shard.call('evaluate', '[atBuild.calls++, atBuild.time, atBuild.random]');
  const first = await state();
  assert.match(first, /^0,0,0\.\d+$/);
  assert.equal(await state(), first);
  assert.match(await evaluate('atBuild.uuid'), /no random source at the top level/);
});

test('console writes to the call log', async () => {
  const shard = harness();
  await shard.call(
    'evaluate',
    `console.log('a', 1n, { b: [1, 'c'] }); console.error('%s of %d', 'x', 2)`,
  );
  assert.deepEqual(shard.log, ['a 1n {b: [1, "c"]}', 'x of 2']);
});

test('uncaught exception reports its location, stack and cause', async () => {
  const lines = readFileSync('probes.ts', 'utf8').split('\n');
  const place = (code: string) => `probes.ts:${lines.findIndex((line) => line.includes(code)) + 1}`;
  const cause = `${place('too deep')}: RangeError: too deep`;
  const stack = [`at inner (${place('too deep')})`, `at failDeep (${place('inner();')})`];
  const log = [...stack, 'caused by Error: the reason', `failed: ${cause}`];
  await assert.rejects(harness().call('failDeep'), new Faulted(cause, log));
  await faults([[`throw Object.assign(new Error('bug'), { payload: 'x' })`, /Error: bug/]]);
});

test('async function commits all of its writes or none', async () => {
  const shard = harness();
  const writes = `store.put('{t}a', ''); await 0; store.put('{t}b', '')`;
  await assert.rejects(
    shard.call('evaluate', `(async () => { ${writes}; throw 'no' })()`),
    Aborted,
  );
  assert.equal(shard.scan().length, 0);
  await shard.call('evaluate', `(async () => { ${writes} })()`);
  assert.equal(shard.scan().length, 2);
  await faults([['new Promise(() => {})', /never settles/]]);
});

test('rejected promise that nobody awaits faults', async () => {
  const ignored = /unhandled promise rejection: insufficient/;
  for (const debit of [0, 1, 2, 3, 4].map((index) => `debits[${index}]`)) {
    await faults([[`const left = ${debit}(2); 'done'`, ignored]]);
    await gives([
      [`${debit}(1)`, '1'],
      [`${debit}(1); 'done'`, 'done'],
      [`${debit}(2).catch(() => 'caught')`, 'caught'],
      [`(async () => { try { await ${debit}(2) } catch { return 'caught' } })()`, 'caught'],
    ]);
  }
  await faults([
    [`[1, 2].map(debits[0]).length`, ignored],
    [`debits[0](2).then(() => {}); 'done'`, ignored],
    [`Promise.all([debits[0](2)]); 'done'`, ignored],
    [`Promise.reject('insufficient'); 'done'`, ignored],
    [`new Promise((_, reject) => reject('insufficient')); 'done'`, ignored],
    [`queueMicrotask(() => { throw new Error('late') }); 'done'`, /late/],
  ]);
  await gives([[`Promise.allSettled([1, 2].map(debits[0])).then((all) => all.length)`, '2']]);
});

test('localeCompare sorts ASCII as Node.js does', async () => {
  const letters = Array.from({ length: 95 }, (_, index) => String.fromCharCode(32 + index));
  const words = [
    ...letters,
    '\t',
    '\n',
    '',
    'ab',
    'aB',
    'Ab',
    'Aa',
    'a b',
    'a-b',
    'a10',
    'a9',
    'abc',
  ].reverse();
  const sorted = await evaluate(
    `JSON.stringify(${JSON.stringify(words)}.sort((a, b) => a.localeCompare(b)))`,
  );
  assert.deepEqual(
    JSON.parse(sorted),
    words.sort((a, b) => a.localeCompare(b, 'en')),
  );
});

test('APIs that need locale data, timers or Node.js throw', async () => {
  await faults([
    [`'é'.localeCompare('f')`, /localeCompare of non-ASCII text is not available/],
    [`'a'.localeCompare('b', 'sv')`, /no locale data/],
    [`'a9'.localeCompare('a10', undefined, { numeric: true })`, /no locale data/],
    [`new Date().toLocaleString('en-US', { timeZone: 'Asia/Tokyo' })`, /no locale data/],
    [`new Date().toLocaleDateString()`, /no locale data/],
    [`[1234.5].toLocaleString()`, /no locale data/],
    [`1234n.toLocaleString()`, /no locale data/],
    [`'I'.toLocaleLowerCase('tr')`, /no locale data/],
    [`new Intl.Collator()`, /Intl is not defined/],
    [`new TextDecoder('latin1')`, /only UTF-8/],
    [`Buffer.from('a')`, /Buffer is not defined/],
    [`setTimeout(() => {}, 1)`, /no timers/],
    [`fetch('http://localhost')`, /no network/],
  ]);
  await gives([
    [`'É'.toLocaleLowerCase()`, 'é'],
    ['typeof crypto.subtle', 'undefined'],
  ]);
});

test('Unicode and the web APIs behave as in Node.js', async () => {
  for (const code of [
    `['é'.normalize('NFD').length, 'ΟΣ'.toLowerCase(), /\\u017f/iu.test('s'), /\\p{L}/u.test('é')]`,
    `new URL('../b c?q=é#x', 'https://user@Bücher.example:443/a/a').href`,
    `URL.canParse('no url') + new URLSearchParams({ a: 'b c', d: '&' }).toString()`,
    `const map = new Map([[1n, new Date(5)]]); +structuredClone({ map }).map.get(1n)`,
    `btoa('abc') + atob('YQ==')`,
    `new TextEncoder().encode('é\\ud800')`,
    `JSON.stringify(new TextEncoder().encodeInto('a😀é', new Uint8Array(6)))`,
    `new TextDecoder().decode(Uint8Array.of(239, 187, 191, 97, 240, 159, 98))`,
    `const decoder = new TextDecoder();
     [...new TextEncoder().encode('é😀')].map((byte) => decoder.decode(Uint8Array.of(byte), { stream: true }))`,
    `[0.1 + 0.2, 1e21, (1.005).toFixed(2), 7n ** 40n, new Date('2027-01-05T12:00:00+02:00').toISOString()]`,
  ])
    assert.equal(await evaluate(code), String((0, eval)(`{ ${code} }`)), code);
});

test('polyfills do not replace the collections', async () => {
  await gives([
    ['Map.groupBy([1, 2], (n) => n % 2).size', '2'],
    [`try { structuredClone(() => {}) } catch ({ name }) { name }`, 'DataCloneError'],
  ]);
});

test('JSON with a duplicate key is not rounded', async () => {
  await faults([[`store.put('k', '{"a":1,"a":9007199254740993}'); store.getJson('k')`, /duplicate/]]);
});

test('hostile scripts end in typed faults', async () => {
  await gives([['const down = (n) => (n ? 1 + down(n - 1) : 0); down(550)', '550']]);
  await faults([
    ['const down = () => 1 + down(); down()', /call stack overflow/],
    [`JSON.parse('['.repeat(1e5))`, /RangeError|call stack overflow/],
    ['try { new Uint8Array(1 << 27) } catch {}', /out of memory/],
    [`for (const all = []; ; ) all.push(new Uint8Array(1 << 20))`, /out of memory/],
    [`/^(a|a)+$/.test('a'.repeat(60) + 'b')`, /out of fuel: it spent (9\d|100)% on code/],
    [`for (;;) store.put('k', new Uint8Array(1 << 20))`, /out of fuel: .* [5-9]\d% on reads and writes/],
  ]);
});

test('harness enforces the limits of a node', async () => {
  await faults([
    [`store.put('', '')`, /length/],
    [`store.put('k'.repeat(1025), '')`, /length/],
    [`store.put('k', new Uint8Array((1 << 20) + 1))`, /length/],
    ['for (;;);', /out of fuel/],
  ]);
  // A function cannot catch a fault.
  const twoTags = `store.put('one', ''); try { store.put('other', '') } catch {}`;
  const shard = harness();
  await assert.rejects(shard.call('evaluate', twoTags), /different tag/);
  assert.equal(shard.revision, 0n);
  await new Harness({ crossShard: true }).call('evaluate', twoTags);
});

test('harness runs concurrent calls in order and hands out copies', async () => {
  const shard = harness();
  assert.deepEqual(await Promise.all([shard.call('add', 'n', 1n), shard.call('add', 'n', 1n)]), [
    1n,
    2n,
  ]);
  assert.ok(shard.fuel > 0);
  shard.get('n')![0] = 9;
  assert.equal(await shard.call('evaluate', `store.get('n')[0] = 9; store.getU64('n')`), '2');
  shard.putAs(Key.tagged('t').part(1), { cents: 5n });
  assert.equal(await shard.call('evaluate', `store.getAs(Key.tagged('t').part(1)).cents`), '5');
});

test('timers and TTLs follow the time of the harness', async () => {
  const [shard, code] = [harness(), "store.putWithTtl('t', 'x', 5)"];
  await shard.call('evaluate', `timers.set('t', 10, 'evaluate', ["${code}"], { everyMs: 1000 })`);
  const seen = [];
  for (const ms of [9, 5, 1, 995]) {
    await shard.advance(ms);
    seen.push(shard.scan().length);
  }
  assert.deepEqual([seen, shard.timerDue('t')], [[0, 1, 0, 1], 2010]);
  await shard.call('evaluate', "timers.cancel('t')");
  assert.equal(shard.timerDue('t'), undefined);
});

test('a timer accepts the values that its function would receive', async () => {
  for (const call of [
    "'sameRow', [{ unitPrice: 1, counts: Uint32Array.of(7), blob: Uint8Array.of(1) }]",
    "'sameAmount', [{ val: -5n, tag: 'large' }]",
    "'sameRest', [['light-red', { mayRead: true }, undefined, 'é', true]]",
  ]) {
    const shard = harness();
    await shard.call('evaluate', `timers.set('k', 0, ${call})`);
    assert.equal(shard.timerDue('k'), 0);
    await shard.advance(0);
    assert.equal(shard.timerDue('k'), undefined);
  }
  await faults([["timers.set('t', 0, 'sameU32', [1.5])", /argument n of same-u32 must be a u32/]]);
});

test('decimals, timestamps and UUIDs are passed exactly', async () => {
  const shard = new Harness();
  const exact = ['-1.50', -1n, '0190b5a0-7d7d-7000-8000-0000000000ff'];
  assert.deepEqual(await shard.call('sameExact', exact), exact);
  await assert.rejects(shard.call('asDecimal', '0.1'), /expected a decimal as a string/);
  await assert.rejects(shard.call('asDecimal', `'0.' + '3'.repeat(29)`), /^Faulted/);
});
