//! Exchanges the table `t` with the only partition of a second table, and checks where the rows end up.

use ilmenite_alter::schema::have_same_layout;
use ilmenite_alter::{DdlStatement, PartitionChange};
use ilmenite_catalog::{Name, PartitionDefinition, PartitionInfo, PartitionKind, TableId};
use ilmenite_types::Datum;

use super::cell::Kind;
use super::fixture::{CHANGED, WIDTH};
use crate::common::*;

pub(super) const PARTITIONED: &str = "p";

/// The state of both tables before the exchange.
pub(super) struct RowsBefore {
    table_id: TableId,
    of_table: Vec<Vec<Datum>>,
    of_partition: Vec<Vec<Datum>>,
}

/// Creates the partitioned table, with rows whose ids `t` does not have.
pub(super) async fn prepare(node: &Node, kind: Kind) -> RowsBefore {
    let columns = vec![int("id"), int("a"), varchar("b", WIDTH)];
    let mut definition = create(PARTITIONED, columns, vec![primary(&["id"])]);
    definition.clustered = Some(kind == Kind::Exchanged);
    definition.table.partition = Some(Box::new(PartitionInfo {
        kind: PartitionKind::Hash,
        expression: "`id`".into(),
        columns: Vec::new(),
        enable: true,
        is_empty_columns: false,
        definitions: vec![PartitionDefinition::named("p0")],
        num: 1,
        exchanged: false,
        placement: None,
        compiled: Default::default(),
        unknown: Default::default(),
    }));
    let partitioned = node.create(definition).await;
    assert_eq!(
        have_same_layout(&partitioned, &node.table("t")),
        kind == Kind::Exchanged
    );
    let of_partition = Vec::from_iter((100_000..100_040).map(|id| row(id, Some(id), "p")));
    node.insert(PARTITIONED, &of_partition).await;
    RowsBefore {
        table_id: node.table("t").id,
        of_table: constant_rows(node, "t").await,
        of_partition,
    }
}

pub(super) fn statement() -> DdlStatement {
    DdlStatement::AlterPartitions {
        table: name(PARTITIONED),
        change: PartitionChange::Exchange {
            partition: Name::new("p0"),
            with: name("t"),
            validates: true,
        },
        indexes: Vec::new(),
    }
}

/// Returns the rows that the concurrent DML never changes, in the order of their ids.
async fn constant_rows(node: &Node, table: &str) -> Vec<Vec<Datum>> {
    let id = |row: &Vec<Datum>| match row[0] {
        Datum::Int(id) => id,
        _ => panic!("the id of {row:?} is not an integer"),
    };
    let rows = node.rows(table).await.into_iter().map(|(_, row)| row);
    let mut rows = Vec::from_iter(rows.filter(|row| !CHANGED.contains(&id(row))));
    rows.sort_by_key(id);
    rows
}

impl RowsBefore {
    /// Returns whether the definitions show the exchange, which gives `t` another id.
    pub(super) fn is_exchanged(&self, node: &Node) -> bool {
        node.table("t").id != self.table_id
    }

    /// Checks that the rows are where the definitions place them, and that no state of the job remains.
    pub(super) async fn check(&self, node: &Node) {
        let mut expected = [&self.of_table, &self.of_partition];
        expected.rotate_left(usize::from(self.is_exchanged(node)));
        for (name, expected) in ["t", PARTITIONED].into_iter().zip(expected) {
            let (table, found) = (node.table(name), constant_rows(node, name).await);
            assert!(
                found == *expected,
                "{name} has {} rows, not the expected {}",
                found.len(),
                expected.len()
            );
            assert!(
                table.exchange_rule.is_none() && table.repartition_target.is_none(),
                "{table:?}"
            );
            assert_eq!(table.columns.len(), 3, "{table:?}");
            node.check(name).await;
        }
    }
}
