//! Writes numbered rows to both servers, to check that only one takes writes and that none is lost.

use std::cell::Cell;
use std::time::Duration;

use super::Failure;
use super::transcript::Side;
use crate::client::Client;

pub(super) const TABLE: &str = "CREATE TABLE ledger (id INT AUTO_INCREMENT PRIMARY KEY, token INT NOT NULL)";
const PAUSE: Duration = Duration::from_millis(30);

#[derive(Default)]
pub(super) struct Ledger {
    attempts: u64,
    acknowledged: Vec<String>,
}

impl Ledger {
    async fn write(&mut self, client: &mut Client) -> Result<(), String> {
        self.attempts += 1;
        let sql = format!("INSERT INTO shop.ledger (token) VALUES ({})", self.attempts);
        client.run(&sql).await.into_rows()?;
        self.acknowledged.push(self.attempts.to_string());
        Ok(())
    }

    /// Checks that `primary` acknowledges a write.
    pub(super) async fn expect_writable(&mut self, primary: &Side) -> Result<(), Failure> {
        let written = self.write(&mut primary.client("app")).await;
        written.map_err(|error| Failure::Silent(format!("{} takes no writes: {error}", primary.name)))
    }

    pub(super) async fn expect_read_only(
        &mut self,
        replica: &Side,
        user: &'static str,
    ) -> Result<(), Failure> {
        match self.write(&mut replica.client(user)).await {
            Ok(()) => Err(Failure::Silent(format!(
                "{user} can write to {}, which is the replica",
                replica.name
            ))),
            Err(_) => Ok(()),
        }
    }

    /// Writes to both servers in turn until a switch `has_ended`. The former primary must not acknowledge a
    /// write after the next one has.
    pub(super) async fn watch_switch(
        &mut self,
        from: &Side,
        to: &Side,
        has_ended: &Cell<bool>,
    ) -> Result<(), Failure> {
        let (mut former, mut next) = (from.client("app"), to.client("app"));
        let mut has_opened = false;
        loop {
            let is_last = has_ended.get();
            has_opened |= self.write(&mut next).await.is_ok();
            if self.write(&mut former).await.is_ok() && has_opened {
                return Err(Failure::Silent(
                    "both servers acknowledged writes during the switch".into(),
                ));
            }
            if is_last {
                return Ok(());
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Returns the acknowledged writes that a server lacks.
    pub(super) async fn missing(&self, client: &mut Client) -> Result<Vec<&String>, String> {
        let rows = client.run("SELECT token FROM shop.ledger").await.into_rows()?;
        let found: Vec<String> = rows.into_iter().flatten().flatten().collect();
        Ok(self
            .acknowledged
            .iter()
            .filter(|token| !found.contains(token))
            .collect())
    }
}
