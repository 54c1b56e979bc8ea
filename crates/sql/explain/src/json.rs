//! Version 1 of MySQL's JSON format, whose root is `query_block`.

use ilmenite_error::{Error, Result};
use serde::{Serialize, Serializer};
use serde_json::Value;

use crate::model::{AccessType, Note, Operation, QueryBlock, SetOperation, TableAccess, list};
use crate::text::SelectIds;

/// A JSON object that keeps the order of its members, which `serde_json::Map` does not. Members that are null or
/// an empty array are omitted.
#[derive(Default)]
struct Object(Vec<(String, Member)>);

enum Member {
    Value(Value),
    Object(Object),
    Objects(Vec<Object>),
}

impl Serialize for Object {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().map(|(name, member)| (name, member)))
    }
}

impl Serialize for Member {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Member::Value(value) => value.serialize(serializer),
            Member::Object(object) => object.serialize(serializer),
            Member::Objects(objects) => objects.serialize(serializer),
        }
    }
}

impl Object {
    fn value(mut self, name: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        if !value.is_null() && !value.as_array().is_some_and(Vec::is_empty) {
            self.0.push((name.into(), Member::Value(value)));
        }
        self
    }

    fn object(mut self, name: &str, object: Object) -> Self {
        if !object.0.is_empty() {
            self.0.push((name.into(), Member::Object(object)));
        }
        self
    }

    fn objects(mut self, name: &str, objects: Vec<Object>) -> Self {
        if !objects.is_empty() {
            self.0.push((name.into(), Member::Objects(objects)));
        }
        self
    }

    fn merge(mut self, other: Object) -> Self {
        self.0.extend(other.0);
        self
    }
}

pub(crate) fn document(block: &QueryBlock<'_>, ids: &SelectIds) -> Result<String> {
    serde_json::to_string_pretty(&Object::default().object("query_block", query_block(block, ids)))
        .map_err(|e| Error::bug(format!("cannot serialize the plan as JSON: {e}")))
}

fn query_block(block: &QueryBlock<'_>, ids: &SelectIds) -> Object {
    let cost = (!block.tables.is_empty()).then(|| format!("{:.2}", block.cost));
    let head = Object::default()
        .value("select_id", block.set_operation.is_none().then_some(block.id))
        .object("cost_info", Object::default().value("query_cost", cost));
    let mut body = match &block.set_operation {
        Some(set) => set_operation(set, ids),
        None if block.tables.is_empty() => Object::default().value("message", block.message),
        None => block
            .operations
            .iter()
            .rev()
            .fold(join(&block.tables, ids), |input, each| operation(*each, input)),
    };
    if let Some(target) = &block.insert_target {
        body = table(target, &mut JoinPrefix::EMPTY.clone(), ids).object("insert_from", body);
    }
    head.merge(body)
        .objects("select_list_subqueries", subqueries(&block.subqueries, ids))
}

fn subquery(block: &QueryBlock<'_>, ids: &SelectIds) -> Object {
    Object::default()
        .value("dependent", block.is_dependent)
        .value("cacheable", !block.is_dependent && !block.is_volatile)
        .object("query_block", query_block(block, ids))
}

fn subqueries(blocks: &[QueryBlock<'_>], ids: &SelectIds) -> Vec<Object> {
    blocks.iter().map(|block| subquery(block, ids)).collect()
}

fn set_operation(set: &SetOperation<'_>, ids: &SelectIds) -> Object {
    let mut result = Object::default().value("using_temporary_table", set.result_id.is_some());
    if let Some(id) = set.result_id {
        result = result
            .value("select_id", id)
            .value("table_name", set.table_name())
            .value("access_type", "ALL");
    }
    let result = result.objects("query_specifications", subqueries(&set.operands, ids));
    Object::default().object(&format!("{}_result", set.name), result)
}

fn operation(operation: Operation, input: Object) -> Object {
    let name = match operation {
        Operation::Ordering => "ordering_operation",
        Operation::DuplicatesRemoval => "duplicates_removal",
        Operation::Windowing => "windowing",
        Operation::Grouping => "grouping_operation",
    };
    let properties = Object::default()
        .value(
            "using_temporary_table",
            (operation.note() == Some(Note::Temporary)).then_some(true),
        )
        .value(
            "using_filesort",
            operation.note().map(|note| note == Note::Filesort),
        );
    Object::default().object(name, properties.merge(input))
}

/// The estimates for the tables that have been joined so far.
#[derive(Clone)]
struct JoinPrefix {
    rows: f64,
    cost: f64,
}

impl JoinPrefix {
    const EMPTY: JoinPrefix = JoinPrefix { rows: 1.0, cost: 0.0 };
}

fn join(tables: &[TableAccess<'_>], ids: &SelectIds) -> Object {
    let mut prefix = JoinPrefix::EMPTY;
    match tables {
        [only] => table(only, &mut prefix, ids),
        _ => Object::default().objects(
            "nested_loop",
            tables.iter().map(|each| table(each, &mut prefix, ids)).collect(),
        ),
    }
}

fn table(table: &TableAccess<'_>, prefix: &mut JoinPrefix, ids: &SelectIds) -> Object {
    let mut object = Object::default();
    if let Some(verb) = table.written_by {
        object = object.value(&verb.to_lowercase(), true);
    }
    let only_key = table.keys.first().filter(|_| table.keys.len() == 1);
    object = object
        .value("table_name", &*table.name)
        .value("partitions", &table.partitions[..])
        .value("access_type", table.access_type.name())
        .value("possible_keys", &table.possible_keys[..])
        .value("key", only_key.map(|key| key.name))
        .value("used_key_parts", only_key.map(|key| &key.parts[..]))
        .value("key_length", list(table.keys.iter().map(|key| key.bytes)))
        .value("ref", &table.references[..]);
    let mut cost = Object::default();
    if let Some(estimate) = table.estimate {
        let own_cost = (estimate.prefix_cost - prefix.cost).max(0.0);
        prefix.rows *= estimate.rows.max(1.0) * estimate.selectivity;
        prefix.cost += own_cost;
        object = object
            .value("rows_examined_per_scan", estimate.whole_rows())
            .value("rows_produced_per_join", prefix.rows.round() as u64)
            .value("filtered", format!("{:.2}", estimate.percent()));
        cost = cost
            .value("read_cost", format!("{own_cost:.2}"))
            .value("prefix_cost", format!("{:.2}", prefix.cost));
    }
    let is_range = matches!(table.access_type, AccessType::Range | AccessType::IndexMerge);
    let mut range = table.range.clone().filter(|_| is_range);
    let of_index = range.take_if(|_| table.notes.contains(&Note::IndexCondition));
    let derived = table.derived.as_ref().map(|block| subquery(block, ids));
    let shared = || {
        Object::default().object(
            "sharing_temporary_table_with",
            Object::default().value("select_id", table.derived_id),
        )
    };
    let object = table
        .notes
        .iter()
        .fold(object, with_note)
        .value(
            "index_condition",
            ids.conjunction(of_index, table.index_conditions.iter().copied()),
        )
        .object("cost_info", cost)
        .value("used_columns", &table.columns[..])
        .value(
            "attached_condition",
            ids.conjunction(range, table.conditions.iter().copied()),
        )
        .objects("attached_subqueries", subqueries(&table.subqueries, ids))
        .object("materialized_from_subquery", derived.unwrap_or_else(shared));
    Object::default().object("table", object)
}

fn with_note(table: Object, note: &Note) -> Object {
    match note {
        Note::Recursive => table.value("recursive", true),
        Note::JsonTable => table.value("table_function", "json_table"),
        Note::IndexMerge(indexes) => table.value("key", &**indexes),
        Note::NotExists => table.value("not_exists", true),
        Note::BackwardScan => table.value("backward_index_scan", true),
        Note::CoveringIndex => table.value("using_index", true),
        Note::VectorSearch => table.value("using_vector_search", true),
        Note::LooseScan => table.value("using_index_for_group_by", true),
        Note::FirstMatch(outer) => table.value("first_match", &**outer),
        Note::JoinBuffer(algorithm) => table.value("using_join_buffer", *algorithm),
        Note::IndexCondition | Note::Where | Note::Temporary | Note::Filesort => table,
    }
}
