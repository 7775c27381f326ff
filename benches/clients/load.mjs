// Measures throughput with 256 operations in flight: load.mjs TICKET SECONDS put|call
import { connect } from 'aspen';

const [ticket, seconds, what] = process.argv.slice(2);
const client = await connect(ticket);
const value = Buffer.alloc(100, 'v');
const end = Date.now() + 1000 * Number(seconds);
let done = 0;

const padded = (number, digits) => String(number).padStart(digits, '0');

async function work(_, begin) {
  for (let number = begin * 7919; Date.now() < end; done++) {
    number += 1;
    if (what === 'put') {
      await client.put(`key-${padded(number % 100_000, 12)}`, value);
    } else {
      const accounts = [number, number + 1].map((account) => padded(account % 10_000, 8));
      await client.call('bank', 'transfer', [...accounts, 1n], { key: 'account' });
    }
  }
}

await Promise.all(Array.from({ length: 256 }, work));
console.log(done / Number(seconds));
await client.close();
