// A tour of `store` and `context`. tour.json has the results.
import { Key, context, parts, store } from './aspen-guest/index.ts';

export function tour(name: string, step: number): string {
  const tag = `{${name}}`;
  const utf8 = new TextDecoder();
  const show = (name: string) => {
    const found = store.getVersioned(tag + name);
    if (!found) return '-';
    const [created, written] = [found.createRevision, found.modRevision].map(
      (of) => context.revision() - of,
    );
    return `${utf8.decode(found.value)}:${found.version}:${created}:${written}`;
  };
  const names = (entries: Iterable<store.Entry>) =>
    Array.from(entries, (entry) => utf8.decode(entry.key).slice(tag.length)).join();
  if (step === 0) return [context.principal() ?? 'nobody', ...context.roles()].join(' ');
  if (step === 1) {
    for (const name of 'abcdefgh') store.put(tag + name, name + name);
    const removed = [store.delete(`${tag}b`), store.delete(`${tag}b`), store.delete(`${tag}e`)];
    store.put(`${tag}b`, 'new');
    const there = [...removed, store.exists(`${tag}a`), store.exists(`${tag}e`)]
      .map(Number)
      .join('');
    return [there, show('a'), show('b'), show('e'), names(store.range(`${tag}b`, `${tag}g`))].join(
      ' ',
    );
  }
  if (step === 2) {
    const seen = [];
    for (const entry of store.prefixIter(tag, { reverse: true })) {
      seen.push(entry);
      if (names([entry]) === 'g') {
        store.put(`${tag}cc`, 'ahead');
        store.delete(`${tag}c`);
        store.put(`${tag}z`, 'behind');
      }
    }
    const page = store.scan(tag, `${tag}~`, { limit: 2 });
    return [names(seen), names(page.entries), Number(page.more), show('b'), show('cc')].join(' ');
  }
  if (step === 3) {
    store.put(`${tag}a`, 'lost');
    throw 'no';
  }
  const json = { é: [1, null, true] };
  store.putJson(`${tag}j`, json);
  store.putU64(`${tag}n`, (1n << 64n) - 2n);
  const values = ['x', -300n, 0n, 1n << 63n, true, Uint8Array.of(0, 0x61)];
  const key = values.reduce((key: Key, value) => key.part(value), Key.tagged('t'));
  const hex = Array.from(key.bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');
  const cart = Key.tagged(name).part('cart');
  for (const number of [1, 2, 3]) store.put(cart.part(number), '');
  const carts = Array.from(store.below(cart)).length;
  const same = String(parts(key.bytes).parts) === String(values);
  const read = JSON.stringify(store.getJson(`${tag}j`)) === JSON.stringify(json);
  const text = utf8.decode(store.get(`${tag}j`));
  return [show('a'), text, store.getU64(`${tag}n`), hex, carts, Number(same), Number(read)].join(
    ' ',
  );
}
