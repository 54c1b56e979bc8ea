//! Classifies statements for the latency metric and the statement summary.

use std::sync::{LazyLock, OnceLock};
use std::time::Duration;

use ilmenite_base::metrics::{Histogram, HistogramVec, histograms};
use ilmenite_parser::Statement;

static STATEMENT_SECONDS: LazyLock<HistogramVec> = LazyLock::new(|| {
    histograms(
        "ilmenite_statement_seconds",
        "Statement latency in seconds, by statement type.",
        &["type"],
        vec![
            0.0001, 0.0003, 0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 100.0,
        ],
    )
});

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatementType {
    Select,
    Insert,
    Update,
    Delete,
    Load,
    Ddl,
    Admin,
    Show,
    Set,
    Transaction,
    Call,
    Other,
}

const TYPES: usize = StatementType::Other as usize + 1;

impl StatementType {
    pub(crate) fn of(statement: &Statement) -> Self {
        use ilmenite_parser::sql::Statement as S;
        match statement {
            Statement::Query(query) | Statement::QueryInto { query, .. } => match **query {
                S::Query(_) => Self::Select,
                S::Insert(_) => Self::Insert,
                S::Update { .. } => Self::Update,
                S::Delete(_) => Self::Delete,
            },
            Statement::LoadData(_) | Statement::ImportInto(_) => Self::Load,
            Statement::Ddl(_) | Statement::Batch(_) => Self::Ddl,
            Statement::Admin(_) => Self::Admin,
            Statement::Show(_) | Statement::Explain(_) => Self::Show,
            Statement::Replica(ilmenite_parser::ReplicaStatement::ShowStatus { .. }) => Self::Show,
            Statement::Set(_) | Statement::Use(_) => Self::Set,
            Statement::Transaction(_) => Self::Transaction,
            Statement::Call(_) => Self::Call,
            _ => Self::Other,
        }
    }

    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Select => "select",
            Self::Insert => "insert",
            Self::Update => "update",
            Self::Delete => "delete",
            Self::Load => "load",
            Self::Ddl => "ddl",
            Self::Admin => "admin",
            Self::Show => "show",
            Self::Set => "set",
            Self::Transaction => "transaction",
            Self::Call => "call",
            Self::Other => "other",
        }
    }

    pub(crate) fn observe_latency(self, took: Duration) {
        // The series are cached, because a lookup by label hashes it and takes a lock.
        static SERIES: [OnceLock<Histogram>; TYPES] = [const { OnceLock::new() }; TYPES];
        let series =
            SERIES[self as usize].get_or_init(|| STATEMENT_SECONDS.with_label_values(&[self.label()]));
        series.observe(took.as_secs_f64());
    }
}
