//! Compares the partitions that a scan reads with those to which the matching rows are written.

use std::collections::BTreeSet;
use std::sync::Arc;

use ilmenite_catalog::{Name, PartitionDefinition, PartitionInfo, PartitionKind};
use ilmenite_codec::record_range;
use ilmenite_expr::EvalContext;
use ilmenite_plan::{BytesRange, ColumnBound, Interval, PartitionedScan, ResolvedTable};
use ilmenite_table::Partitioner;
use ilmenite_types::Datum;

use crate::model::{Domain, date, endpoint, for_each_case, satisfies, table};

struct PartitionedTable {
    domain: Domain,
    table: ResolvedTable,
    partitioner: Arc<Partitioner>,
    rows: Vec<[Datum; 2]>,
}

impl PartitionedTable {
    /// Partitions a table by `expression`, or by the columns `(a, b)` if it is empty. Each of `partitions`
    /// has the comma-separated values of its LESS THAN or IN clause.
    fn new(domain: Domain, kind: PartitionKind, expression: &str, partitions: &[&str]) -> PartitionedTable {
        let (mut table, rows) = table(&domain, &domain);
        let mut definitions = Vec::new();
        for (id, values) in (table.id + 1..).zip(partitions) {
            let mut definition = PartitionDefinition::named(format!("p{id}"));
            definition.id = id;
            let values = values.split(',').map(str::to_owned);
            match kind {
                PartitionKind::Range => definition.less_than = values.collect(),
                PartitionKind::List => definition.in_values = values.map(|value| vec![value]).collect(),
                PartitionKind::Hash | PartitionKind::Key => {}
            }
            definitions.push(definition);
        }
        table.partition = Some(Box::new(PartitionInfo {
            kind,
            expression: expression.into(),
            columns: match expression {
                "" => vec![Name::new("a"), Name::new("b")],
                _ => Vec::new(),
            },
            enable: true,
            is_empty_columns: false,
            num: definitions.len() as u64,
            definitions,
            exchanged: false,
            placement: None,
            compiled: Default::default(),
            unknown: Default::default(),
        }));
        let partitioner = Partitioner::for_table(&table).unwrap().unwrap();
        let table = ResolvedTable {
            database: "test".into(),
            info: Arc::new(table),
            rows: rows.len() as f64,
            partition_rows: None,
            statistics: None,
            view: None,
        };
        PartitionedTable {
            domain,
            table,
            partitioner,
            rows,
        }
    }

    /// Returns the positions of the partitions that a scan reads. `named` is its PARTITION clause.
    fn read(&self, bounds: &[ColumnBound], named: Option<Vec<usize>>) -> Vec<usize> {
        let context = EvalContext::for_tables();
        let scan = PartitionedScan::new(
            &self.table,
            self.partitioner.clone(),
            named,
            bounds.to_vec(),
            &context,
        );
        let all_rows = |id| {
            let (start, end) = record_range(id);
            BytesRange {
                start,
                end,
                point: false,
            }
        };
        let ranges = scan
            .unwrap()
            .spread(vec![all_rows(self.table.info.id)], &[], &context);
        let position = |range| {
            self.partitioner
                .ids()
                .iter()
                .position(|id| all_rows(*id) == range)
        };
        ranges
            .unwrap()
            .into_iter()
            .map(|range| position(range).unwrap())
            .collect()
    }

    /// Returns the positions of the partitions that hold a matching row.
    fn needed(&self, bounds: &[ColumnBound]) -> Vec<usize> {
        let matching = self.rows.iter().filter(|row| satisfies(*row, bounds));
        let positions = matching.filter_map(|row| self.partitioner.locate(row, None).unwrap());
        BTreeSet::from_iter(positions).into_iter().collect()
    }
}

fn by_range() -> PartitionedTable {
    PartitionedTable::new(Domain::signed(), PartitionKind::Range, "`a`", &["0", "2", "256"])
}

fn by_year() -> PartitionedTable {
    PartitionedTable::new(
        Domain::dates(),
        PartitionKind::Range,
        "year(`a`)",
        &["2020", "2021", "MAXVALUE"],
    )
}

fn by_days() -> PartitionedTable {
    // The day numbers are those of 2020-01-01 and 2020-03-01.
    let ends = ["737790", "737850", "MAXVALUE"];
    PartitionedTable::new(Domain::dates(), PartitionKind::Range, "to_days(`a`)", &ends)
}

fn tables() -> Vec<PartitionedTable> {
    use PartitionKind::{Hash, Key, List, Range};
    let new = PartitionedTable::new;
    vec![
        by_range(),
        by_year(),
        by_days(),
        new(
            Domain::unsigned(),
            Range,
            "`a`",
            &["1", "9223372036854775808", "MAXVALUE"],
        ),
        new(
            Domain::text(),
            Range,
            "",
            &["'a','b'", "'ab',MAXVALUE", "'c','a'"],
        ),
        new(Domain::dates(), Range, "month(`a`)", &["2", "4", "13"]),
        new(Domain::signed(), List, "`a`", &["-1,256", "NULL,0", "DEFAULT"]),
        new(Domain::signed(), List, "`a`", &["1,255", "2"]),
        new(Domain::signed(), Hash, "`a`", &[""; 5]),
        new(Domain::text(), Key, "", &[""; 5]),
    ]
}

#[test]
fn partition_with_a_matching_row_is_read_once() {
    for table in tables() {
        for_each_case(|rng| {
            let columns = table.partitioner.columns().iter();
            let bounds = Vec::from_iter(columns.map(|column| table.domain.bound(*column, rng)));
            for bounds in [&bounds[..1], &bounds[..]] {
                let (mut read, needed) = (table.read(bounds, None), table.needed(bounds));
                read.retain(|partition| needed.contains(partition));
                assert_eq!(read, needed, "{:?} {bounds:?}", table.table.info.partition);
            }
        });
    }
}

#[test]
fn in_lists_read_only_the_partitions_of_their_values() {
    for table in tables() {
        for_each_case(|rng| {
            let columns = table.partitioner.columns().iter();
            let bounds = Vec::from_iter(columns.map(|column| table.domain.in_list(*column, rng)));
            let (mut needed, partitioning) = (table.needed(&bounds), &table.table.info.partition);
            assert_eq!(table.read(&bounds, None), needed, "{partitioning:?} {bounds:?}");
            needed.retain(|partition| *partition == 1);
            assert_eq!(table.read(&bounds, Some(vec![1])), needed);
        });
    }
}

#[test]
fn interval_skips_the_range_partitions_outside_it() {
    let between = |low, high, inclusive| {
        let interval = Interval::Between {
            low: Some(Box::new(endpoint(&low, true))),
            high: Some(Box::new(endpoint(&high, inclusive))),
        };
        [ColumnBound {
            column: 0,
            all: vec![vec![interval]],
        }]
    };
    let integers = |inclusive| between(Datum::Int(0), Datum::Int(2), inclusive);
    assert_eq!(by_range().read(&integers(false), None), [1]);
    assert_eq!(by_range().read(&integers(true), None), [1, 2]);

    let before = |end| between(date("2020-01-01"), date(end), false);
    assert_eq!(by_year().read(&before("2020-12-31"), None), [1]);
    // The interval includes 2021-00-00.
    assert_eq!(by_year().read(&before("2021-01-01"), None), [1, 2]);
    assert_eq!(by_days().read(&before("2020-01-20"), None), [1]);
    // The interval includes 2020-02-00, which is in the first partition because its TO_DAYS is NULL.
    assert_eq!(by_days().read(&before("2020-03-01"), None), [0, 1]);
}
