-- The tables of `cases.sql` and `grammar.txt`. PostgreSQL runs this file, and `postgres.rs` copies
-- the tables to Aspen. The comment of a table has its indexes in Aspen.

-- Aspen's other integers, and the types that they have in SQL.
create domain u8 as integer;
create domain u16 as integer;
create domain u32 as bigint;
create domain u64 as numeric(20, 0);
create domain s8 as integer;
create domain s16 as integer;

create type priority as enum ('low', 'normal', 'high', 'PG-13');

-- The tables one, two and few have these columns, and overlapping rows. Each has unique ids.
create table sample (
    id integer not null,
    tag text not null,
    grp integer not null,
    big u64 not null,
    flag boolean not null,
    state priority not null,
    cost numeric(19, 4) not null,
    born date not null,
    weight double precision not null,
    maybe boolean,
    u8 u8,
    u16 u16,
    u32 u32,
    u64 u64,
    s8 s8,
    s16 s16,
    s32 integer,
    s64 bigint,
    f32 real,
    f64 double precision,
    txt text,
    bin bytea,
    price numeric(12, 2),
    rate numeric,
    due date,
    seen timestamptz,
    uid uuid,
    prio priority,
    ints integer[],
    words text[]
);

-- Chooses one of the values for a row. The choice is arbitrary, but always the same.
create function pick(id integer, variadic choices text[]) returns text language sql as $$
    select choices[1 + ('x' || left(md5(id || choices::text), 7))::bit(28)::int
        % cardinality(choices)]
$$;

insert into sample select
    id,
    pick(id, 'u', 'u1', 'u10', 'U', '5', 'é'),
    pick(id, '-100', '-9', '0', '1', '2', '5', '10')::integer,
    pick(id, '0', '5', '7', '9223372036854775808', '18446744073709551615')::u64,
    pick(id, 'true', 'false')::boolean,
    pick(id, 'low', 'normal', 'high', 'PG-13')::priority,
    pick(id, '0', '0.0001', '2.5', '-2.5', '19.99', '1234567.89', '999999999999999.9999')::numeric,
    pick(id, '1969-12-31', '2000-02-29', '2024-02-29', '2030-01-31', '2030-03-31')::date,
    pick(id, '0', '0.1', '0.5', '1', '2.5', '-1.5', '100.25')::float8,
    pick(id, null, 'true', 'false')::boolean,
    pick(id, null, null, '0', '1', '2', '7', '255')::u8,
    pick(id, null, null, '0', '3', '10', '1000', '65535')::u16,
    pick(id, null, null, '0', '1', '5', '100', '4294967295')::u32,
    pick(id, null, null, '0', '2', '7', '9007199254740993', '18446744073709551615')::u64,
    pick(id, null, null, '-128', '-7', '-1', '0', '2', '127')::s8,
    pick(id, null, null, '-32768', '-10', '0', '1', '5', '32767')::s16,
    pick(id, null, null, '-2147483648', '-1', '0', '2', '10', '2147483647')::integer,
    pick(id, null, null, '-9223372036854775808', '-5', '0', '7', '9223372036854775807')::bigint,
    pick(id, null, null, 'NaN', 'Infinity', '-0', '0', '0.5', '-2', '123.79', '16777216')::real,
    pick(id, null, null, 'NaN', 'Infinity', '-Infinity', '-0', '0', '0.1', '2.5', '1e20')::float8,
    pick(id, null, null, '', 'ab', 'AB', 'abc', 'a_c%', ' a, "b" ', '5', '05',
        'Éa', '日本語', 'u1'),
    pick(id, null, null, '\x', '\x00', '\x00ff', '\x61', '\xff')::bytea,
    pick(id, null, null, '0', '0.07', '0.99', '-1', '10.10', '132.70', '1234567.89')::numeric,
    pick(id, null, null, '0', '9.5', '35', '120', '-0.125', '0.000001', '19.99')::numeric,
    pick(id, null, null, '1900-02-28', '1969-12-31', '1970-01-01', '2021-01-03', '2024-02-29',
        '2024-12-30', '2030-01-31', '2030-02-01')::date,
    pick(id, null, null, '1900-03-01 12:00', '1969-12-31 23:59:59.999999', '1970-01-01',
        '2024-02-29 23:30', '2030-01-31', '2030-01-31 08:00:00.5', '2030-12-31 23:59')::timestamptz,
    pick(id, null, '00000000-0000-0000-0000-000000000000', '0190a3f4-0000-7000-8000-00000000000a',
        'ffffffff-ffff-ffff-ffff-ffffffffffff')::uuid,
    pick(id, null, null, 'low', 'normal', 'high', 'PG-13')::priority,
    pick(id, null, '{}', '{1}', '{1,2,2}', '{5,NULL}', '{-1,10,0}')::integer[],
    pick(id, null, '{}', '{ab}', '{ab,"a b",""}', '{é,u1}')::text[]
from generate_series(1, 70) id;

create table one (like sample, primary key (tag, grp, id));
insert into one select * from sample where id <= 45;
comment on table one is '[
    {"name": "by_id", "kind": "unique", "fields": ["id"], "global": true},
    {"name": "by_txt", "kind": "index", "fields": ["txt", "f32"]},
    {"name": "by_price", "kind": "index", "fields": ["price", "seen"], "descending": ["price"]},
    {"name": "by_prio", "kind": "index", "fields": ["prio", "flag", "cost"], "global": true},
    {"name": "by_f64", "kind": "index", "fields": ["f64", "bin"], "global": true},
    {"name": "by_uid", "kind": "index", "fields": ["uid", "u64"], "global": true},
    {"name": "by_due", "kind": "index", "fields": ["due"], "table_wide": true},
    {"name": "by_f32", "kind": "index", "fields": ["f32"], "table_wide": true},
    {"name": "by_state", "kind": "index", "fields": ["state"], "table_wide": true}
]';

create table two (like sample, primary key (grp, born, id));
insert into two select * from sample where id > 20;
comment on table two is '[
    {"name": "by_id", "kind": "unique", "fields": ["id"]},
    {"name": "by_prio", "kind": "index", "fields": ["prio", "s8"]},
    {"name": "by_txt", "kind": "index", "fields": ["txt", "f64"], "global": true},
    {"name": "by_cost", "kind": "index", "fields": ["cost"], "table_wide": true},
    {"name": "by_price", "kind": "index", "fields": ["price"], "table_wide": true},
    {"name": "by_u8", "kind": "index", "fields": ["u8", "s64"], "table_wide": true},
    {"name": "by_seen", "kind": "index", "fields": ["seen"], "descending": ["seen"],
        "table_wide": true}
]';

create table few (like sample, primary key (big, id));
insert into few select * from sample where id % 9 = 0;

create table job (
    shop u32,
    id u32,
    opened timestamptz,
    closed timestamptz,
    priority priority,
    rate numeric,
    price numeric(18, 2),
    primary key (shop, id)
);
insert into job values
    (1, 1, '2030-01-31 08:00', '2030-02-09 08:00', 'low', 9.5, 0.99),
    (1, 2, '2030-01-31 08:00', null, 'normal', 35, 0.99),
    (1, 3, null, null, 'high', 120, 0.99),
    (2, 4, null, null, null, 19.99, 132.70),
    (3, 5, null, null, null, null, 0.07);
