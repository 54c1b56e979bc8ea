//! Tests which changes can be published while transactions still use the previous definition.

use ilmenite_alter::AlterAction;
use ilmenite_alter::schema::{drop_step, finished_table, overwrites_new_values, with_replaced_objects};
use ilmenite_catalog::{ColumnInfo, Name, TableInfo};
use ilmenite_types::{FieldType, TypeCode};

use crate::fixture::{altered, begin, drop_column, int, modify, outline, table, varchar};

/// Returns the outline of the published definition, or `None` if the change needs the table lock.
fn published(table: &TableInfo, action: AlterAction) -> Option<String> {
    let (begun, subjobs) = begin(table, &[action]).unwrap();
    let finished = finished_table(&begun, false, &subjobs).unwrap();
    let mut both = with_replaced_objects(&begun, &finished, &subjobs, "+00:00").unwrap()?;
    let published = outline(&both);
    while drop_step(&mut both, &subjobs).unwrap().is_some() {}
    assert_eq!(both, finished);
    (!overwrites_new_values(&begun, &finished)).then_some(published)
}

fn modify_a(ty: FieldType, change: impl FnOnce(&mut ColumnInfo)) -> AlterAction {
    let mut column = Box::new(ColumnInfo::new("a", ty));
    change(&mut column);
    AlterAction::ModifyColumn {
        name: Name::new("a"),
        column,
        position: None,
    }
}

#[test]
fn replaced_objects_stay_write_only_after_the_publish_step() {
    let retyped = published(&table(), modify("a", varchar(9))).unwrap();
    assert_eq!(retyped, "id a b c a:WriteOnly ka(a) kbc(b,c) ka(a):WriteOnly");
    let dropped = published(&table(), drop_column("b")).unwrap();
    assert_eq!(dropped, "id a c b:WriteOnly ka(a) kbc(c) kbc(b,c):WriteOnly");
}

#[test]
fn lock_remains_if_the_old_value_cannot_be_computed() {
    let with_default = |text: &str| modify_a(varchar(9), |column| column.default = Some(text.into()));
    assert!(published(&table(), with_default("007")).is_some());
    assert_eq!(published(&table(), with_default("new")), None);
    assert_eq!(
        published(&table(), modify("a", FieldType::new(TypeCode::Date))),
        None
    );
    let generate = modify_a(int(), |column| {
        (column.generated.expression, column.generated.stored) = ("`c` + 1".into(), true);
    });
    assert_eq!(published(&table(), generate.clone()), None);
    assert_eq!(
        published(&altered(&table(), &[generate]), modify("a", int())),
        None
    );
}
