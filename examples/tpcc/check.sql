-- The consistency conditions of TPC-C (clause 3.3.2), for `aspen sql` and PostgreSQL. Each
-- statement returns a row for each place in which its condition fails.

select 1 as condition, id from warehouse w
where ytd <> (select sum(ytd) from district where warehouse = w.id);

select 2 as condition, warehouse, id from district d
where next_order - 1 <> (select max(id) from orders
                         where warehouse = d.warehouse and district = d.id)
   or next_order - 1 <> (select max(order_id) from new_order
                         where warehouse = d.warehouse and district = d.id);

select 3 as condition, warehouse, district from new_order
group by warehouse, district having max(order_id) - min(order_id) + 1 <> count(*);

select 4 as condition, warehouse, district from orders o group by warehouse, district
having sum(line_count) <> (select count(*) from order_line
                           where warehouse = o.warehouse and district = o.district);

select 5 as condition, o.warehouse, o.district, o.id from orders o
left join new_order n on (n.warehouse, n.district, n.order_id) = (o.warehouse, o.district, o.id)
where (carrier is null) <> (n.order_id is not null);

select 6 as condition, warehouse, district, id from (
    select warehouse, district, id, line_count as lines from orders
    union all select warehouse, district, order_id, -1 from order_line
) t group by warehouse, district, id having sum(lines) <> 0;

select 7 as condition, l.warehouse, l.district, order_id from order_line l
left join orders o on (o.warehouse, o.district, o.id) = (l.warehouse, l.district, order_id)
where o.id is null or (delivered is null) <> (carrier is null);

select 8 as condition, id from warehouse w
where ytd <> (select sum(amount) from history where warehouse = w.id);

select 9 as condition, warehouse, id from (
    select warehouse, id, ytd as amount from district
    union all select warehouse, district, -amount from history
) t group by warehouse, id having sum(amount) <> 0;

select 10 as condition, warehouse, district, id from (
    select warehouse, district, id, balance as amount from customer
    union all select customer_warehouse, customer_district, customer, amount from history
    union all select o.warehouse, o.district, customer, -amount from order_line l
    join orders o on (o.warehouse, o.district, o.id) = (l.warehouse, l.district, order_id)
    where delivered is not null
) t group by warehouse, district, id having sum(amount) <> 0;

-- This holds only until the first delivery, so the deliveries are added. Initially, each customer
-- has one order, and seven tenths of the orders are delivered.
select 11 as condition, warehouse, district from (
    select warehouse, district, 10 as tenths from orders
    union all select warehouse, district, -10 from new_order
    union all select warehouse, district, -7 - 10 * deliveries from customer
) t group by warehouse, district having sum(tenths) <> 0;

select 12 as condition, warehouse, district, id from (
    select warehouse, district, id, balance as amount from customer
    union all select warehouse, district, id, ytd_payment from customer
    union all select o.warehouse, o.district, customer, -amount from order_line l
    join orders o on (o.warehouse, o.district, o.id) = (l.warehouse, l.district, order_id)
    where delivered is not null
) t group by warehouse, district, id having sum(amount) <> 0;
