//! Tests that invalid changes fail in their first step, with MySQL's error codes.

use ilmenite_alter::schema::MAX_KEYS;
use ilmenite_alter::{AlterAction, IndexSpec};
use ilmenite_catalog::{Name, TableInfo};
use ilmenite_types::{FieldType, TypeCode};

use crate::fixture::{
    add_check, add_first_column, add_index, altered, begin, drop_column, drop_index, index, int, modify,
    primary_key, rename, table, varchar,
};

fn error_code(table: &TableInfo, actions: &[AlterAction]) -> Option<u16> {
    begin(table, actions).err().map(|error| error.code())
}

fn add_prefix_index(column: &str, length: u32) -> AlterAction {
    let mut spec = index("k", &[column]);
    spec.columns[0].length = Some(length);
    AlterAction::AddIndex(spec)
}

#[test]
fn invalid_clause_is_refused() {
    for (action, code) in [
        (add_first_column("A", int()), 1060),
        (add_first_column("d ", int()), 1166),
        (rename("a", "b"), 1060),
        (rename("missing", "d"), 1054),
        (drop_column("missing"), 1091),
        (drop_index("missing"), 1091),
        (add_index("KA", &["c"]), 1061),
        (add_index("primary", &["c"]), 1280),
        (add_index("k", &["missing"]), 1072),
        (add_index("k", &["c", "c"]), 1060),
        (add_prefix_index("a", 2), 1089),
        (add_prefix_index("b", 21), 1089),
        (add_prefix_index("b", 0), 1391),
        (AlterAction::AddIndex(primary_key("a")), 1068),
        (modify("b", FieldType::new(TypeCode::Blob)), 1170),
    ] {
        let actions = [action];
        assert_eq!(error_code(&table(), &actions), Some(code), "{actions:?}");
    }
}

#[test]
fn clauses_are_validated_against_each_other() {
    for (actions, code) in [
        (vec![add_index("k", &["a"]), drop_column("a")], 1072),
        (vec![add_index("k", &["a"]), add_index("k", &["c"])], 1061),
        (vec![add_first_column("d", int()), drop_column("d")], 1091),
        (["id", "a", "b", "c"].map(drop_column).into(), 1090),
    ] {
        assert_eq!(error_code(&table(), &actions), Some(code), "{actions:?}");
    }
}

#[test]
fn limits_are_inclusive() {
    // `kbc` has four bytes for each character of `b`, and four for `c`. The limit is 3,072 bytes.
    let widen = |length| error_code(&table(), &[modify("b", varchar(length))]);
    assert_eq!((widen(767), widen(768)), (None, Some(1071)));
    let name = |length| error_code(&table(), &[rename("a", &"é".repeat(length))]);
    assert_eq!((name(64), name(65)), (None, Some(1059)));
    let fill = |count: usize| {
        let added = (table().indexes.len()..count).map(|n| add_index(&format!("k{n}"), &["c"]));
        error_code(&table(), &Vec::from_iter(added))
    };
    assert_eq!((fill(MAX_KEYS), fill(MAX_KEYS + 1)), (None, Some(1069)));
}

#[test]
fn column_that_a_check_reads_can_be_dropped_or_renamed_only_without_the_check() {
    let table = altered(&table(), &[add_check("ordered", "`a` < `c`")]);
    for action in [drop_column("a"), rename("a", "e")] {
        let actions = [
            action,
            AlterAction::DropCheck {
                name: Name::new("ordered"),
            },
        ];
        assert_eq!(error_code(&table, &actions[..1]), Some(3959), "{actions:?}");
        assert_eq!(error_code(&table, &actions), None, "{actions:?}");
    }
}

#[test]
fn if_exists_and_if_not_exists_turn_errors_into_notes() {
    let actions = [
        AlterAction::DropColumn {
            name: Name::new("missing"),
            if_exists: true,
        },
        AlterAction::AddIndex(IndexSpec {
            if_not_exists: true,
            ..index("ka", &["c"])
        }),
    ];
    let (_, subjobs) = begin(&table(), &actions).unwrap();
    let notes = subjobs.into_iter().map(|subjob| subjob.skipped.unwrap().code);
    assert_eq!(Vec::from_iter(notes), [1091, 1061]);
    assert_eq!(altered(&table(), &actions), table());
}
