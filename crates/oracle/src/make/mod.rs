//! The generator: from a seed to tables, queries and changes of their rows.
//!
//! What it makes is mostly valid, and its result never depends on what MySQL leaves open: which of several equal rows a LIMIT
//! takes, or which of several equal strings stands for a group. A string of that kind is *loose*: it is compared, never measured.

mod change;
mod computed;
mod counter;
mod expression;
mod frames;
mod from;
mod functions;
mod idioms;
mod matrix;
mod query;
mod schema;
mod settings;
mod ties;
mod times;
mod types;

pub(crate) use functions::{FUNCTION_TABLES, Function};
pub(crate) use query::Made;
use query::Output;
pub(crate) use schema::Table;
pub(crate) use settings::DEFAULT_SETTINGS;
pub(crate) use ties::TIED_TABLES;

use crate::chance::Chance;
use crate::tree::{Style, Tree};
use types::{CLASSES, Class, literal};

/// Who has to understand what is made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    Ilmenite,
    MySql,
    MariaDb,
}

/// Something that an expression may name.
#[derive(Debug, Clone)]
struct Seen {
    tree: Tree,
    class: Class,
    is_loose: bool,
}

pub(crate) struct Maker {
    pub(crate) chance: Chance,
    dialect: Dialect,
    /// Names of functions and constructs that are switched off.
    without: Vec<String>,
    classes: Vec<Class>,
    /// What each query around the place sees, the innermost last.
    scopes: Vec<Vec<Seen>>,
    /// Tables with columns and keys that queries read.
    pub(crate) tables: Vec<Table>,
    /// Views, and what their columns are.
    views: Vec<(String, Vec<Output>)>,
    /// Queries with names, of the statement being made.
    named: Vec<(String, Vec<Output>)>,
    /// User variables of all connections.
    variables: Vec<(String, Class)>,
    /// How often another type was taken than the one that was asked for.
    mixes: usize,
    /// Whether an expression may have a query in it here.
    may_nest: bool,
    /// Whether a query may have a LIMIT here.
    may_limit: bool,
    /// The first table has hundreds of rows, so that indexes pay and memory runs out; the others have very few then.
    pub(crate) has_large: bool,
    /// By the connections' sql_mode.
    pub(crate) is_strict: bool,
    /// The statement reads that table already: twice would take too long.
    reads_large: bool,
    /// Aliases so far.
    aliases: usize,
}

impl Maker {
    pub(crate) fn new(seed: u64, dialect: Dialect, without: &[String]) -> Maker {
        let mut chance = Chance::new(seed);
        let is_on = |class: &Class| {
            !without
                .iter()
                .any(|name| name.eq_ignore_ascii_case(&format!("{class:?}")))
        };
        let mut classes: Vec<Class> = CLASSES.iter().copied().filter(is_on).collect();
        // To MariaDB, JSON is text.
        classes.retain(|class| dialect != Dialect::MariaDb || *class != Class::Json);
        // Few types in one round, so that they meet.
        let types = chance.between(2, 5);
        while classes.len() > types {
            classes.swap_remove(chance.below(classes.len()));
        }
        // What most columns are.
        classes.extend(
            [Class::Text, Class::Int]
                .into_iter()
                .filter(|class| chance.percent(40) && is_on(class)),
        );
        Maker {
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

    /// The statements that set user variables, one for each of some types.
    pub(crate) fn set_variables(&mut self) -> Vec<String> {
        let classes = [
            Class::Int,
            Class::Decimal,
            Class::Double,
            Class::Text,
            Class::Text,
        ];
        let values = classes.iter().enumerate().map(|(at, class)| {
            let name = format!("@v{at}");
            let value = literal(&mut self.chance, *class).sql(Style::Plain);
            self.variables.push((name.clone(), *class));
            format!("SET {name} = {value}")
        });
        values.collect()
    }

    /// A new statement.
    fn begin(&mut self) {
        self.scopes.clear();
        self.named.clear();
        self.reads_large = false;
        (self.may_nest, self.may_limit) = (true, true);
    }

    /// Whether something with a name is made now: in so many of a hundred places.
    pub(crate) fn may(&mut self, name: &str, share: usize) -> bool {
        let drawn = self.chance.percent(share);
        drawn && self.is_on(name)
    }

    pub(crate) fn is_on(&self, name: &str) -> bool {
        !self.without.iter().any(|other| other.eq_ignore_ascii_case(name))
    }

    /// A table for the statement to read or write.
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
