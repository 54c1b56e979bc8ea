//! Wraps the real task kinds before they are registered with the task framework. The wrapper lowers the
//! planners' size thresholds so that small tables produce many subtasks, and injects deliberate bugs on
//! request.

use std::sync::Arc;

use async_trait::async_trait;
use ilmenite_task::{Plan, PlanInput, SubtaskContext, Task, TaskError, TaskKind};
use serde_json::{Value, json};

use crate::link::Link;
use crate::mutation::Mutation;
use crate::world::World;

/// Overrides for the size parameters that task planners use.
#[derive(Debug, Clone, Copy, Default)]
pub struct PlannerSizeOverrides {
    /// The memory per task slot that the planner assumes for merging sorted runs. A small value forces a
    /// merge-sort step.
    pub merge_budget_bytes: Option<u64>,
    /// The minimum size of an ingest subtask, in bytes.
    pub range_bytes_min: Option<u64>,
}

pub fn wrap(
    kinds: Vec<Arc<dyn TaskKind>>,
    sizes: PlannerSizeOverrides,
    mutation: Option<Mutation>,
    world: &Arc<World>,
    link: &Arc<Link>,
) -> Vec<Arc<dyn TaskKind>> {
    let wrap = |inner| -> Arc<dyn TaskKind> {
        Arc::new(SimTaskKind {
            inner,
            sizes,
            mutation,
            world: world.clone(),
            link: link.clone(),
        })
    };
    kinds.into_iter().map(wrap).collect()
}

struct SimTaskKind {
    inner: Arc<dyn TaskKind>,
    sizes: PlannerSizeOverrides,
    mutation: Option<Mutation>,
    world: Arc<World>,
    link: Arc<Link>,
}

impl SimTaskKind {
    fn breaks(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }
}

#[async_trait]
impl TaskKind for SimTaskKind {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn steps(&self) -> &'static [&'static str] {
        self.inner.steps()
    }

    fn best_node<'m>(&self, meta: &'m Value) -> Option<&'m str> {
        self.inner.best_node(meta)
    }

    async fn gather(&self, task: &Task, step: usize) -> Result<Value, TaskError> {
        let mut facts = match self.inner.gather(task, step).await {
            Err(_) if self.breaks(Mutation::ErrorIsEmpty) && self.steps()[step] == "read-index" => {
                json!({ "range": null, "pieces": [] })
            }
            facts => facts?,
        };
        let told = match self.steps()[step] {
            _ if facts.is_null() => ("", None),
            "merge-sort" | "merge-lost" => ("budget_bytes", self.sizes.merge_budget_bytes),
            "write&ingest" | "ingest-lost" => ("range_bytes_min", self.sizes.range_bytes_min),
            _ => ("", None),
        };
        if let (name, Some(bytes)) = told {
            facts[name] = bytes.into();
        }
        Ok(facts)
    }

    fn plan(&self, input: &PlanInput<'_>) -> Result<Plan, TaskError> {
        let mut plan = self.inner.plan(input)?;
        match self.steps()[input.step] {
            "reconcile" if self.breaks(Mutation::NoReconcile) => plan.subtasks.clear(),
            "read-index" if self.breaks(Mutation::GapInRanges) => {
                // Make the last range empty, so that its rows are never read.
                if let Some(range) = plan.subtasks.last_mut().and_then(|m| m.get_mut("range")) {
                    range["end"] = range["start"].clone();
                }
            }
            _ => {}
        }
        Ok(plan)
    }

    async fn run(&self, context: SubtaskContext) -> Result<Value, TaskError> {
        let step = self.steps()[context.subtask.step];
        let inputs: Vec<String> = match context.subtask.meta.get("runs") {
            Some(Value::Array(runs)) if matches!(step, "merge-sort" | "write&ingest") => runs
                .iter()
                .filter_map(|run| Some(run.get("path")?.as_str()?.to_owned()))
                .collect(),
            _ => Vec::new(),
        };
        let output = self.inner.run(context).await;
        if self.breaks(Mutation::InputsDeletedEarly) && output.is_ok() {
            self.link.running().await;
            for path in &inputs {
                self.world.objects.lock().objects.remove(path);
            }
            // Delay the subtask's result, so that its deleted input files are missing for a while before its
            // output is recorded.
            self.world.travel(1.0).await;
        }
        output
    }

    async fn clean_up(&self, task: &Task) -> Result<(), TaskError> {
        self.inner.clean_up(task).await
    }
}
