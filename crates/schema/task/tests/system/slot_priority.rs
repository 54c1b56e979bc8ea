//! Tests how slots are assigned among competing tasks.

use std::sync::Arc;
use std::time::Duration;

use ilmenite_boxed_async::boxed_async;
use ilmenite_catalog::{Catalog, CatalogConfig};
use ilmenite_embedded::{EmbeddedOptions, EmbeddedStore};
use ilmenite_store::{CommitOptions, StoreRef, Transaction, TxnMode};
use ilmenite_task::*;
use serde_json::Value;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio_util::sync::CancellationToken;

/// A task kind with two steps of two subtasks each. Every subtask reports that it has started and then waits
/// until the test releases it.
struct GatedKind {
    name: &'static str,
    began: UnboundedSender<&'static str>,
    gate: CancellationToken,
}

#[boxed_async]
impl TaskKind for GatedKind {
    fn name(&self) -> &'static str {
        self.name
    }

    fn steps(&self) -> &'static [&'static str] {
        &["first", "second"]
    }

    fn is_low_priority(&self) -> bool {
        self.name == "meek"
    }

    fn plan(&self, _: &PlanInput<'_>) -> Result<Plan, TaskError> {
        Ok(Plan::last_page(vec![Value::Null; 2], "always two"))
    }

    async fn run(&self, _: SubtaskContext) -> Result<Value, TaskError> {
        self.began.send(self.name).unwrap();
        self.gate.cancelled().await;
        Ok(Value::Null)
    }

    async fn clean_up(&self, _: &Task) -> Result<Cleanup, TaskError> {
        Ok(Cleanup::Done)
    }
}

async fn submit(store: &StoreRef, tasks: &Arc<Tasks>, kind: &str) -> TaskId {
    let spec = TaskSpec {
        key: kind.into(),
        kind: kind.into(),
        ..TaskSpec::default()
    };
    let mut txn = Transaction::begin(store, TxnMode::Optimistic).await.unwrap();
    let id = tasks.put(&mut txn, spec).await.unwrap();
    txn.commit(CommitOptions::default()).await.unwrap();
    tasks.wake();
    id
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_low_priority_task_leaves_the_only_slot_to_a_later_normal_task() {
    let dir = tempfile::tempdir().unwrap();
    let options = EmbeddedOptions {
        partition: ilmenite_codec::key::partition_prefix_len,
        ..Default::default()
    };
    let store: StoreRef = Arc::new(EmbeddedStore::open(dir.path(), options).unwrap());
    let catalog = Catalog::open(CatalogConfig::new(store.clone())).await.unwrap();
    let (began, mut order) = unbounded_channel();
    let gate = CancellationToken::new();
    let kind = |name: &'static str| -> Arc<dyn TaskKind> {
        let (began, gate) = (began.clone(), gate.clone());
        Arc::new(GatedKind { name, began, gate })
    };
    let config = TasksConfig::new(store.clone(), catalog, 1);
    let tasks = Tasks::start(config, vec![kind("meek"), kind("bold")]);
    let all = async {
        let meek = submit(&store, &tasks, "meek").await;
        assert_eq!(order.recv().await, Some("meek"));
        let bold = submit(&store, &tasks, "bold").await;
        while tasks.get(bold).await.unwrap().unwrap().task.subtasks == 0 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        gate.cancel();
        for expected in ["bold", "bold", "bold", "bold", "meek", "meek", "meek"] {
            assert_eq!(order.recv().await, Some(expected));
        }
        let never = CancellationToken::new();
        tasks.watch(meek, &never, |_| {}).await.unwrap()
    };
    let ended = tokio::time::timeout(Duration::from_secs(60), all).await;
    assert_eq!(ended.expect("both end").state, TaskState::Succeed);
}
