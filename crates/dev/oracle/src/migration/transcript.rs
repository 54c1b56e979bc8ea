//! Records the statements and commands of one migration, so that a failure can be reproduced manually.

use std::cell::RefCell;
use std::rc::Rc;

use crate::client::{Client, Outcome, Row, ServerEndpoint};

#[derive(Clone, Default)]
pub(super) struct Transcript(Rc<RefCell<Vec<String>>>);

impl Transcript {
    pub(super) fn comment(&self, text: &str) {
        self.0
            .borrow_mut()
            .extend(text.lines().map(|line| format!("-- {line}")));
    }

    pub(super) fn text(&self) -> String {
        self.0.borrow().join("\n")
    }
}

/// One of the two servers of a migration.
#[derive(Clone)]
pub(super) struct Side {
    pub name: &'static str,
    pub endpoint: ServerEndpoint,
    pub transcript: Transcript,
}

impl Side {
    /// Returns a connection whose statements are not recorded.
    pub(super) fn client(&self, user: &'static str) -> Client {
        Client::new(self.endpoint.clone())
            .with_user(user)
            .with_exact_floats()
    }

    pub(super) fn session(&self, user: &'static str) -> RecordedSession {
        let mut client = self.client(user);
        client.greet(vec!["USE shop".into()]);
        RecordedSession {
            client,
            label: format!("{user} on {}", self.name),
            transcript: self.transcript.clone(),
        }
    }
}

/// A connection to the migrated database whose statements are recorded.
pub(super) struct RecordedSession {
    client: Client,
    label: String,
    transcript: Transcript,
}

impl RecordedSession {
    pub(super) async fn run(&mut self, sql: &str) -> Outcome {
        let outcome = self.client.run(sql).await;
        // A failed statement is recorded too, because it can change a non-transactional table.
        let error = outcome.clone().into_rows().err();
        let error = error
            .map(|error| format!(" -- {}", error.escape_debug()))
            .unwrap_or_default();
        self.transcript
            .0
            .borrow_mut()
            .push(format!("/* {} */ {sql};{error}", self.label));
        outcome
    }

    /// Runs a statement that the server may refuse, and returns whether it succeeded.
    pub(super) async fn attempt(&mut self, sql: &str) -> bool {
        self.run(sql).await.into_rows().is_ok()
    }

    /// Runs a statement that must succeed.
    pub(super) async fn require(&mut self, sql: &str) -> Result<Vec<Row>, String> {
        let rows = self.run(sql).await.into_rows();
        rows.map_err(|error| format!("{}: {sql}: {error}", self.label))
    }
}
