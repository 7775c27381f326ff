-- The free space in each page allows heap-only updates, which do not modify the index.
CREATE TABLE kv (key bytea PRIMARY KEY, value bytea NOT NULL) WITH (fillfactor = 80);
CREATE TABLE account (id bigint PRIMARY KEY, balance bigint NOT NULL) WITH (fillfactor = 80);

-- Locks the lower ID first, so transfers cannot deadlock. READ COMMITTED needs no retries.
CREATE PROCEDURE transfer(payer bigint, payee bigint, amount bigint) LANGUAGE plpgsql AS $$
DECLARE
    low bigint := least(payer, payee);
    high bigint := greatest(payer, payee);
    change bigint := CASE WHEN payer < payee THEN -amount ELSE amount END;
BEGIN
    UPDATE account SET balance = balance + change WHERE id = low AND balance + change >= 0;
    IF FOUND THEN
        UPDATE account SET balance = balance - change WHERE id = high AND balance - change >= 0;
    END IF;
    IF NOT FOUND THEN
        RAISE 'an account is missing or overdrawn';
    END IF;
END $$;
