//! The simulated network that carries shuffled index entries and wakeups between nodes. It has the same fault
//! rates as the object store.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{Catalog, WakeTransport};
use ilmenite_ddl::{Ddl, ShuffleTransport};

use crate::link::{Link, Target};
use crate::world::World;

/// The nodes that accept messages, by status address.
pub type Listeners = BTreeMap<String, Listener>;

#[derive(Clone)]
pub struct Listener {
    pub ddl: Weak<Ddl>,
    pub catalog: Weak<Catalog>,
    pub link: Arc<Link>,
}

/// A node's access to the network.
pub struct SimNetwork {
    pub world: Arc<World>,
    pub link: Arc<Link>,
}

impl SimNetwork {
    /// Simulates the journey of a message, and returns its receiver.
    async fn deliver(&self, status_address: &str) -> Result<Listener, String> {
        let (world, rates) = (&self.world, self.world.rates());
        if !self.link.reach(Target::Objects).await {
            return Err("cut off".into());
        }
        world.travel(rates.object_slow).await;
        let listener = world.listeners.lock().get(status_address).cloned();
        let listener = listener.ok_or("no node is listening at this address")?;
        let link = &listener.link;
        if world.draw(rates.object_error) || link.is_dead() || !link.reach(Target::Objects).await {
            return Err("the message was lost".into());
        }
        Ok(listener)
    }
}

#[boxed_async]
impl WakeTransport for SimNetwork {
    async fn wake(&self, status_address: &str, topics: u8) -> Result<(), String> {
        let catalog = self.deliver(status_address).await?.catalog.upgrade();
        catalog
            .ok_or("no node is listening at this address")?
            .woken(topics);
        Ok(())
    }
}

#[boxed_async]
impl ShuffleTransport for SimNetwork {
    async fn push(&self, status_address: &str, message: Vec<u8>) -> Result<(), String> {
        let (world, rates) = (&self.world, self.world.rates());
        let Listener { ddl, link, .. } = self.deliver(status_address).await?;
        let ddl = ddl.upgrade().ok_or("no node is listening at this address")?;
        let again = world.draw(rates.object_truncated).then(|| message.clone());
        let received = ddl.receive(message);
        let twice = again.map(|message| ddl.receive(message));
        let text = || {
            format!(
                "n{} pushes to n{}: {received:?}, duplicate delivery: {twice:?}",
                self.link.node, link.node
            )
        };
        world
            .log
            .event(&[401, self.link.node as u64, link.node as u64], text);
        self.link.running().await;
        match world.draw(rates.object_lost_reply) {
            true => Err("the reply was lost".into()),
            false => received,
        }
    }
}
