//! Generates random tables, queries and DML from a seed.
//!
//! The generated SQL is mostly valid. Its results never depend on behaviour that MySQL leaves unspecified,
//! such as which of several tied rows a LIMIT returns, or which of several equal strings represents a group.
//! A string that represents a group is called *loose*. It may be used in comparisons, but is never passed to
//! a function that could distinguish equal strings.

mod auto_increment;
mod dml;
mod expression;
mod foreign_keys;
mod from;
mod functions;
mod generated_columns;
mod idioms;
mod query;
mod scans;
mod schema;
mod settings;
mod temporal;
mod type_matrix;
mod types;
mod window_frames;

pub(crate) use foreign_keys::TIED_TABLES;
pub(crate) use functions::{FUNCTION_TABLES, Function};
pub(crate) use query::GeneratedQuery;
use query::Output;
pub(crate) use schema::Table;
pub(crate) use settings::DEFAULT_SETTINGS;
pub(crate) use types::{CLASSES, Type};

use crate::rng::OracleRng;
use crate::tree::{Style, Tree};
use types::{SqlTypeClass, literal};

/// The server whose SQL dialect the generated statements must be valid in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Ilmenite,
    MySql,
    MariaDb,
}

/// A column or expression in scope, which a generated expression may refer to.
#[derive(Debug, Clone)]
struct VisibleExpression {
    tree: Tree,
    class: SqlTypeClass,
    is_loose: bool,
}

pub(crate) struct SqlGenerator {
    pub(crate) chance: OracleRng,
    dialect: Dialect,
    /// The names of the disabled functions and constructs.
    without: Vec<String>,
    classes: Vec<SqlTypeClass>,
    /// The columns visible in each enclosing query, with the innermost query last.
    scopes: Vec<Vec<VisibleExpression>>,
    /// The tables available to queries, with their columns and keys.
    pub(crate) tables: Vec<Table>,
    /// The views and their output columns.
    views: Vec<(String, Vec<Output>)>,
    /// The CTEs of the statement being generated.
    named: Vec<(String, Vec<Output>)>,
    /// The user variables that are set on all connections.
    variables: Vec<(String, SqlTypeClass)>,
    /// The number of expressions generated so far whose actual SQL type may differ from the type that the
    /// generator asked for, such as a COALESCE of mixed arguments.
    mixes: usize,
    /// Whether a subquery is allowed at the current position.
    may_nest: bool,
    /// Whether a LIMIT is allowed at the current position.
    may_limit: bool,
    /// Whether the first table has hundreds of rows, so that indexes are worth using and memory quotas are
    /// exceeded. The other tables then have very few rows.
    pub(crate) has_large: bool,
    /// Whether the connections use a strict `sql_mode`.
    pub(crate) is_strict: bool,
    /// Whether the statement being generated already reads the one table that has hundreds of rows. Reading
    /// that table twice would take too long.
    reads_large: bool,
    /// The counter used to generate unique aliases.
    aliases: usize,
}

impl SqlGenerator {
    pub(crate) fn new(seed: u64, dialect: Dialect, without: &[String]) -> SqlGenerator {
        let mut chance = OracleRng::new(seed);
        let is_on = |class: &SqlTypeClass| {
            !without
                .iter()
                .any(|name| name.eq_ignore_ascii_case(&format!("{class:?}")))
        };
        let mut classes: Vec<SqlTypeClass> = CLASSES.iter().copied().filter(is_on).collect();
        // MariaDB treats JSON as text.
        classes.retain(|class| dialect != Dialect::MariaDb || *class != SqlTypeClass::Json);
        // Use only a few column types for each seed, so that columns of the same type are often combined.
        let types = chance.between(2, 5);
        while classes.len() > types {
            classes.swap_remove(chance.below(classes.len()));
        }
        // Favour strings and integers, which are the most common column types in practice.
        classes.extend(
            [SqlTypeClass::Text, SqlTypeClass::Int]
                .into_iter()
                .filter(|class| chance.percent(40) && is_on(class)),
        );
        SqlGenerator {
            chance,
            dialect,
            without: without.to_vec(),
            classes,
            scopes: Vec::new(),
            tables: Vec::new(),
            views: Vec::new(),
            named: Vec::new(),
            variables: Vec::new(),
            mixes: 0,
            may_nest: true,
            may_limit: true,
            aliases: 0,
            has_large: false,
            is_strict: false,
            reads_large: false,
        }
    }

    /// Generates statements that set user variables of several types.
    pub(crate) fn set_variables(&mut self) -> Vec<String> {
        let classes = [
            SqlTypeClass::Int,
            SqlTypeClass::Decimal,
            SqlTypeClass::Double,
            SqlTypeClass::Text,
            SqlTypeClass::Text,
        ];
        let values = classes.iter().enumerate().map(|(at, class)| {
            let name = format!("@v{at}");
            let value = literal(&mut self.chance, *class).sql(Style::Plain);
            self.variables.push((name.clone(), *class));
            format!("SET {name} = {value}")
        });
        values.collect()
    }

    /// Resets the per-statement state.
    fn begin(&mut self) {
        self.scopes.clear();
        self.named.clear();
        self.reads_large = false;
        (self.may_nest, self.may_limit) = (true, true);
    }

    /// Decides whether to generate the construct `name`. Returns true with a probability of `share` percent,
    /// unless the construct is disabled.
    pub(crate) fn may(&mut self, name: &str, share: usize) -> bool {
        let drawn = self.chance.percent(share);
        drawn && self.is_on(name)
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        !self.without.iter().any(|other| other.eq_ignore_ascii_case(name))
    }

    /// Picks a table for the statement to read or write.
    fn any_table(&mut self) -> Table {
        let at = self
            .chance
            .between(usize::from(self.reads_large), self.tables.len() - 1);
        self.reads_large |= self.has_large && at == 0;
        self.tables[at].clone()
    }

    fn alias(&mut self, letter: &str) -> String {
        self.aliases += 1;
        format!("{letter}{}", self.aliases)
    }
}
