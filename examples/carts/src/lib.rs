//! Shopping carts that become orders after two seconds. All state belongs to a user, so the same
//! code runs as a single group (`bin/carts.rs`) and as partitions (`bin/partitioned_carts.rs`).
//!
//! | part | what it does |
//! |---|---|
//! | [`Carts`] | adds items, and sets a timer that turns a cart into an event |
//! | [`deliver`] | appends each event to the file of orders |
//! | [`ordered_items`] | reads that file, and drops repeated deliveries |
//!
//! ```text
//! cargo run -p carts --bin partitioned-carts -- dev
//! curl -d '{"user": "ann", "item": "tea"}' -H 'Idempotency-Key: 1' localhost:8000/v1/commands
//! curl -d '"ann"' localhost:8000/v1/queries
//! ```
//!
//! `docs/partitions-tutorial.md` runs both programs, and `tests/nemesis` runs the hosts under faults.

use std::path::PathBuf;

use quorate::ApplyContext;
use quorate::machine::LogTime;
use quorate::outbox::Delivery;
use quorate_redb::{Event, Result, Rows, State, Table};
use serde::{Deserialize, Serialize};
use tokio::fs::File;
use tokio::io::{self, AsyncWriteExt};

const CARTS: Table<Cart> = Table::new("carts");
/// Time from the first item of a cart until its order.
const ORDER_AFTER_MS: u64 = 2000;

/// The command that adds an item to a user's cart. Its response is the new [`Cart::added`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Add {
    /// The owner of the cart.
    pub user: String,
    /// The name of the item.
    pub item: String,
}

/// The state of a user.
#[derive(Default, Debug, Serialize, Deserialize)]
pub struct Cart {
    /// The number of items that the user has ever added.
    pub added: u64,
    /// The items that are not ordered yet.
    pub items: Vec<String>,
}

/// The domain logic. A test raises `VERSION` to get the program of an upgrade.
#[derive(Debug)]
pub struct Carts<const VERSION: u32 = 0>;

impl<const VERSION: u32> State for Carts<VERSION> {
    type Command = Add;
    type Response = u64;
    /// A user.
    type Query = String;
    type Answer = Cart;
    type Timer = ();
    /// The items of an order.
    type Event = Vec<String>;

    const INTERNAL_RESPONSE: u64 = 0;
    const VERSION: u32 = VERSION;

    fn keys(add: &Add) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [&add.user]
    }

    fn query_keys(user: &String) -> impl IntoIterator<Item = impl AsRef<[u8]>> {
        [user]
    }

    fn apply(rows: &mut Rows<'_, Self>, at: ApplyContext, Add { user, item }: Add) -> Result<u64> {
        let mut cart = rows.get(CARTS, &user)?.unwrap_or_default();
        if cart.items.is_empty() {
            rows.set_timer(&user, &(), LogTime(at.time.0 + ORDER_AFTER_MS))?;
        }
        cart.added += 1;
        cart.items.push(item);
        rows.put(CARTS, &user, &cart)?;
        Ok(cart.added)
    }

    fn on_timer(rows: &mut Rows<'_, Self>, _: ApplyContext, user: &[u8], (): ()) -> Result<()> {
        let mut cart = rows.get(CARTS, user)?.unwrap_or_default();
        rows.emit(user, &std::mem::take(&mut cart.items))?;
        rows.put(CARTS, user, &cart)
    }

    fn query(rows: &Rows<'_, Self>, user: String) -> Result<Cart> {
        Ok(rows.get(CARTS, user)?.unwrap_or_default())
    }
}

/// The service's own flags.
#[derive(Clone, Debug, clap::Args)]
pub struct Flags {
    /// The file that receives a line for each order
    #[arg(long, value_name = "FILE", default_value = "orders")]
    orders: PathBuf,
}

/// A line in the file of orders.
#[derive(PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Order {
    /// The same for each delivery of this order, so that the reader can drop duplicates.
    pub key: String,
    /// The owner of the cart.
    pub user: String,
    /// The items of the cart.
    pub items: Vec<String>,
}

/// Appends an order to the file.
///
/// # Errors
/// An error of the file. The outbox then retries the delivery.
pub async fn deliver(flags: Flags, delivery: Delivery<Event<Vec<String>>>) -> io::Result<()> {
    let order = Order {
        key: delivery.idempotency_key,
        user: String::from_utf8_lossy(&delivery.event.key).into_owned(),
        items: delivery.event.value,
    };
    let line = serde_json::to_string(&order)? + "\n";
    let mut file = File::options()
        .append(true)
        .create(true)
        .open(flags.orders)
        .await?;
    file.write_all(line.as_bytes()).await?;
    file.flush().await?;
    file.sync_data().await
}

/// Returns the items that `user` has ordered, without repeated deliveries. `file` is the content of
/// the file of orders, whose last line may be incomplete.
///
/// # Errors
/// If a line is no order, or if two different orders have the same key.
pub fn ordered_items(file: &str, user: &str) -> io::Result<Vec<String>> {
    let mut orders = std::collections::BTreeMap::new();
    let mut items = Vec::new();
    for line in file.split_inclusive('\n').filter(|it| it.ends_with('\n')) {
        let order: Order = serde_json::from_str(line)?;
        match orders.insert(order.key, line) {
            None if order.user == user => items.extend(order.items),
            Some(first) if first != line => {
                return Err(io::Error::other(format!(
                    "two orders have one key: {first}{line}"
                )));
            }
            _ => {}
        }
    }
    Ok(items)
}
