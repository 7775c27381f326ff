-- Queries on the tables of `schema.sql` that Aspen must answer as PostgreSQL does. Each ends with a
-- semicolon, and contains no other. `compare.rs` describes when two answers are equal.

-- Every value survives the copy.
select * from one;
select * from two;
select * from few;

-- Dates and times.
select date(closed) - date(opened), date(opened) + 7, closed - opened from job;
select id, born + interval '1 month', born - interval '1 year', age(seen, born) from one;
select id, to_char(seen, 'YYYY-MM'), to_char(due, 'DD Mon YYYY'), seen::date from one;
select id, extract(epoch from seen), date_trunc('week', seen), extract(week from due) from one;
select id from two where seen = '2030-01-31T09:00:00.5+01:00';
select id from two where seen between '2030-01-30' and '2030-01-31';
select id from one where due < timestamp '2030-01-31 00:00:01' and due > '2024-02-29'::timestamp;

-- Decimals are exact.
select count(*) from job where shop = 1 and price > (select avg(price) from job where shop = 1);
select round(price * 0.05, 2) from job where shop = 2;
select count(*) from job where price between 0.06 - 0.01 and 0.06 + 0.01;
select max(rate), min(rate), sum(rate), avg(rate) from job;
select id from two where price = 1234567.89;
select id from two where price = 0.071 or price in (0.069999999999999, 10.1);
select 2.0 / 3 * 100, 1 / 3.0, 19.99 * 19.99, round(2.5), round(-2.5), round(2.5::float8);
select id, rate * rate, cost * cost, price / 7, cost % 0.3 from one;
select id, sum(price) over (order by id rows 2 preceding) from one order by id;

-- Integers do not wrap, and u64 is a numeric.
select sum(s64), sum(u64), sum(big), sum(s32), avg(s64) from one;
select sum(s64) from one where s64 > 0;
select id, u64 / 2, u32 / 2, s8 / 2, s8 % 2, 7 / 2, u8 - 255, big + 1 from one;
select id from few where big = 18446744073709551615;
select id from few where big > 9223372036854775807;
select id from few where big >= -1 and big < 1e30;
select id from two where grp in (2.0, 2.5, 4294967296);

-- Zero equals its negation, and NaN is the largest float, whatever its sign.
select id from one where f64 in (0, 1, 2, 3, 4);
select id from one where f32 in (-0.0, 1, 2, 3, 4);
select id from one where f64 = 0;
select id from one where f32 = 'NaN';
select id from one where f32 > 1e30;
select id from one where f32 = 123.79 or f32 = 16777217;
select id, f64 - f64, f64 * 0 > 0 from one order by f64 - f64, id;
select f64, count(*) from one group by f64;
select count(distinct f32), min(f64), max(f64), max(f64 * 0) from one;
select a.id, b.id from one a join two b on a.f64 = -b.f64;

-- Enums have their declared order.
select id from job where priority >= 'normal' order by id;
select max(priority), min(priority) from job;
select priority, priority::text < 'low' from job order by priority desc, id;
select count(*) from job where priority in ('low', 'normal');
select count(*) from job where priority not in ('high');
select sum(case when priority = 'high' then 1 else 0 end) from job;
select id from one where state > 'low' and state <= 'high';
select id from two where grp = 1 and prio between 'normal' and 'PG-13';

-- A UUID compares with a literal.
select id from one where uid = '0190A3F4-0000-7000-8000-00000000000A';
select id, uid::text from one where uid > '00000000-0000-0000-0000-000000000000';

-- Every key of a sort counts, also after a rank.
select txt, rank() over (order by count(*) desc) as rank from two group by txt
order by rank, txt limit 6;
select tag, grp, rank() over (order by count(*)) as rank from one group by tag, grp
order by rank, tag desc, grp limit 5;

-- Nulls.
select id from one where u8 not in (select s8 from few);
select id, u8 in (select s8 from few), u8 not in (1, null) from one;
select id, (select count(*) from few b where b.u8 = a.u8) from one a;
select a.id, b.ints[1], cardinality(b.words) from one a left join few b using (id);
select id, ints[2], 2 = any(ints), 2 <> all(ints) from one;
select count(*), sum(price), max(txt), array_agg(id) from one where id < 0;
select txt from one order by txt desc, id limit 12;
select prio, grouping(prio), count(*) from one group by rollup (prio);

-- DataFusion would evaluate one of two opposite windows backward.
select id, array_agg(id) over (partition by grp order by id desc),
    array_agg(id) over (partition by grp order by id) from few;
select x, sum(x) over (order by n), count(*) over (order by n desc)
from (values (1, 1::float8), (2, 1), (3, 'Infinity'), (4, 1)) t(n, x);
select id, count(*) over (order by s64 desc range 9223372036854775807 preceding) from one;

-- It would move a filter that uses no column below an aggregate.
select count(*) from one having (select max(id) from few) < 0;
select grp, count(*) from one group by rollup (grp) having (select false);

-- It would join wrongly with these subqueries, or not at all.
select a.id, x.* from few a, lateral (select distinct grp from few b where b.id < a.id) x;
select a.id, x.* from few a,
    lateral (select count(*) from few b where b.u8 = a.u8 having count(*) > 1) x;
select id, (select count(*) from few b where b.u8 = a.u8 having count(*) < a.grp) from few a;
select id, id > all (select max(id) from few b where b.u8 = a.u8) from few a;
select id, (select count(*) from few b where b.id < a.id) from few a;
select id, (select 10 / count(*) from few b where b.grp = a.grp) from few a;
select a.id, x.* from few a
left join lateral (select id, words from few b where b.u8 < a.u8 order by id limit 2) x on true;
select id from few a where exists (select 1 from few b where b.grp = a.grp
    and exists (select 1 from few c where c.u8 = a.u8 and c.id = b.id));

-- Names, tokens and edges of functions.
select (select userid from (values (2)) i(user_id)) from (values (1)) o(userid);
select -id as id from few order by id + 0;
select id member from few where grp>=-1 and grp<>-9;
select interval '1 month - 1 day', var_pop('NaN'::float8), corr('NaN'::float8, id) from few;
select round(power(1.000000001, 1000000000), 12), round(log(1.0000000000001), 25);

-- A name with a schema means a table, and never an alias or a query in WITH.
with few as (select 1) select (select count(*) from few), (select count(*) from public.few);
with recursive few as (select 1 as n union all select 2 from public.few) select count(*) from few;
select count(*) from few where exists (select 1 from one few where public.few.id = 1);
select public.few.id, few.grp from public.few;
