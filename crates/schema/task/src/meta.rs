//! Holds a task's parameters, which can be as large as a table definition with thousands of partitions. Each
//! node reads and parses them once per task.

use std::any::Any;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ilmenite_base::{ErrorClass, JsonCodec};
use parking_lot::Mutex;
use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::TaskError;

/// A task's parameters as JSON. Clones share the text and its parsed forms.
#[derive(Clone, Default)]
pub struct TaskMeta(Arc<SharedMeta>);

#[derive(Default)]
struct SharedMeta {
    /// The JSON text. It is empty if the task's row was read without its parameters.
    json: Bytes,
    /// Whether the parameters were found in the task's own row, where catalog format 3 stored them.
    is_inline: bool,
    value: OnceLock<Value>,
    parsed: Mutex<Vec<Arc<dyn Any + Send + Sync>>>,
}

impl TaskMeta {
    pub(crate) fn from_json(json: Bytes) -> TaskMeta {
        TaskMeta(Arc::new(SharedMeta {
            json,
            ..SharedMeta::default()
        }))
    }

    pub(crate) fn json(&self) -> Bytes {
        self.0.json.clone()
    }

    pub(crate) fn is_inline(&self) -> bool {
        self.0.is_inline
    }

    /// Returns the parameters as a `T`. The result is cached until the task is deleted.
    pub fn parsed<T: JsonCodec + Send + Sync + 'static>(&self) -> Result<Arc<T>, TaskError> {
        // The lock is held while parsing, so that subtasks that start together share one result.
        let mut parsed = self.0.parsed.lock();
        if let Some(found) = parsed.iter().find_map(|any| any.clone().downcast::<T>().ok()) {
            return Ok(found);
        }
        let value: Arc<T> = T::from_json(&self.0.json).map(Arc::new).map_err(|e| {
            TaskError::new(ErrorClass::Bug, format!("cannot decode the task's metadata: {e}"))
        })?;
        parsed.push(value.clone());
        Ok(value)
    }
}

impl From<Value> for TaskMeta {
    fn from(value: Value) -> TaskMeta {
        TaskMeta::from_json(value.to_string().into())
    }
}

impl std::ops::Deref for TaskMeta {
    type Target = Value;

    /// Returns the parameters, or `null` if their row is damaged. `parsed` reports the damage.
    fn deref(&self) -> &Value {
        let parse = || Value::from_json(&self.0.json).unwrap_or_default();
        self.0.value.get_or_init(parse)
    }
}

impl<'de> Deserialize<'de> for TaskMeta {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<TaskMeta, D::Error> {
        Ok(TaskMeta(Arc::new(SharedMeta {
            json: Value::deserialize(deserializer)?.to_string().into(),
            is_inline: true,
            ..SharedMeta::default()
        })))
    }
}

impl PartialEq for TaskMeta {
    fn eq(&self, other: &TaskMeta) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.json == other.0.json
    }
}

impl std::fmt::Debug for TaskMeta {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "TaskMeta({} bytes)", self.0.json.len())
    }
}
