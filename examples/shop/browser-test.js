// Drives the shop in two Chromium tabs while a leader is killed.
//
// Usage: node browser-test.js PID PID PID, with the process ids of nodes 1 to 3. The cluster must
// have the `shop` component and no products.
import assert from 'node:assert/strict';
import { execSync, spawn } from 'node:child_process';
import { once } from 'node:events';

import { connect } from 'aspen';
import { chromium } from 'playwright-core';

const nodes = process.argv.slice(2).map(Number);
const screenshot = process.env.SHOP_SCREENSHOT;
const client = await connect(process.env.ASPEN_CONNECT);
const shop = client.component('shop');
await shop.restock('kettle', 3450, 8);
await shop.restock('lamp', 5900, 2);
await shop.restock('rug', 12000, 5);

const executablePath = process.env.CHROMIUM ?? String(execSync('command -v chromium')).trim();
const browser = await chromium.launch({ executablePath });
const context = await browser.newContext({ viewport: { width: 760, height: 600 } });
context.setDefaultTimeout(60_000);
const servers = [];
try {
  // Ada's holds outlast the test, and Ben's expire.
  const [ada, ben] = [await open(3_600_000), await open(1000)];
  await shows(ben, 'lamp', 2, 0, 0);
  for (const item of ['lamp', 'lamp', 'kettle']) assert.equal(await add(ada, item), 200);
  await shows(ben, 'lamp', 0, 2, 0);
  assert.ok(await product(ben, 'lamp').getByRole('button').isDisabled());
  await shows(ada, 'kettle', 7, 1, 0);
  await ada.locator('#holds tr').nth(1).waitFor();
  if (screenshot) await ada.screenshot({ path: screenshot });

  await shop.restock('lamp', 5900, 1);
  assert.equal(await add(ben, 'lamp'), 200);
  // The checkout commits, the leader dies and the response is lost. A second execution would
  // report an empty cart.
  const loseResponse = async (route) => {
    assert.equal((await route.fetch()).status(), 200);
    const { leader } = JSON.parse(execSync('"${ASPEN:-aspen}" debug route "{lamp}" --json'));
    process.kill(nodes[leader - 1], 'SIGKILL');
    await route.abort();
  };
  await ada.route('**/checkout', loseResponse, { times: 1 });
  await ada.getByText('Check out').click();
  await ada.getByText('Order 1: $152.50').waitFor();

  // Both tabs follow the new leader. Only a timer can have released Ben's lamp.
  await shop.restock('lamp', 5900, 10);
  for (const tab of [ada, ben]) {
    await shows(tab, 'lamp', 11, 0, 2);
    await shows(tab, 'kettle', 7, 0, 1);
    await tab.locator('#holds:empty').waitFor({ state: 'attached' });
  }
} finally {
  for (const server of servers) server.kill();
  await browser.close();
  await client.close();
}

/** Starts a web server and opens its page in a new tab. */
async function open(holdMs) {
  const env = { ...process.env, PORT: 0, HOLD_MS: holdMs };
  const options = { env, cwd: new URL('.', import.meta.url), stdio: ['ignore', 'pipe', 'inherit'] };
  const server = spawn(process.execPath, ['server.js'], options);
  servers.push(server);
  const [line] = await Promise.race([once(server.stdout, 'data'), once(server, 'exit')]);
  const tab = await context.newPage();
  tab.on('pageerror', assert.ifError);
  await tab.goto(String(line).match(/http\S+/)[0]);
  return tab;
}

function product(tab, item) {
  return tab.locator('#products tr', { hasText: item });
}

/** Clicks an item's button and returns the final HTTP status. */
async function add(tab, item) {
  const response = tab.waitForResponse((it) => it.url().endsWith(item) && it.status() < 500);
  await product(tab, item).getByRole('button').click();
  return (await response).status();
}

/** Waits until a tab shows an item's available, held and sold units. */
function shows(tab, item, ...levels) {
  const cells = levels.map((units) => `td:text-is("${units}")`).join(' + ');
  return product(tab, item).locator(cells).waitFor();
}
