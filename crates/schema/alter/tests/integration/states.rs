//! Tests the schema states of a change that is published or rolled back.

use ilmenite_alter::schema::{SubJob, drop_step, publish_alter, rollback_alter, rollback_step};
use ilmenite_alter::{AlterAction, Result};
use ilmenite_catalog::{SchemaState, TableInfo};
use ilmenite_types::{FieldType, TypeCode};

use crate::fixture::{
    JOB, ORIGINAL, add_check, add_first_column, add_index, altered, begin, drop_column, drop_index, int,
    modify, outline, rename, table, varchar,
};

type Step = fn(&mut TableInfo, &[SubJob]) -> Result<Option<SchemaState>>;

/// Repeats `step` until nothing is left to do. Returns the first outline and the one after each step.
fn run_steps(table: &mut TableInfo, subjobs: &[SubJob], step: Step) -> Vec<String> {
    let mut outlines = vec![outline(table)];
    while step(table, subjobs).unwrap().is_some() {
        outlines.push(outline(table));
        assert!(outlines.len() < 10, "the steps do not end: {outlines:?}");
    }
    outlines
}

#[test]
fn new_objects_are_hidden_until_they_are_published_together() {
    let actions = [
        add_index("kd", &["d", "a"]),
        add_first_column("d", int()),
        add_check("positive", "`c` > 0"),
    ];
    let (mut table, subjobs) = begin(&table(), &actions).unwrap();
    assert_eq!(
        outline(&table),
        "id a b c d:WriteOnly ka(a) kbc(b,c) kd(d,a):DeleteOnly positive:WriteOnly"
    );
    assert_eq!(table.indexes[2].building_job, Some(JOB));
    publish_alter(&mut table, &subjobs).unwrap();
    assert_eq!(
        run_steps(&mut table, &subjobs, drop_step),
        ["d id a b c ka(a) kbc(b,c) kd(d,a) positive"]
    );
    assert_eq!(table.indexes[2].building_job, None);
}

#[test]
fn dropped_column_remains_until_its_index_has_passed_every_state() {
    let (mut table, subjobs) = begin(&table(), &[drop_column("a")]).unwrap();
    assert_eq!(outline(&table), ORIGINAL);
    publish_alter(&mut table, &subjobs).unwrap();
    let expected = [
        "id b c a:WriteOnly kbc(b,c) ka(a):WriteOnly",
        "id b c a:WriteOnly kbc(b,c) ka(a):DeleteOnly",
        "id b c a:WriteOnly kbc(b,c) ka(a):DeleteReorganization",
        "id b c kbc(b,c)",
    ];
    assert_eq!(run_steps(&mut table, &subjobs, drop_step), expected);
}

#[test]
fn rollback_stops_writing_an_index_before_removing_it_and_does_not_reuse_ids() {
    let actions = [add_first_column("d", int()), add_index("kd", &["d"])];
    for state in [
        SchemaState::DeleteOnly,
        SchemaState::WriteOnly,
        SchemaState::WriteReorganization,
    ] {
        let (mut table, subjobs) = begin(&table(), &actions).unwrap();
        let (column_id, index_id) = (table.columns[4].id, table.indexes[2].id);
        table.indexes[2].state = state;
        rollback_alter(&mut table, &subjobs);
        let expected = [
            "id a b c d:WriteOnly ka(a) kbc(b,c) kd(d):DeleteOnly",
            "id a b c d:WriteOnly ka(a) kbc(b,c) kd(d):DeleteReorganization",
            ORIGINAL,
        ];
        assert_eq!(run_steps(&mut table, &subjobs, rollback_step), expected);
        // Rows and index entries of the first attempt may still be stored under the old ids.
        let (retried, _) = begin(&table, &actions).unwrap();
        assert!(retried.columns[4].id > column_id && retried.indexes[2].id > index_id);
    }
}

#[test]
fn type_change_validates_or_copies_only_if_the_stored_values_require_it() {
    let original = table();
    for (ty, validates, copies) in [
        (FieldType::new(TypeCode::LongLong), false, false),
        (FieldType::new(TypeCode::Tiny), true, false),
        (varchar(20), false, true),
    ] {
        let actions = [modify("a", ty.clone())];
        let (begun, _) = begin(&original, &actions).unwrap();
        assert_eq!(begun.columns[1].field_type, original.columns[1].field_type);
        assert_eq!(begun.columns[1].changing_type.is_some(), validates, "{ty:?}");
        let finished = altered(&original, &actions);
        assert_eq!(outline(&finished), ORIGINAL);
        let column = &finished.columns[1];
        assert_eq!((column.field_type.tp, &column.changing_type), (ty.tp, &None));
        assert_eq!(column.id != original.columns[1].id, copies, "{ty:?}");
        assert_eq!(finished.indexes[0].id != original.indexes[0].id, copies, "{ty:?}");
        assert_eq!(finished.indexes[1], original.indexes[1]);
    }
}

#[test]
fn clauses_refer_to_the_names_that_the_table_had_before_the_statement() {
    let swapped = altered(&table(), &[rename("a", "c"), rename("c", "a")]);
    assert_eq!(outline(&swapped), "id c b a ka(c) kbc(b,a)");
    let replaced = altered(&table(), &[add_index("ka", &["c"]), drop_index("ka")]);
    assert_eq!(outline(&replaced), "id a b c kbc(b,c) ka(c)");
}

/// Returns every subset of seven clauses that can be applied in any order.
fn combinations() -> impl Iterator<Item = Vec<AlterAction>> {
    let clauses = [
        add_first_column("d", int()),
        add_index("kc", &["c"]),
        drop_index("ka"),
        modify("c", varchar(20)),
        drop_column("b"),
        rename("a", "e"),
        add_check("positive", "`id` > 0"),
    ];
    (1..1_u32 << clauses.len()).map(move |subset| {
        let chosen = (0..clauses.len()).filter(|at| subset & (1 << at) != 0);
        chosen.map(|at| clauses[at].clone()).collect()
    })
}

#[test]
fn one_statement_has_the_same_result_as_its_clauses_in_sequence() {
    let types = |table: &TableInfo| Vec::from_iter(table.columns.iter().map(|c| c.field_type.clone()));
    for actions in combinations() {
        let combined = altered(&table(), &actions);
        let sequential = actions.chunks(1).fold(table(), |table, one| altered(&table, one));
        assert_eq!(outline(&combined), outline(&sequential), "{actions:?}");
        assert_eq!(types(&combined), types(&sequential), "{actions:?}");
    }
}

#[test]
fn unpublished_statement_is_invisible_and_its_rollback_restores_the_definition() {
    let original = table();
    for actions in combinations() {
        let (mut table, subjobs) = begin(&original, &actions).unwrap();
        let begun = outline(&table);
        let public = Vec::from_iter(begun.split(' ').filter(|object| !object.contains(':')));
        assert_eq!(public.join(" "), ORIGINAL, "{actions:?}");
        rollback_alter(&mut table, &subjobs);
        run_steps(&mut table, &subjobs, rollback_step);
        assert_eq!(table.columns, original.columns, "{actions:?}");
        assert_eq!(table.indexes, original.indexes, "{actions:?}");
        assert_eq!(table.checks.list, original.checks.list, "{actions:?}");
    }
}
