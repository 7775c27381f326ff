// The shop's page. Both tables show live queries; a click only sends a request.

const ATTEMPTS_MAX = 10;
const RETRY_MS = 1000;

// Each tab has its own cart.
const cart = `/carts/${(sessionStorage.cart ??= crypto.randomUUID())}`;
const element = (id) => document.getElementById(id);
const price = (cents) => `$${(cents / 100).toFixed(2)}`;
const itemPath = (item) => `${cart}/items/${encodeURIComponent(item)}`;

follow('/products', (products) => {
  const rows = products.map(({ item, cents, free, held, sold }) => {
    const add = button('Add', () => send('POST', itemPath(item)), free === 0);
    return row(item, price(cents), free, held, sold, add);
  });
  element('products').replaceChildren(...rows);
});

follow(cart, (holds) => {
  const rows = holds.map(({ item, units, expires }) => {
    const remove = button('Remove', () => send('DELETE', itemPath(item)));
    return row(item, units, new Date(expires).toLocaleTimeString(), remove);
  });
  element('holds').replaceChildren(...rows);
  element('checkout').disabled = holds.length === 0;
});

element('checkout').onclick = async () => {
  const receipt = await send('POST', `${cart}/checkout`);
  if (receipt) element('message').textContent = `Order ${receipt.number}: ${price(receipt.cents)}`;
};

function follow(path, render) {
  const events = new EventSource(path);
  events.onerror = () => (element('connection').textContent = 'Reconnecting');
  events.onmessage = ({ data }) => {
    element('connection').textContent = 'Live';
    render(JSON.parse(data));
  };
}

/** Repeats a request until it is answered. The idempotency key makes it take effect once. */
async function send(method, path) {
  const headers = { 'Idempotency-Key': crypto.randomUUID() };
  for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt++) {
    const response = await fetch(path, { method, headers }).catch(() => undefined);
    const body = await response?.json().catch(() => undefined);
    if (body !== undefined && response.status < 500) {
      element('message').textContent = response.ok ? '' : body.error;
      return response.ok ? body : undefined;
    }
    element('message').textContent = 'Retrying';
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
  element('message').textContent = 'The shop is not responding. Check your cart later.';
}

function row(...cells) {
  const row = document.createElement('tr');
  for (const cell of cells) row.insertCell().append(cell);
  return row;
}

function button(textContent, onclick, disabled = false) {
  return Object.assign(document.createElement('button'), { textContent, onclick, disabled });
}
