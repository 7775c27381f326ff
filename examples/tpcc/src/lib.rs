//! A wholesale supplier, derived from TPC-C (revision 5.11, clauses 2.4 to 2.8).

mod schema;

/// The five transactions of a wholesale supplier.
#[aspen_guest::component]
pub mod tpcc {
    use aspen_guest::rust_decimal::RoundingStrategy::MidpointAwayFromZero;
    use aspen_guest::{Decimal, Table, Timestamp, context};

    use crate::schema::*;

    pub struct Line {
        pub item: u32,
        pub supplier: u32,
        pub quantity: u32,
    }

    pub struct Priced {
        pub name: String,
        pub stock: u32,
        pub brand: bool,
        pub price: Decimal,
        pub amount: Decimal,
    }

    pub struct Placed {
        pub order: u32,
        pub last: String,
        pub credit: String,
        pub total: Decimal,
        pub lines: Vec<Priced>,
    }

    /// A customer's id, or a last name, which selects the middle one of the customers who have it.
    pub enum Who {
        Id(u32),
        Last(String),
    }

    pub struct Payer {
        pub warehouse: u32,
        pub district: u32,
        pub who: Who,
    }

    pub struct Paid {
        pub customer: u32,
        pub balance: Decimal,
        /// The names and addresses that the terminal displays.
        pub screen: Vec<String>,
    }

    pub struct Shipped {
        pub item: u32,
        pub supplier: u32,
        pub quantity: u32,
        pub amount: Decimal,
        pub delivered: Option<Timestamp>,
    }

    pub struct Status {
        pub customer: u32,
        pub name: String,
        pub balance: Decimal,
        pub order: u32,
        pub entered: Timestamp,
        pub carrier: Option<u32>,
        pub lines: Vec<Shipped>,
    }

    /// Enters an order. An unknown item rolls it back.
    #[export(tag = warehouse, cross_shard)]
    pub fn new_order(
        warehouse: u32,
        district: u32,
        customer: u32,
        lines: Vec<Line>,
    ) -> Result<Placed, String> {
        let home = Warehouse::get(warehouse).ok_or("no such warehouse")?;
        let buyer = find_customer(warehouse, district, Who::Id(customer))?;
        let mut area = District::get(warehouse, district).ok_or("no such district")?;
        let order = Orders {
            warehouse,
            district,
            id: area.next_order,
            customer,
            entered: context::now(),
            carrier: None,
            line_count: lines.len() as u32,
            all_local: lines.iter().all(|line| line.supplier == warehouse),
        };
        order.insert()?;
        NewOrder { warehouse, district, order_id: order.id }.insert()?;
        area.next_order += 1;
        area.update()?;
        let lines = (1..).zip(lines).map(|(number, line)| add_line(&order, number, line));
        let lines = lines.collect::<Result<Vec<_>, _>>()?;
        let sum: Decimal = lines.iter().map(|line| line.amount).sum();
        let total = sum * (Decimal::ONE - buyer.discount) * (Decimal::ONE + home.tax + area.tax);
        let total = total.round_dp_with_strategy(2, MidpointAwayFromZero);
        Ok(Placed { order: order.id, last: buyer.last, credit: buyer.credit, total, lines })
    }

    /// Records a payment.
    #[export(tag = warehouse, cross_shard)]
    pub fn payment(
        warehouse: u32,
        district: u32,
        payer: Payer,
        amount: Decimal,
    ) -> Result<Paid, String> {
        let mut home = Warehouse::get(warehouse).ok_or("no such warehouse")?;
        home.ytd += amount;
        home.update()?;
        let mut area = District::get(warehouse, district).ok_or("no such district")?;
        area.ytd += amount;
        area.update()?;
        let mut payer = find_customer(payer.warehouse, payer.district, payer.who)?;
        payer.balance -= amount;
        payer.ytd_payment += amount;
        payer.payments += 1;
        let has_bad_credit = payer.credit == "BC";
        if has_bad_credit {
            let who = format!("{} {} {}", payer.id, payer.district, payer.warehouse);
            payer.data = format!("{who} {district} {warehouse} {amount} {}", payer.data);
            payer.data.truncate(500);
        }
        payer.update()?;
        let entry = History {
            warehouse,
            id: History::next_id(warehouse)?,
            district,
            customer_warehouse: payer.warehouse,
            customer_district: payer.district,
            customer: payer.id,
            date: context::now(),
            amount,
            data: format!("{}    {}", home.name, area.name),
        };
        entry.insert()?;
        payer.data.truncate(if has_bad_credit { 200 } else { 0 });
        let mut screen = vec![home.street_1, home.street_2, home.city, home.state, home.zip];
        screen.extend([area.street_1, area.street_2, area.city, area.state, area.zip]);
        screen.extend([payer.first, payer.middle, payer.last, payer.street_1, payer.street_2]);
        screen.extend([payer.city, payer.state, payer.zip, payer.phone, payer.credit, payer.data]);
        Ok(Paid { customer: payer.id, balance: payer.balance, screen })
    }

    /// Returns a customer's latest order.
    #[export(tag = warehouse, read_only)]
    pub fn order_status(warehouse: u32, district: u32, who: Who) -> Result<Status, String> {
        let buyer = find_customer(warehouse, district, who)?;
        let orders = Orders::by_customer(warehouse).eq(district).eq(buyer.id);
        let order = orders.rev().first().ok_or("no order")?;
        let lines = OrderLine::scan(warehouse).eq(district).eq(order.id).map(|line| {
            let OrderLine { item, supplier, quantity, amount, delivered, .. } = line;
            Shipped { item, supplier, quantity, amount, delivered }
        });
        Ok(Status {
            customer: buyer.id,
            name: [buyer.first, buyer.middle, buyer.last].join(" "),
            balance: buyer.balance,
            order: order.id,
            entered: order.entered,
            carrier: order.carrier,
            lines: lines.collect(),
        })
    }

    /// Delivers the oldest new order of each district, and returns the ids of these orders.
    #[export(tag = warehouse)]
    pub fn delivery(warehouse: u32, carrier: u32) -> Result<Vec<u32>, String> {
        let now = context::now();
        let mut delivered = vec![];
        for district in 1..=10 {
            let Some(oldest) = NewOrder::scan(warehouse).eq(district).first() else { continue };
            oldest.remove();
            let mut order = Orders::get(warehouse, district, oldest.order_id).ok_or("no order")?;
            order.carrier = Some(carrier);
            order.update()?;
            let mut buyer = find_customer(warehouse, district, Who::Id(order.customer))?;
            let lines: Vec<_> = OrderLine::scan(warehouse).eq(district).eq(order.id).collect();
            for line in lines {
                buyer.balance += line.amount;
                OrderLine { delivered: Some(now), ..line }.update()?;
            }
            buyer.deliveries += 1;
            buyer.update()?;
            delivered.push(order.id);
        }
        Ok(delivered)
    }

    /// Counts the items of a district's last 20 orders whose stock is below a threshold.
    #[export(tag = warehouse, read_only)]
    pub fn stock_level(warehouse: u32, district: u32, threshold: u32) -> Result<u32, String> {
        let next = District::get(warehouse, district).ok_or("no such district")?.next_order;
        let lines = OrderLine::scan(warehouse).eq(district).range(next.saturating_sub(20)..next);
        let mut items: Vec<_> = lines.fields(|line| line.item).collect();
        items.sort_unstable();
        items.dedup();
        let levels =
            Stock::get_fields(items.iter().map(|item| (warehouse, item)), |stock| stock.quantity);
        Ok(levels.into_iter().flatten().filter(|level| *level < threshold).count() as u32)
    }

    fn find_customer(warehouse: u32, district: u32, who: Who) -> Result<Customer, String> {
        let found = match who {
            Who::Id(id) => Customer::get(warehouse, district, id),
            Who::Last(last) => {
                let all: Vec<_> = Customer::by_name(warehouse).eq(district).eq(last).collect();
                let middle = all.len().saturating_sub(1) / 2;
                all.into_iter().nth(middle)
            }
        };
        Ok(found.ok_or("no such customer")?)
    }

    fn add_line(order: &Orders, number: u32, line: Line) -> Result<Priced, String> {
        let Orders { warehouse, district, id: order_id, .. } = *order;
        let Line { item, supplier, quantity } = line;
        let Item { name, price, data, .. } = Item::get(item).ok_or("no such item")?;
        let mut stock = Stock::get(supplier, item).ok_or("no such stock")?;
        if stock.quantity < quantity + 10 {
            stock.quantity += 91;
        }
        stock.quantity -= quantity;
        stock.ytd += quantity;
        stock.order_count += 1;
        stock.remote_count += u32::from(supplier != warehouse);
        stock.update()?;
        let district_info = match district {
            1 => stock.dist_01,
            2 => stock.dist_02,
            3 => stock.dist_03,
            4 => stock.dist_04,
            5 => stock.dist_05,
            6 => stock.dist_06,
            7 => stock.dist_07,
            8 => stock.dist_08,
            9 => stock.dist_09,
            _ => stock.dist_10,
        };
        let amount = price * Decimal::from(quantity);
        let row = OrderLine {
            warehouse,
            district,
            order_id,
            number,
            item,
            supplier,
            delivered: None,
            quantity,
            amount,
            district_info,
        };
        row.insert()?;
        let brand = data.contains("ORIGINAL") && stock.data.contains("ORIGINAL");
        Ok(Priced { name, stock: stock.quantity, brand, price, amount })
    }
}
