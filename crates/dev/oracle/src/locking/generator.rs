//! Generates an interleaving from a seed. Each statement carries the ranges that it asks for.

use super::case::{AccessPath, Interleaving, InterleavingStep, Isolation, RequestedRange, ScanRole};
use super::schema::{
    ALL_ROWS, CHILD, COLUMNS, ID, KEY, LockedTable, MAX_VALUE, PrimaryKeyKind, SecondaryIndexKind, UNIQUE,
};
use crate::rng::OracleRng;

/// Consecutive seeds share their table definitions, because DDL takes longer than a case.
const SEEDS_PER_SCHEMA: u64 = 16;

pub(super) fn generate(seed: u64) -> Interleaving {
    let mut schema_rng = OracleRng::new(!(seed / SEEDS_PER_SCHEMA));
    let parent = LockedTable::random(&mut schema_rng);
    let mut setup = parent.definitions(&mut schema_rng);
    let builds_index = schema_rng.percent(20);
    let mut rng = OracleRng::new(seed);
    let hot_value = rng.between(1, MAX_VALUE);
    let mut generator = StatementGenerator {
        rng,
        parent,
        hot_value,
        step: InterleavingStep::default(),
        in_transaction: false,
    };
    setup.extend(generator.initial_rows());
    let count = *generator.rng.pick(&[2, 2, 2, 3, 3, 4]);
    let mut levels = vec![generator.level(); count];
    if generator.rng.percent(15) {
        levels.fill_with(|| generator.level());
    }
    let mut sessions: Vec<_> = (0..count).map(|session| generator.session(session)).collect();
    let mut steps = Vec::new();
    while !sessions.is_empty() {
        let at = generator.rng.below(sessions.len());
        // Late commits make the transactions overlap.
        if sessions[at][0].sql != "COMMIT" || generator.rng.percent(35) {
            steps.push(sessions[at].remove(0));
            sessions.retain(|session| !session.is_empty());
        }
    }
    let name = format!(
        "seed {seed}{}",
        if builds_index { " during index builds" } else { "" }
    );
    Interleaving {
        name,
        levels,
        setup,
        steps,
        final_query: ALL_ROWS.to_owned(),
        builds_index,
    }
}

struct StatementGenerator {
    rng: OracleRng,
    parent: LockedTable,
    /// A key value that many statements use.
    hot_value: usize,
    /// The step that is being generated.
    step: InterleavingStep,
    in_transaction: bool,
}

/// The clauses that select rows of one table.
struct RowSelection {
    table: LockedTable,
    /// The table name with its index hint.
    from: String,
    condition: String,
    range: RequestedRange,
}

impl StatementGenerator {
    fn level(&mut self) -> Isolation {
        Isolation::ALL[*self.rng.pick(&[0, 1, 1, 1, 2, 2, 2, 2, 3, 3])]
    }

    fn value(&mut self) -> usize {
        if self.rng.percent(35) {
            self.hot_value
        } else {
            self.rng.between(1, MAX_VALUE)
        }
    }

    fn initial_rows(&mut self) -> [String; 2] {
        let rng = &mut self.rng;
        let (certain, shift) = (rng.between(1, MAX_VALUE), rng.below(2));
        let ids: Vec<_> = (1..=MAX_VALUE)
            .filter(|id| *id == certain || rng.percent(45))
            .collect();
        [self.parent, CHILD].map(|table| {
            let rows: Vec<_> = ids
                .iter()
                .map(|id| table.row([*id, id + shift, *rng.pick(&ids)], rng.below(3)))
                .collect();
            format!(
                "INSERT INTO {} (id, u, k, v) VALUES {}",
                table.name,
                rows.join(", ")
            )
        })
    }

    fn session(&mut self, session: usize) -> Vec<InterleavingStep> {
        let control = |sql| InterleavingStep::new(session, sql);
        let mut steps = Vec::new();
        for _ in 0..*self.rng.pick(&[1, 1, 2]) {
            self.in_transaction = session == 0 || self.rng.percent(60);
            let mut body: Vec<_> = (0..self.rng.between(1, 3))
                .map(|_| self.statement(session))
                .collect();
            if self.in_transaction {
                if self.rng.percent(15) {
                    let first = self.rng.below(body.len());
                    body.insert(self.rng.between(first + 1, body.len()), control("ROLLBACK TO s"));
                    body.insert(first, control("SAVEPOINT s"));
                }
                body.insert(0, control("BEGIN"));
                body.push(control(if self.rng.percent(85) {
                    "COMMIT"
                } else {
                    "ROLLBACK"
                }));
            }
            steps.extend(body);
        }
        steps
    }

    fn statement(&mut self, session: usize) -> InterleavingStep {
        let (table, other) = if self.rng.percent(80) {
            (self.parent, CHILD)
        } else {
            (CHILD, self.parent)
        };
        let sql = match self.rng.below(100) {
            0..25 => self.select(table),
            25..48 => self.update(table),
            48..58 => self.delete(table),
            58..83 => self.insert(table),
            83..95 => self.write_with_source(other, table),
            _ => self.joined_write(table, other),
        };
        InterleavingStep {
            session,
            sql,
            ..std::mem::take(&mut self.step)
        }
    }

    fn selection(&mut self, table: LockedTable, role: ScanRole) -> RowSelection {
        let mut column = *self.rng.pick(&[ID, ID, UNIQUE, KEY, KEY]);
        // InnoDB's full-text search does not see the changes of its own transaction.
        if column == KEY && table.secondary == SecondaryIndexKind::Fulltext && self.in_transaction {
            column = ID;
        }
        let (mut condition, mut range) = self.key_condition(table, column, role);
        let mut from = table.name.to_owned();
        match table.index_on(column) {
            // Pruning limits the table scan to some partitions.
            None if table.is_partitioned && column == ID => range.access = AccessPath::Unforced,
            None => {
                (range.column, range.values) = (ID, 0..=usize::MAX);
                (range.access, range.is_filtered) = (AccessPath::Exact, true);
            }
            Some(_) if range.access == AccessPath::UniqueKey => {}
            Some(index) if self.rng.percent(90) => from += &format!(" FORCE INDEX ({index})"),
            Some(_) => range.access = AccessPath::Unforced,
        }
        // MySQL can scan the table despite the hint, because the values are longer than the indexed prefix.
        if column == KEY && table.secondary == SecondaryIndexKind::Prefix {
            range.access = AccessPath::Unforced;
        }
        if self.rng.percent(30) {
            condition += &format!(" AND {}.v % 2 = {}", table.name, self.rng.below(2));
            range.is_filtered = true;
        }
        RowSelection {
            table,
            from,
            condition,
            range,
        }
    }

    fn key_condition(
        &mut self,
        table: LockedTable,
        column: usize,
        role: ScanRole,
    ) -> (String, RequestedRange) {
        let kind = if column == KEY {
            table.secondary
        } else {
            SecondaryIndexKind::Plain
        };
        let mut key = format!("{}.{}", table.name, COLUMNS[column]);
        if kind == SecondaryIndexKind::Functional {
            key = format!("ABS({key})");
        } else if column == ID && table.primary == PrimaryKeyKind::Composite {
            key = format!("t.g = 0 AND {key}");
        }
        let value = self.value();
        let last = (value + self.rng.between(1, 3)).min(MAX_VALUE + 1);
        let [low, high] = [value, last].map(|bound| table.literal(column, bound));
        // A prefix does not decide a strict comparison, so the scan includes the bound.
        let excluded = usize::from(kind != SecondaryIndexKind::Prefix);
        let (condition, values, access) = match (kind, self.rng.below(10)) {
            (SecondaryIndexKind::MultiValued, _) => (
                format!("{value} MEMBER OF ({key}->'$')"),
                value..=value,
                AccessPath::Unforced,
            ),
            (SecondaryIndexKind::Fulltext, _) => (
                format!("MATCH ({key}) AGAINST ({low} IN BOOLEAN MODE)"),
                value..=value,
                AccessPath::Unforced,
            ),
            (_, 0) => (
                format!("{key} > {low}"),
                value + excluded..=usize::MAX,
                AccessPath::Range,
            ),
            (_, 1) => (format!("{key} <= {low}"), 0..=value, AccessPath::Range),
            (_, 2 | 3) => (
                format!("{key} BETWEEN {low} AND {high}"),
                value..=last,
                AccessPath::Range,
            ),
            _ if column == KEY => (format!("{key} = {low}"), value..=value, AccessPath::Exact),
            _ => (format!("{key} = {low}"), value..=value, AccessPath::UniqueKey),
        };
        (
            condition,
            RequestedRange {
                table: table.name,
                column,
                values,
                access,
                role,
                is_partial: false,
                is_filtered: excluded == 0,
            },
        )
    }

    /// Sometimes appends a `LIMIT` with a total order.
    fn add_limit(&mut self, selection: &mut RowSelection) {
        let RowSelection {
            table,
            range,
            condition,
            ..
        } = selection;
        if range.access == AccessPath::UniqueKey || !self.rng.percent(30) {
            return;
        }
        let (columns, is_index_order): (&[&str], _) = match (range.column, table.primary, table.secondary) {
            (UNIQUE, ..) => (&["u"], true),
            (_, PrimaryKeyKind::None, _) => (&["id", "u", "v", "CONCAT(k)"], false),
            (_, PrimaryKeyKind::Composite, _) => (&["g", "id"], false),
            (ID, ..) => {
                selection.from = format!("{} FORCE INDEX (PRIMARY)", table.name);
                (&["id"], true)
            }
            (_, _, SecondaryIndexKind::Plain) => (&["k", "id"], true),
            (_, _, SecondaryIndexKind::Composite) => (&["k", "v", "id"], true),
            _ => (&["id"], false),
        };
        let direction = *self.rng.pick(&["", "", " DESC"]);
        let order: Vec<_> = columns
            .iter()
            .map(|column| format!("{column}{direction}"))
            .collect();
        *condition += &format!(" ORDER BY {} LIMIT {}", order.join(", "), self.rng.between(1, 2));
        if table.primary == PrimaryKeyKind::None && !is_index_order {
            // No index has this order, so every plan reads the whole range.
            return;
        }
        range.is_partial = true;
        if !is_index_order || table.is_partitioned {
            range.access = AccessPath::Unforced;
        } else if range.access == AccessPath::Exact && !direction.is_empty() {
            range.access = AccessPath::Range;
        }
    }

    /// Records the selection's range in the step, and returns its table reference and its condition.
    fn clauses(&mut self, selection: RowSelection) -> (String, String) {
        self.step.scans.push(selection.range);
        (selection.from, selection.condition)
    }

    fn add_duplicate_check(&mut self, table: LockedTable, value: usize) {
        self.step.scans.extend(table.has_unique.then_some(RequestedRange {
            table: table.name,
            column: UNIQUE,
            values: value..=value,
            access: AccessPath::DuplicateCheck,
            role: ScanRole::Shared,
            is_partial: true,
            is_filtered: false,
        }));
    }

    fn select(&mut self, table: LockedTable) -> String {
        let lock = *self.rng.pick(&["", " FOR SHARE", " FOR UPDATE", " FOR UPDATE"]);
        let role = if lock == " FOR UPDATE" {
            ScanRole::Exclusive
        } else {
            ScanRole::Shared
        };
        let option = if !lock.is_empty() && self.rng.percent(25) {
            *self.rng.pick(&[" NOWAIT", " SKIP LOCKED"])
        } else {
            ""
        };
        let mut selection = self.selection(table, role);
        self.add_limit(&mut selection);
        let (from, condition) = self.clauses(selection);
        format!("SELECT id, u, k, v FROM {from} WHERE {condition}{lock}{option}")
    }

    fn update(&mut self, table: LockedTable) -> String {
        let mut selection = self.selection(table, ScanRole::Exclusive);
        self.add_limit(&mut selection);
        let value = self.value();
        let assignment = match self.rng.below(10) {
            0..4 => format!("v = v * 2 + {value}"),
            4 => format!("v = {}", value % 3),
            _ => {
                let column = *self.rng.pick(&[ID, UNIQUE, KEY, KEY]);
                if column != KEY {
                    // A new primary key also rewrites the row's unique entry, whose value is unknown here.
                    self.add_duplicate_check(table, if column == UNIQUE { value } else { 0 });
                }
                match column != ID && self.rng.percent(10) {
                    true => format!("{} = NULL", COLUMNS[column]),
                    false => format!("{} = {}", COLUMNS[column], table.literal(column, value)),
                }
            }
        };
        let (from, condition) = self.clauses(selection);
        format!("UPDATE {from} SET {assignment} WHERE {condition}")
    }

    fn delete(&mut self, table: LockedTable) -> String {
        let mut selection = self.selection(table, ScanRole::Exclusive);
        // With ORDER BY and LIMIT, MySQL 8.4 can delete rows that a full-text condition does not match.
        if !selection.condition.contains("MATCH") {
            self.add_limit(&mut selection);
        }
        // Only the multi-table syntax accepts an index hint, and only the other one accepts a LIMIT.
        if selection.condition.contains("LIMIT") {
            (selection.from, selection.range.access) = (table.name.to_owned(), AccessPath::Unforced);
        }
        match self.clauses(selection) {
            (from, condition) if from == table.name => format!("DELETE FROM {from} WHERE {condition}"),
            (from, condition) => format!("DELETE {} FROM {from} WHERE {condition}", table.name),
        }
    }

    fn insert(&mut self, table: LockedTable) -> String {
        let (verb, suffix) = match self.rng.below(10) {
            0..5 => ("INSERT", ""),
            5 | 6 => ("INSERT", " ON DUPLICATE KEY UPDATE v = v * 2 + 1"),
            7 | 8 => ("INSERT IGNORE", ""),
            _ => ("REPLACE", ""),
        };
        let mut rows = Vec::new();
        for _ in 0..*self.rng.pick(&[1, 1, 1, 2]) {
            let id = self.value();
            let keys = [
                id,
                if self.rng.percent(60) { id } else { self.value() },
                self.value(),
            ];
            self.add_duplicate_check(table, keys[UNIQUE]);
            self.step.inserted = ((table.name, verb, suffix) == ("t", "INSERT", "")).then_some(keys);
            rows.push(table.row(keys, self.rng.below(100)));
        }
        format!(
            "{verb} INTO {} (id, u, k, v) VALUES {}{suffix}",
            table.name,
            rows.join(", ")
        )
    }

    fn write_with_source(&mut self, target: LockedTable, source: LockedTable) -> String {
        let (form, name) = (self.rng.below(5), target.name);
        let mut selection = self.selection(source, ScanRole::Source);
        selection.range.is_partial = form >= 2;
        if form >= 3 {
            // The optimizer decides when it evaluates EXISTS, and may turn it into a join.
            selection.range.access = AccessPath::Unforced;
        }
        let (from, condition) = self.clauses(selection);
        let rows = format!("FROM {from} WHERE {condition}");
        let sum = format!("COALESCE(SUM({0}.v + {0}.u), 0)", source.name);
        if form < 2 {
            let value = self.value();
            let [id, key] = [ID, KEY].map(|column| target.literal(column, value));
            let values = match form {
                0 => format!("{id}, NULL, {key}, {sum}"),
                _ => format!("id, NULL, {key}, v + COALESCE(u, 0)"),
            };
            let verb = if form == 1 && source.primary != PrimaryKeyKind::None {
                "INSERT IGNORE"
            } else {
                "INSERT"
            };
            return format!("{verb} INTO {name} (id, u, k, v) SELECT {values} {rows}");
        }
        let mut selection = self.selection(target, ScanRole::Exclusive);
        if form >= 3 {
            (selection.range.is_partial, selection.range.access) = (true, AccessPath::Unforced);
        }
        let (from, condition) = self.clauses(selection);
        match form {
            2 => format!("UPDATE {from} SET v = (SELECT {sum} {rows}) WHERE {condition}"),
            3 => format!("UPDATE {from} SET v = v + 1 WHERE {condition} AND EXISTS (SELECT 1 {rows})"),
            _ => format!("DELETE {name} FROM {from} WHERE {condition} AND NOT EXISTS (SELECT 1 {rows})"),
        }
    }

    fn joined_write(&mut self, target: LockedTable, source: LockedTable) -> String {
        let mut selection = self.selection(target, ScanRole::Exclusive);
        (selection.range.is_partial, selection.range.access) = (true, AccessPath::Unforced);
        self.step.scans.push(RequestedRange {
            table: source.name,
            column: ID,
            values: 0..=usize::MAX,
            role: ScanRole::Source,
            ..selection.range
        });
        let (from, condition) = self.clauses(selection);
        let (name, other) = (target.name, source.name);
        match self.rng.percent(60) {
            true => format!(
                "UPDATE {from} JOIN {other} ON c.k = t.id SET {name}.v = {name}.v + 3 WHERE {condition}"
            ),
            false => format!(
                "DELETE {name} FROM {from} LEFT JOIN {other} ON c.k = t.id \
                 WHERE {condition} AND {other}.id IS NULL"
            ),
        }
    }
}
