-- A database with the features that an import must carry over or report. See dumps.rs.

CREATE TYPE rating AS ENUM ('G', 'PG-13', 'pg 13', 'it''s NAME', '18+');
CREATE DOMAIN year AS integer NOT NULL CHECK (VALUE > 1900);

CREATE TABLE film (
    id serial PRIMARY KEY,
    title varchar(40) NOT NULL UNIQUE,
    rating rating,
    released year,
    language char(8),
    price numeric(19, 4) DEFAULT 4.99,
    cast_names text[],
    poster bytea,
    length interval,
    is_long boolean GENERATED ALWAYS AS (length > '2 hours') STORED
);
CREATE INDEX film_by_price ON film (price DESC);
CREATE INDEX film_by_lower_title ON film (lower(title));
INSERT INTO film (title, rating, released, language, cast_names, poster, length) VALUES
    (E'A\t"B"\n\\.', 'PG-13', 1999, 'English', '{"a, b",NULL}', '\x00ff', '90 minutes'),
    ('incomplete export', 'it''s NAME', 2001, '', '{}', NULL, NULL);

-- Names that need another spelling in Aspen, or in one of the languages.
CREATE TABLE "Class" (
    "Line No" smallint,
    "filmID" integer REFERENCES film,
    type text,
    "from" uuid,
    self real,
    bytes bigint,
    constructor double precision,
    address_2 date,
    PRIMARY KEY ("Line No", "filmID"),
    UNIQUE ("filmID", type)
);
CREATE INDEX ON "Class" ("from");
INSERT INTO "Class" VALUES
    (1, 2, 't', '00000000-0000-0000-0000-000000000001', 0.5, 9007199254740993, 'NaN', '2030-01-31');

-- Partitions on two levels, and no primary key.
CREATE TABLE payment (amount numeric NOT NULL, paid timestamptz) PARTITION BY RANGE (paid);
CREATE TABLE payment_old PARTITION OF payment FOR VALUES FROM (MINVALUE) TO ('2000-01-01')
    PARTITION BY RANGE (amount);
CREATE TABLE payment_old_all PARTITION OF payment_old DEFAULT;
CREATE TABLE payment_rest PARTITION OF payment DEFAULT;
CREATE INDEX ON payment (paid);
INSERT INTO payment VALUES
    (1.50, '0001-01-01 00:00:00Z'), (2, '1880-01-01 00:00:00.5Z'), (2, '2030-01-31 08:00:00Z');

-- Children that repeat a key and disagree on a type, and a value that is not a date.
CREATE TABLE city (name text PRIMARY KEY, founded date NOT NULL);
CREATE TABLE capital (state char(2) NOT NULL) INHERITS (city);
CREATE TABLE borough (state integer) INHERITS (city);
INSERT INTO borough VALUES ('Albany', '1800-01-01', 7);
INSERT INTO city VALUES ('', '-infinity');
INSERT INTO capital VALUES ('Albany', '1686-07-22', 'NY');

-- A key that cannot be a tag, and a type that hides one of Rust's.
CREATE TABLE vec (name text PRIMARY KEY, mro integer);
INSERT INTO vec VALUES ('{a}', 1);

-- Types that Aspen lacks, with values whose text sorts in another order.
CREATE TYPE public."time" AS (hours integer, note text);
CREATE TABLE shift (
    id integer PRIMARY KEY,
    starts time(3),
    lasts interval day to second,
    notes jsonb,
    terminal inet,
    planned timestamp,
    revised timestamp[],
    breaks time[],
    overtime public."time",
    flags bit(4)
);
CREATE INDEX ON shift (lasts);
INSERT INTO shift VALUES
    (1, '9:00', '10 days', '{"a":[1]}', '10.0.0.9', '2030-01-31 08:00', '{"2030-01-01"}'),
    (2, '14:30', '2 days', '"b"', '10.0.0.10', '2030-07-31 08:00', '{}'),
    (3, NULL, '48 hours', NULL, NULL, NULL, NULL);
UPDATE shift SET breaks = '{12:00}', overtime = '(,)', flags = '1010' WHERE id = 1;

CREATE SCHEMA archive;
CREATE TABLE archive.film (id uuid PRIMARY KEY);

CREATE VIEW cheap AS SELECT * FROM film WHERE price < 5;
CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
COPY public.film (id) FROM stdin;
RETURN NEW;
END $$;
CREATE TRIGGER touched BEFORE UPDATE ON film FOR EACH ROW EXECUTE FUNCTION touch();
CREATE PROCEDURE pay() BEGIN ATOMIC SELECT 1; INSERT INTO payment VALUES (1, now()); END;
