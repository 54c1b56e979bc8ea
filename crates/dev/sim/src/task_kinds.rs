//! Wraps the real task kinds before they are registered with the task framework. The wrapper injects
//! deliberate bugs on request. For a modelled build, it replaces the running of subtasks.

use std::sync::Arc;

use ilmenite_boxed_async::boxed_async;
use ilmenite_task::{Cleanup, GatherInput, Plan, PlanInput, SubtaskContext, Task, TaskError, TaskKind};
use serde_json::{Value, json};

use crate::link::Link;
use crate::mutation::Mutation;
use crate::world::World;

pub fn wrap(
    kinds: Vec<Arc<dyn TaskKind>>,
    mutation: Option<Mutation>,
    world: &Arc<World>,
    link: &Arc<Link>,
) -> Vec<Arc<dyn TaskKind>> {
    let wrap = |inner| -> Arc<dyn TaskKind> {
        Arc::new(SimTaskKind {
            inner,
            mutation,
            world: world.clone(),
            link: link.clone(),
        })
    };
    kinds.into_iter().map(wrap).collect()
}

struct SimTaskKind {
    inner: Arc<dyn TaskKind>,
    mutation: Option<Mutation>,
    world: Arc<World>,
    link: Arc<Link>,
}

impl SimTaskKind {
    fn breaks(&self, mutation: Mutation) -> bool {
        self.mutation == Some(mutation)
    }
}

#[boxed_async]
impl TaskKind for SimTaskKind {
    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn steps(&self) -> &'static [&'static str] {
        self.inner.steps()
    }

    fn ends_with_its_node(&self) -> bool {
        self.inner.ends_with_its_node()
    }

    fn is_low_priority(&self) -> bool {
        self.inner.is_low_priority()
    }

    fn may_overlap(&self, task: &Task, step: usize) -> bool {
        self.inner.may_overlap(task, step)
    }

    fn best_node<'m>(&self, meta: &'m Value) -> Option<&'m str> {
        self.inner.best_node(meta)
    }

    async fn gather(&self, input: &GatherInput<'_>) -> Result<Value, TaskError> {
        match self.inner.gather(input).await {
            Err(_) if self.breaks(Mutation::ErrorIsEmpty) && self.steps()[input.step] == "read-index" => {
                Ok(json!({ "subtasks": [], "reason": "", "next": null, "waits": false }))
            }
            facts => facts,
        }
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
        if let Some(model) = self.world.model.get() {
            return model.run(step, context, &self.link, &self.world.core).await;
        }
        let read_runs = format!("/{}/0/", context.task.id);
        let output = self.inner.run(context).await?;
        if self.breaks(Mutation::InputsDeletedEarly) && matches!(step, "merge-sort" | "write&ingest") {
            self.link.running().await;
            let is_input = |path: &str| {
                path.split_once("/sim")
                    .is_some_and(|(_, rest)| rest.starts_with(&read_runs))
            };
            self.world
                .objects
                .lock()
                .objects
                .retain(|path, _| !is_input(path));
            // Delay the subtask's result, so that its deleted input files are missing for a while before its
            // output is recorded.
            self.world.travel(1.0).await;
        }
        Ok(output)
    }

    async fn clean_up(&self, task: &Task) -> Result<Cleanup, TaskError> {
        self.inner.clean_up(task).await
    }
}
