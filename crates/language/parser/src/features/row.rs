//! The row type of the feature table, and its constructors.

/// The level of support for a feature.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Support {
    Done,
    /// The feature is rejected with this error code.
    Refused(u16),
    /// The feature is ignored, and raises a warning with this code.
    Warned(u16),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FeatureKind {
    Statement,
    TableOption,
    ColumnOption,
    IndexOption,
    /// An action or option of ALTER TABLE.
    Alteration,
    /// A clause of a query, a DML statement or LOAD DATA.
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
    /// The feature's keywords, or a short description.
    pub name: &'static str,
    pub kind: FeatureKind,
    pub support: Support,
    /// An example of the feature that uses the table `t (id INT PRIMARY KEY, a INT, KEY a (a))`. For an
    /// option or ALTER TABLE action, the example may be just that clause, and `Feature::example` adds the
    /// surrounding statement. An example that needs another table creates it first.
    example: &'static str,
}

impl Feature {
    /// Returns the example as complete statements, separated by semicolons.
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

/// Creates a feature with a specific error or warning code.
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

/// Builds an example that first creates the table `x` with the range partitions `p` and `q`.
macro_rules! partitioned {
    ($statement:literal) => {
        concat!(
            "CREATE TABLE x (a INT) PARTITION BY RANGE (a) ",
            "(PARTITION p VALUES LESS THAN (10), PARTITION q VALUES LESS THAN (20)); ",
            $statement
        )
    };
}
pub(super) use partitioned;
