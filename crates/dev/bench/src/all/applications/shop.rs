//! Generates the tables of a shop. Each row is derived from its ID and the number of orders.

use std::path::Path;

use jiff::SignedDuration;
use jiff::civil::date;

use crate::data::{Table, UNICODE_COLLATION, mix};

const TENANTS: u64 = 50;
const ORDERS_PER_USER: u64 = 10;
const ITEMS_PER_PRODUCT: u64 = 100;
const ROWS_PER_STATEMENT: usize = 1000;
const COMMON_STATUSES: [&str; 3] = ["delivered", "paid", "shipped"];
/// The statuses that together cover 1% of the orders.
const RARE_STATUSES: [&str; 3] = ["cancelled", "pending", "refunded"];
const NAMES: [&str; 8] = ["Anna", "Ben", "Chloé", "David", "Emma", "Felix", "Grace", "Hugo"];
const NULL: &str = "\\N";

/// Returns a pseudorandom number below `bound` for a field of a row.
fn random(id: u64, field: u64, bound: u64) -> u64 {
    mix(id * 16 + field) % bound
}

fn amount(cents: u64) -> String {
    format!("{}.{:02}", cents / 100, cents % 100)
}

/// Formats the time that is `minutes` after the start of 2026.
fn time(minutes: i64) -> String {
    let time = date(2026, 1, 1).at(0, 0, 0, 0) + SignedDuration::from_mins(minutes);
    time.strftime("%F %T").to_string()
}

fn tenant_of(user: u64) -> u64 {
    (user - 1) % TENANTS + 1
}

pub(super) struct Shop {
    pub orders: u64,
}

impl Shop {
    fn users(&self) -> u64 {
        self.orders.div_ceil(ORDERS_PER_USER)
    }

    fn products(&self) -> u64 {
        self.orders.div_ceil(ITEMS_PER_PRODUCT)
    }

    pub(super) fn generate(&self, dir: &Path) -> Result<[Table; 6], String> {
        let table = |name, columns: &str, rows, line: &dyn Fn(u64) -> String| {
            let columns = columns.replace(" TEXT", &format!(" VARCHAR(100) {UNICODE_COLLATION}"));
            Table::generate(dir, name, &columns, (1..=rows).map(line))
        };
        let statuses = [COMMON_STATUSES, RARE_STATUSES].concat();
        let status = |n: u64| format!("{}|Status {n}", statuses[n as usize - 1]);
        let tenant = |id| format!("{id}|Tenant {id}");
        let product = |id| format!("{id}|Product {id}|{}", amount(random(id, 0, 20_000)));
        let products = "id BIGINT PRIMARY KEY, name TEXT NOT NULL, price DECIMAL(10,2) NOT NULL";
        let users = "id BIGINT PRIMARY KEY, tenant_id INT NOT NULL, email TEXT NOT NULL UNIQUE, \
                     name TEXT NOT NULL, active TINYINT NOT NULL, referrer_id BIGINT, deleted_at DATETIME, \
                     settings JSON";
        let orders = "id BIGINT PRIMARY KEY, tenant_id INT NOT NULL, user_id BIGINT NOT NULL, \
                      status TEXT NOT NULL, total DECIMAL(10,2) NOT NULL, created_at DATETIME NOT NULL, \
                      shipped_at DATETIME, note TEXT, version INT NOT NULL";
        let items = "id BIGINT PRIMARY KEY, order_id BIGINT NOT NULL, line INT NOT NULL, \
                     product_id BIGINT NOT NULL, quantity INT NOT NULL, price DECIMAL(10,2) NOT NULL";
        Ok([
            table(
                "statuses",
                "code TEXT PRIMARY KEY, label TEXT NOT NULL",
                statuses.len() as u64,
                &status,
            )?,
            table(
                "tenants",
                "id INT PRIMARY KEY, name TEXT NOT NULL",
                TENANTS,
                &tenant,
            )?,
            table("products", products, self.products(), &product)?,
            table("users", users, self.users(), &user)?.with_index("by_tenant", "(tenant_id)"),
            table("orders", orders, self.orders, &|id| self.order(id))?
                .with_index("by_user", "(user_id)")
                .with_index("by_status", "(status)")
                .with_index("by_time", "(created_at)")
                .with_index("by_tenant_time", "(tenant_id, created_at)"),
            table("items", items, self.orders, &|id| self.item(id))?
                .with_index("by_order", "(order_id, line)")
                .with_index("by_product", "(product_id)"),
        ])
    }

    /// Returns an order. There is one per minute on average, in roughly the order of the IDs.
    fn order(&self, id: u64) -> String {
        let user = random(id, 1, self.users()) + 1;
        let statuses = match random(id, 2, 100) {
            0 => RARE_STATUSES,
            _ => COMMON_STATUSES,
        };
        let status = statuses[random(id, 3, 3) as usize];
        let created = id as i64 - (self.orders + random(id, 4, 60)) as i64;
        let shipped = match status {
            "delivered" | "shipped" => time(created + 600),
            _ => NULL.into(),
        };
        let (tenant, total, created) = (tenant_of(user), amount(random(id, 5, 100_000)), time(created));
        format!("{id}|{tenant}|{user}|{status}|{total}|{created}|{shipped}|Leave parcel {id} at the door|0")
    }

    /// Returns an item. Three consecutive orders have two items, one item and none.
    fn item(&self, id: u64) -> String {
        let (order, line) = match id % 3 {
            1 => (id, 1),
            2 => (id - 1, 2),
            _ => (id - 1, 1),
        };
        let (product, quantity) = (random(id, 6, self.products()) + 1, random(id, 7, 5) + 1);
        let price = amount(random(product, 0, 20_000));
        format!("{id}|{order}|{line}|{product}|{quantity}|{price}")
    }

    /// Returns the statements that add `count` orders with a new status, which sorts between the old ones.
    /// The users take turns, so each has at most one such order unless `count` exceeds their number.
    pub(super) fn insert_held_orders(&self, count: u64) -> Vec<String> {
        let rows = Vec::from_iter((0..count).map(|n| {
            let (id, user) = (self.orders + n + 1, n % self.users() + 1);
            let (tenant, total, created) = (tenant_of(user), amount(random(id, 5, 100_000)), time(n as i64));
            format!("({id}, {tenant}, {user}, 'held', {total}, '{created}', NULL, NULL, 0)")
        }));
        let insert = |rows: &[String]| format!("INSERT INTO orders VALUES {}", rows.join(", "));
        rows.chunks(ROWS_PER_STATEMENT).map(insert).collect()
    }
}

fn user(id: u64) -> String {
    let (tenant, name) = (tenant_of(id), NAMES[random(id, 8, 8) as usize]);
    let active = u8::from(random(id, 9, 10) > 0);
    let referrer = if id > 1 { (id / 2).to_string() } else { NULL.into() };
    let deleted = if id.is_multiple_of(20) {
        time(0)
    } else {
        NULL.into()
    };
    let theme = ["dark", "light"][random(id, 10, 2) as usize];
    let settings = format!(r#"{{"theme": "{theme}"}}"#);
    format!("{id}|{tenant}|user{id}@example.com|{name} {id}|{active}|{referrer}|{deleted}|{settings}")
}
