//! Prints queries, tables and DML statements.

use super::*;

impl Display for Statement {
    fn fmt(&self, f: &mut Formatter) -> Result {
        match self {
            Statement::Query(query) => query.fmt(f),
            Statement::Insert(insert) => insert.fmt(f),
            Statement::Update(update) => update.fmt(f),
            Statement::Delete(delete) => delete.fmt(f),
        }
    }
}

impl Display for Query {
    fn fmt(&self, f: &mut Formatter) -> Result {
        with_stack(|| {
            write!(
                f,
                "{}{}{}",
                around("", &self.with, " "),
                self.body,
                clause(" ORDER BY ", &self.order_by)
            )?;
            clause(" LIMIT ", &self.limit).fmt(f)?;
            self.locks.iter().try_for_each(|lock| write!(f, " {lock}"))
        })
    }
}

impl Display for With {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(
            f,
            "WITH {}{}",
            flag(self.recursive, "RECURSIVE "),
            list(&self.ctes)
        )
    }
}

impl Display for Cte {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(
            f,
            "{} AS ({})",
            with_columns(&self.name, &self.columns),
            self.query
        )
    }
}

impl Display for QueryBody {
    fn fmt(&self, f: &mut Formatter) -> Result {
        match self {
            QueryBody::Select(select) => select.fmt(f),
            QueryBody::Values(all) => write!(f, "VALUES {}", rows("ROW", all)),
            QueryBody::Parenthesized(query) => write!(f, "({query})"),
            QueryBody::Compound { first, rest } => {
                first.fmt(f)?;
                rest.iter().try_for_each(|next| write!(f, " {next}"))
            }
        }
    }
}

impl Display for SetOperation {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(f, "{}{} {}", self.op, flag(self.all, " ALL"), self.operand)
    }
}

impl Display for Select {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(
            f,
            "SELECT{}{}",
            hints(&self.hints),
            flag(self.distinct, " DISTINCT")
        )?;
        f.write_str(flag(self.straight_join, " STRAIGHT_JOIN"))?;
        f.write_str(flag(self.calc_found_rows, " SQL_CALC_FOUND_ROWS"))?;
        write!(f, " {}{}", list(&self.items), clause(" FROM ", &self.from))?;
        write!(
            f,
            "{}{}",
            clause(" WHERE ", &self.filter),
            clause(" GROUP BY ", &self.group_by)
        )?;
        write!(
            f,
            "{}{}",
            flag(self.rollup, " WITH ROLLUP"),
            clause(" HAVING ", &self.having)
        )?;
        clause(" WINDOW ", self.windows.iter().map(named_window)).fmt(f)
    }
}

impl Display for SelectItem {
    fn fmt(&self, f: &mut Formatter) -> Result {
        match self {
            SelectItem::Star { table, .. } => write!(f, "{}*", around("", table, ".")),
            SelectItem::Expr { expr, alias } => write!(f, "{expr}{}", clause(" AS ", names(alias))),
        }
    }
}

impl Display for OrderItem {
    fn fmt(&self, f: &mut Formatter) -> Result {
        let nulls = self.nulls_first.map(|first| if first { "FIRST" } else { "LAST" });
        write!(
            f,
            "{}{}{}",
            self.expr,
            flag(self.descending, " DESC"),
            clause(" NULLS ", nulls)
        )
    }
}

impl Display for Limit {
    fn fmt(&self, f: &mut Formatter) -> Result {
        match (&self.count, &self.offset) {
            // Parameters are numbered in the order of the text.
            (Expr::Parameter(count), Some(Expr::Parameter(offset))) if offset < count => f.write_str("?, ?"),
            (count, offset) => write!(f, "{count}{}", clause(" OFFSET ", offset)),
        }
    }
}

impl Display for Lock {
    fn fmt(&self, f: &mut Formatter) -> Result {
        let wait = match self.wait {
            LockWait::Wait => "",
            LockWait::Nowait => " NOWAIT",
            LockWait::SkipLocked => " SKIP LOCKED",
        };
        let strength = if self.for_update { "UPDATE" } else { "SHARE" };
        write!(f, "FOR {strength}{}{wait}", clause(" OF ", &self.tables))
    }
}

impl Display for TableRef {
    fn fmt(&self, f: &mut Formatter) -> Result {
        with_stack(|| match self {
            TableRef::Named(table) => table.fmt(f),
            TableRef::Derived(table) => {
                let alias = with_columns(&table.alias, &table.columns);
                write!(
                    f,
                    "{}({}) AS {alias}",
                    flag(table.lateral, "LATERAL "),
                    table.query
                )
            }
            TableRef::JsonTable(table) => {
                write!(f, "JSON_TABLE({}, {} ", table.document, string(&table.path))?;
                write!(f, "COLUMNS({})) AS {}", list(&table.columns), name(&table.alias))
            }
            // Without parentheses, a later ON DUPLICATE KEY would begin the condition.
            TableRef::Join(join) if join.condition.is_none() => write!(f, "({join})"),
            TableRef::Join(join) => join.fmt(f),
        })
    }
}

impl Display for NamedTable {
    fn fmt(&self, f: &mut Formatter) -> Result {
        let partitions = around(" PARTITION (", names(&self.partitions), ")");
        write!(
            f,
            "{}{partitions}{}",
            self.name,
            clause(" AS ", names(&self.alias))
        )?;
        self.index_hints.iter().try_for_each(|hint| {
            write!(
                f,
                " {} INDEX{} ({})",
                hint.kind,
                clause(" FOR ", hint.scope),
                list(names(&hint.indexes))
            )
        })
    }
}

impl Display for Join {
    fn fmt(&self, f: &mut Formatter) -> Result {
        let natural = flag(
            matches!(self.condition, Some(JoinCondition::Natural(_))),
            "NATURAL ",
        );
        write!(f, "{} {natural}{} ", self.left, self.kind)?;
        match &self.right {
            TableRef::Join(nested) => write!(f, "({nested})")?,
            table => table.fmt(f)?,
        }
        match &self.condition {
            Some(JoinCondition::On(condition)) => write!(f, " ON {condition}"),
            Some(JoinCondition::Using(columns)) => write!(f, " USING({})", list(names(columns))),
            Some(JoinCondition::Natural(_)) | None => Ok(()),
        }
    }
}

impl Display for JsonColumn {
    fn fmt(&self, f: &mut Formatter) -> Result {
        with_stack(|| match self {
            JsonColumn::Ordinality(column) => write!(f, "{} FOR ORDINALITY", name(column)),
            JsonColumn::Path {
                name: column,
                data_type,
                exists,
                path,
                on_empty,
                on_error,
            } => {
                write!(
                    f,
                    "{} {data_type}{} PATH {}",
                    name(column),
                    flag(*exists, " EXISTS"),
                    string(path)
                )?;
                super::expr::fallbacks(on_empty, on_error, f)
            }
            JsonColumn::Nested { path, columns } => {
                write!(f, "NESTED PATH {} COLUMNS ({})", string(path), list(columns))
            }
        })
    }
}

impl Display for Assignment {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(f, "{} = {}", self.column, self.value)
    }
}

impl Display for Insert {
    fn fmt(&self, f: &mut Formatter) -> Result {
        let verb = if self.replace { "REPLACE" } else { "INSERT" };
        write!(f, "{verb}{} INTO {}", flag(self.ignore, " IGNORE"), self.table)?;
        write!(f, "{} {}", around(" (", &self.columns, ")"), self.source)?;
        if let Some(alias) = &self.row_alias {
            write!(f, " AS {}", with_columns(&alias.name, &alias.columns))?;
        }
        clause(" ON DUPLICATE KEY UPDATE ", &self.on_duplicate).fmt(f)?;
        clause(" RETURNING ", &self.returning).fmt(f)
    }
}

impl Display for InsertSource {
    fn fmt(&self, f: &mut Formatter) -> Result {
        match self {
            InsertSource::Query(query) => query.fmt(f),
            InsertSource::Rows { rows: all, packed } => {
                write!(f, "VALUES {}", rows("", all))?;
                packed
                    .iter()
                    .zip(all.last())
                    .try_for_each(|(packed, last)| packed_rows(packed, last.len(), f))
            }
        }
    }
}

impl Display for Update {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(f, "{}UPDATE{}", around("", &self.with, " "), hints(&self.hints))?;
        write!(
            f,
            "{} {} SET {}",
            flag(self.ignore, " IGNORE"),
            list(&self.tables),
            list(&self.assignments)
        )?;
        write!(
            f,
            "{}{}",
            clause(" WHERE ", &self.filter),
            clause(" ORDER BY ", &self.order_by)
        )?;
        clause(" LIMIT ", &self.limit).fmt(f)
    }
}

impl Display for Delete {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(f, "{}DELETE{}", around("", &self.with, " "), hints(&self.hints))?;
        f.write_str(flag(self.ignore, " IGNORE"))?;
        write!(f, "{} FROM {}", clause(" ", &self.targets), list(&self.tables))?;
        write!(
            f,
            "{}{}",
            clause(" WHERE ", &self.filter),
            clause(" ORDER BY ", &self.order_by)
        )?;
        clause(" LIMIT ", &self.limit).fmt(f)?;
        clause(" RETURNING ", &self.returning).fmt(f)
    }
}

fn hints(comments: &[String]) -> impl Display {
    from_fn(move |f| {
        comments
            .iter()
            .try_for_each(|comment| write!(f, " /*+{comment}*/"))
    })
}

fn with_columns(table: &str, columns: &[String]) -> impl Display {
    from_fn(move |f| write!(f, "{}{}", name(table), around(" (", names(columns), ")")))
}

fn named_window((window, definition): &(String, Window)) -> impl Display {
    from_fn(move |f| write!(f, "{} AS ({definition})", name(window)))
}

fn rows(keyword: &str, rows: &[Vec<Expr>]) -> impl Display {
    list(
        rows.iter()
            .map(move |row| from_fn(move |f| write!(f, "{keyword}({})", list(row)))),
    )
}

fn packed_rows(packed: &PackedRows, width: usize, f: &mut Formatter) -> Result {
    for (column, (kind, text)) in (0..width).cycle().zip(packed.entries()) {
        write!(f, ", {}", flag(column == 0, "("))?;
        match kind {
            b'N' => f.write_str("NULL")?,
            b'T' => string(text).fmt(f)?,
            _ => write!(f, "{}{text}", flag(kind == b'-', "-"))?,
        }
        f.write_str(flag(column + 1 == width, ")"))?;
    }
    Ok(())
}
