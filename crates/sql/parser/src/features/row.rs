//! A row of the table of features, and how one is written.

/// What becomes of a feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    Done,
    /// An error of that number.
    Refused(u16),
    /// It changes nothing, and a warning of that number says so.
    Warned(u16),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeatureKind {
    Statement,
    TableOption,
    ColumnOption,
    IndexOption,
    /// Of ALTER TABLE.
    Alteration,
    /// Of queries, DML and LOAD DATA.
    Clause,
    Hint,
}

impl FeatureKind {
    pub fn as_str(self) -> &'static str {
        match self {
            FeatureKind::Statement => "statement",
            FeatureKind::TableOption => "table option",
            FeatureKind::ColumnOption => "column option",
            FeatureKind::IndexOption => "index option",
            FeatureKind::Alteration => "alteration",
            FeatureKind::Clause => "clause",
            FeatureKind::Hint => "hint",
        }
    }
}

#[derive(Debug)]
pub struct Feature {
    /// The words it is written with.
    pub name: &'static str,
    pub kind: FeatureKind,
    pub support: Support,
    /// A statement that has it, on a table `t (id INT PRIMARY KEY, a INT, KEY a (a))`; of options and alterations that alone, where
    /// it does not matter what stands around it.
    example: &'static str,
}

impl Feature {
    /// The whole statement.
    pub fn example(&self) -> String {
        let example = self.example;
        if example.starts_with("CREATE ") {
            return example.to_owned();
        }
        match self.kind {
            FeatureKind::TableOption => format!("CREATE TABLE x (a INT) {example}"),
            FeatureKind::ColumnOption => format!("CREATE TABLE x (a INT {example})"),
            FeatureKind::IndexOption => format!("CREATE TABLE x (a INT, KEY (a) {example})"),
            FeatureKind::Alteration => format!("ALTER TABLE t {example}"),
            FeatureKind::Statement | FeatureKind::Clause | FeatureKind::Hint => example.to_owned(),
        }
    }
}

pub(super) const fn done(kind: FeatureKind, name: &'static str, example: &'static str) -> Feature {
    let support = Support::Done;
    Feature {
        name,
        kind,
        support,
        example,
    }
}

pub(super) const fn refused(kind: FeatureKind, name: &'static str, example: &'static str) -> Feature {
    let support = Support::Refused(1235);
    Feature {
        name,
        kind,
        support,
        example,
    }
}

pub(super) const fn ignored(kind: FeatureKind, name: &'static str, example: &'static str) -> Feature {
    let support = Support::Warned(1618);
    Feature {
        name,
        kind,
        support,
        example,
    }
}

/// With numbers of their own.
pub(super) const fn other(
    kind: FeatureKind,
    support: Support,
    name: &'static str,
    example: &'static str,
) -> Feature {
    Feature {
        name,
        kind,
        support,
        example,
    }
}
