-- The tables and transactions of examples/tpcc, for PostgreSQL. There is one copy of the items, and
-- the history has no key.

CREATE TABLE warehouse (
  id int, name text, street_1 text, street_2 text, city text, state text, zip text,
  tax numeric(4,4), ytd numeric(12,2), PRIMARY KEY (id));

CREATE TABLE district (
  warehouse int, id int, name text, street_1 text, street_2 text, city text, state text, zip text,
  tax numeric(4,4), ytd numeric(12,2), next_order int, PRIMARY KEY (warehouse, id));

CREATE TABLE customer (
  warehouse int, district int, id int, first text, middle text, last text, street_1 text,
  street_2 text, city text, state text, zip text, phone text, since timestamptz, credit text,
  credit_limit numeric(12,2), discount numeric(4,4), balance numeric(12,2),
  ytd_payment numeric(12,2), payments int, deliveries int, data text,
  PRIMARY KEY (warehouse, district, id));

CREATE TABLE history (
  warehouse int, id bigint, district int, customer_warehouse int, customer_district int,
  customer int, date timestamptz, amount numeric(6,2), data text);

CREATE TABLE new_order (
  warehouse int, district int, order_id int, PRIMARY KEY (warehouse, district, order_id));

CREATE TABLE orders (
  warehouse int, district int, id int, customer int, entered timestamptz, carrier int,
  line_count int, all_local bool, PRIMARY KEY (warehouse, district, id));

CREATE TABLE order_line (
  warehouse int, district int, order_id int, number int, item int, supplier int,
  delivered timestamptz, quantity int, amount numeric(6,2), district_info text,
  PRIMARY KEY (warehouse, district, order_id, number));

CREATE TABLE item (
  id int, image int, name text, price numeric(5,2), data text, PRIMARY KEY (id));

CREATE TABLE stock (
  warehouse int, item int, quantity int, dist_01 text, dist_02 text, dist_03 text, dist_04 text,
  dist_05 text, dist_06 text, dist_07 text, dist_08 text, dist_09 text, dist_10 text, ytd int,
  order_count int, remote_count int, data text, PRIMARY KEY (warehouse, item));

CREATE INDEX ON customer (warehouse, district, last, first);
CREATE INDEX ON orders (warehouse, district, customer, id);

CREATE TYPE priced AS (name text, stock int, brand bool, price numeric, amount numeric);
CREATE TYPE shipped AS (item int, supplier int, quantity int, amount numeric, date timestamptz);

CREATE FUNCTION customer_named(w int, d int, wanted text) RETURNS int LANGUAGE plpgsql STABLE AS $$
DECLARE
  ids int[] := ARRAY(
    SELECT id FROM customer WHERE warehouse = w AND district = d AND last = wanted ORDER BY first);
BEGIN
  RETURN ids[(cardinality(ids) + 1) / 2];
END $$;

-- An unused item raises no_data_found, which rolls the order back.
CREATE FUNCTION new_order(
  w int, d int, c int, items int[], suppliers int[], quantities int[],
  OUT placed int, OUT buyer text, OUT rating text, OUT total numeric, OUT lines priced[])
LANGUAGE plpgsql AS $$
DECLARE taxes numeric; rebate numeric; k int; q int; i record; s record;
BEGIN
  SELECT tax INTO taxes FROM warehouse WHERE id = w;
  SELECT discount, last, credit INTO rebate, buyer, rating
    FROM customer WHERE warehouse = w AND district = d AND id = c;
  UPDATE district SET next_order = next_order + 1 WHERE warehouse = w AND id = d
    RETURNING next_order - 1, taxes + tax INTO placed, taxes;
  INSERT INTO orders VALUES (w, d, placed, c, now(), NULL, cardinality(items), w = ALL (suppliers));
  INSERT INTO new_order VALUES (w, d, placed);
  total := 0;
  -- The client sorts the lines, which avoids deadlocks.
  FOR k IN 1..cardinality(items) LOOP
    q := quantities[k];
    SELECT name, price, data INTO STRICT i FROM item WHERE id = items[k];
    UPDATE stock SET
        quantity = quantity - q + CASE WHEN quantity < q + 10 THEN 91 ELSE 0 END, ytd = ytd + q,
        order_count = order_count + 1, remote_count = remote_count + (suppliers[k] <> w)::int
      WHERE warehouse = suppliers[k] AND item = items[k]
      RETURNING quantity, data, (ARRAY[dist_01, dist_02, dist_03, dist_04, dist_05,
        dist_06, dist_07, dist_08, dist_09, dist_10])[d] AS info INTO s;
    INSERT INTO order_line
      VALUES (w, d, placed, k, items[k], suppliers[k], NULL, q, q * i.price, s.info);
    lines[k] := (i.name, s.quantity, i.data LIKE '%ORIGINAL%' AND s.data LIKE '%ORIGINAL%',
      i.price, q * i.price)::priced;
    total := total + q * i.price;
  END LOOP;
  total := round(total * (1 - rebate) * (1 + taxes), 2);
END $$;

CREATE FUNCTION payment(
  w int, d int, cw int, cd int, who int, named text, paid numeric,
  OUT payer int, OUT owed numeric, OUT screen text[])
LANGUAGE plpgsql AS $$
DECLARE wh warehouse; di district; c customer;
BEGIN
  payer := coalesce(who, customer_named(cw, cd, named));
  UPDATE customer SET
      balance = balance - paid, ytd_payment = ytd_payment + paid, payments = payments + 1,
      data = CASE credit WHEN 'BC'
        THEN left(concat_ws(' ', id, cd, cw, d, w, paid, data), 500) ELSE data END
    WHERE warehouse = cw AND district = cd AND id = payer RETURNING * INTO STRICT c;
  -- The most contended row is locked last.
  UPDATE district SET ytd = ytd + paid WHERE warehouse = w AND id = d RETURNING * INTO di;
  UPDATE warehouse SET ytd = ytd + paid WHERE id = w RETURNING * INTO wh;
  INSERT INTO history VALUES (w, NULL, d, cw, cd, payer, now(), paid, wh.name || '    ' || di.name);
  owed := c.balance;
  screen := ARRAY[
    wh.street_1, wh.street_2, wh.city, wh.state, wh.zip, di.street_1, di.street_2, di.city,
    di.state, di.zip, c.first, c.middle, c.last, c.street_1, c.street_2, c.city, c.state, c.zip,
    c.phone, c.credit, CASE c.credit WHEN 'BC' THEN left(c.data, 200) ELSE '' END];
END $$;

CREATE FUNCTION order_status(
  w int, d int, who int, named text, OUT buyer int, OUT name text, OUT owed numeric,
  OUT latest int, OUT placed timestamptz, OUT shipper int, OUT lines shipped[])
LANGUAGE plpgsql STABLE AS $$
BEGIN
  buyer := coalesce(who, customer_named(w, d, named));
  SELECT concat_ws(' ', first, middle, last), balance INTO STRICT name, owed
    FROM customer WHERE warehouse = w AND district = d AND id = buyer;
  SELECT id, entered, carrier INTO latest, placed, shipper
    FROM orders WHERE warehouse = w AND district = d AND customer = buyer ORDER BY id DESC LIMIT 1;
  lines := ARRAY(
    SELECT (item, supplier, quantity, amount, delivered)::shipped FROM order_line
    WHERE warehouse = w AND district = d AND order_id = latest ORDER BY number);
END $$;

CREATE FUNCTION delivery(w int, shipper int) RETURNS int[] LANGUAGE plpgsql AS $$
DECLARE done int[] := '{}'; o int; c int; total numeric;
BEGIN
  FOR d IN 1..10 LOOP
    SELECT order_id INTO o FROM new_order WHERE warehouse = w AND district = d
      ORDER BY order_id LIMIT 1 FOR UPDATE;
    CONTINUE WHEN NOT FOUND;
    DELETE FROM new_order WHERE warehouse = w AND district = d AND order_id = o;
    UPDATE orders SET carrier = shipper WHERE warehouse = w AND district = d AND id = o
      RETURNING customer INTO c;
    WITH line AS (
      UPDATE order_line SET delivered = now() WHERE warehouse = w AND district = d AND order_id = o
      RETURNING amount) SELECT sum(amount) INTO total FROM line;
    UPDATE customer SET balance = balance + total, deliveries = deliveries + 1
      WHERE warehouse = w AND district = d AND id = c;
    done := done || o;
  END LOOP;
  RETURN done;
END $$;

CREATE FUNCTION stock_level(w int, d int, threshold int) RETURNS int LANGUAGE plpgsql STABLE AS $$
DECLARE o int := (SELECT next_order FROM district WHERE warehouse = w AND id = d);
BEGIN
  RETURN (
    SELECT count(*) FROM stock WHERE warehouse = w AND quantity < threshold AND item = ANY (ARRAY(
      SELECT item FROM order_line
      WHERE warehouse = w AND district = d AND order_id >= o - 20 AND order_id < o)));
END $$;
