//! Prints a tree as SQL for the default `sql_mode`. This file prints names, literals, types and keywords, and
//! `expr` and `statement` print the nodes that contain others.
//!
//! Parentheses are nodes, so none are added around the operands of a tree that was not parsed.

mod expr;
mod statement;

use std::fmt::{Display, Formatter, Result, Write};

use super::*;
use crate::ast::{DataType, TypeName};
use crate::reserved::Reserved;

/// Defines the spelling of each variant of the listed enums.
macro_rules! spellings {
    ($($ty:ident { $($variant:ident $text:literal),* })*) => {$(
        impl $ty {
            pub fn as_str(self) -> &'static str {
                match self { $($ty::$variant => $text),* }
            }
        }

        impl Display for $ty {
            fn fmt(&self, f: &mut Formatter) -> Result {
                f.write_str(self.as_str())
            }
        }
    )*};
}

spellings! {
    UnaryOp { Plus "+", Minus "-", BitNot "~", Not "NOT", Bang "!" }
    BinaryOp {
        Add "+", Subtract "-", Multiply "*", Divide "/", IntegerDivide "DIV", Modulo "%", BitAnd "&",
        BitOr "|", BitXor "^", ShiftLeft "<<", ShiftRight ">>", Xor "XOR", JsonExtract "->",
        JsonExtractText "->>"
    }
    LogicalOp { And "AND", Or "OR" }
    CompareOp { Eq "=", Ne "<>", Lt "<", Le "<=", Gt ">", Ge ">=", NullSafeEq "<=>" }
    IsTest { Null "NULL", True "TRUE", False "FALSE" }
    VariableScope { Global "global", Session "session" }
    TemporalKind { Date "DATE", Time "TIME", Timestamp "TIMESTAMP" }
    TrimSide { Both "BOTH", Leading "LEADING", Trailing "TRAILING" }
    MatchMode {
        Natural "IN NATURAL LANGUAGE MODE", Boolean "IN BOOLEAN MODE", Expansion "WITH QUERY EXPANSION"
    }
    SetOp { Union "UNION", Except "EXCEPT", Intersect "INTERSECT" }
    JoinKind { Inner "JOIN", Straight "STRAIGHT_JOIN", Left "LEFT JOIN", Right "RIGHT JOIN" }
    IndexHintKind { Use "USE", Force "FORCE", Ignore "IGNORE" }
    IndexHintScope { Join "JOIN", OrderBy "ORDER BY", GroupBy "GROUP BY" }
}

/// The words that are not reserved, but are keywords in some position where a name is also allowed.
const AMBIGUOUS_WORDS: [&str; 6] = [
    "CURRENT",
    "NESTED",
    "QUICK",
    "SQL_BUFFER_RESULT",
    "SQL_NO_CACHE",
    "UNBOUNDED",
];

/// Returns a value that is displayed by calling `print`.
fn from_fn(print: impl Fn(&mut Formatter) -> Result) -> impl Display {
    struct Printer<F>(F);
    impl<F: Fn(&mut Formatter) -> Result> Display for Printer<F> {
        fn fmt(&self, f: &mut Formatter) -> Result {
            self.0(f)
        }
    }
    Printer(print)
}

fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| !c.is_ascii_digit()) && text.chars().all(|c| c.is_alphanumeric() || c == '_')
}

pub(crate) fn quoted(name: &str) -> impl Display {
    from_fn(move |f| write!(f, "`{}`", name.replace('`', "``")))
}

/// Prints a name, in quotes if it needs them.
pub(crate) fn name(name: &str) -> impl Display {
    let is_keyword =
        Reserved::find(name).is_some() || AMBIGUOUS_WORDS.iter().any(|word| word.eq_ignore_ascii_case(name));
    from_fn(move |f| {
        if is_word(name) && !is_keyword {
            f.write_str(name)
        } else {
            quoted(name).fmt(f)
        }
    })
}

/// Prints the name of a character set or a collation, where BINARY needs no quotes.
pub(crate) fn charset(text: &str) -> impl Display {
    from_fn(move |f| {
        if text.eq_ignore_ascii_case("binary") {
            f.write_str(text)
        } else {
            name(text).fmt(f)
        }
    })
}

fn string(text: &str) -> impl Display {
    from_fn(move |f| {
        f.write_char('\'')?;
        for c in text.chars() {
            if matches!(c, '\'' | '\\') {
                f.write_char(c)?;
            }
            f.write_char(c)?;
        }
        f.write_char('\'')
    })
}

/// Prints comma-separated items between `before` and `after`, or nothing if there are no items.
fn around<I: IntoIterator<Item: Display> + Clone>(
    before: &'static str,
    items: I,
    after: &'static str,
) -> impl Display {
    from_fn(move |f| {
        let mut items = items.clone().into_iter();
        let Some(first) = items.next() else { return Ok(()) };
        write!(f, "{before}{first}")?;
        items.try_for_each(|item| write!(f, ", {item}"))?;
        f.write_str(after)
    })
}

fn clause(keyword: &'static str, items: impl IntoIterator<Item: Display> + Clone) -> impl Display {
    around(keyword, items, "")
}

fn list(items: impl IntoIterator<Item: Display> + Clone) -> impl Display {
    around("", items, "")
}

fn names<'n>(
    all: impl IntoIterator<Item = &'n String, IntoIter: Clone>,
) -> impl Iterator<Item: Display> + Clone {
    all.into_iter().map(|one| name(one))
}

fn flag(is_set: bool, text: &str) -> &str {
    if is_set { text } else { "" }
}

/// Prints `(length)` or `(length,scale)`.
fn size(length: Option<u64>, scale: Option<u64>) -> impl Display {
    from_fn(move |f| length.map_or(Ok(()), |length| write!(f, "({length}{})", clause(",", scale))))
}

impl Display for TimeUnit {
    fn fmt(&self, f: &mut Formatter) -> Result {
        f.write_str(self.name())
    }
}

impl Display for TableName {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(
            f,
            "{}{}",
            around("", names(&self.database), "."),
            name(&self.name)
        )
    }
}

impl Display for ColumnRef {
    fn fmt(&self, f: &mut Formatter) -> Result {
        names(self.database.iter().chain(&self.table)).try_for_each(|part| write!(f, "{part}."))?;
        name(&self.name).fmt(f)
    }
}

impl Display for Literal {
    fn fmt(&self, f: &mut Formatter) -> Result {
        match self {
            Literal::Null => f.write_str("NULL"),
            Literal::Bool(value) => write!(f, "{value}"),
            Literal::Number(digits) => f.write_str(digits),
            Literal::String(text) => string(text).fmt(f),
            Literal::Bytes(bytes) => write!(f, "X'{}'", hex::encode(bytes)),
            Literal::Hex(digits) => write!(f, "X'{digits}'"),
            Literal::Bits(digits) => write!(f, "B'{digits}'"),
        }
    }
}

impl Display for CastType {
    fn fmt(&self, f: &mut Formatter) -> Result {
        match self {
            CastType::Signed => f.write_str("SIGNED"),
            CastType::Unsigned => f.write_str("UNSIGNED"),
            CastType::Binary(length) => write!(f, "BINARY{}", size(*length, None)),
            CastType::Char {
                length,
                charset: named,
                binary,
            } => {
                let charset = clause(" CHARSET ", named.iter().map(|name| charset(name)));
                write!(
                    f,
                    "CHAR{}{charset}{}",
                    size(*length, None),
                    flag(*binary, " BINARY")
                )
            }
            CastType::Date => f.write_str("DATE"),
            CastType::Time(digits) => write!(f, "TIME{}", size(*digits, None)),
            CastType::DateTime(digits) => write!(f, "DATETIME{}", size(*digits, None)),
            CastType::Year => f.write_str("YEAR"),
            CastType::FixedBinary(kind) => f.write_str(&kind.name().to_uppercase()),
            CastType::Vector(dimension) => write!(f, "VECTOR{}", around("(", dimension, ")")),
            CastType::Decimal { precision, scale } => write!(f, "DECIMAL{}", size(*precision, *scale)),
            CastType::Float => f.write_str("FLOAT"),
            CastType::Double => f.write_str("DOUBLE"),
            CastType::Json => f.write_str("JSON"),
        }
    }
}

impl Display for DataType {
    fn fmt(&self, f: &mut Formatter) -> Result {
        let keyword = match self.name {
            TypeName::Geometry(kind) => kind.name().to_owned(),
            // Each of the other variants is named after its keyword.
            other => format!("{other:?}"),
        };
        let members = around("(", self.members.iter().map(|member| string(member)), ")");
        write!(
            f,
            "{}{}{members}",
            keyword.to_uppercase(),
            size(self.length, self.scale)
        )?;
        write!(
            f,
            "{}{}",
            flag(self.unsigned, " UNSIGNED"),
            flag(self.zerofill, " ZEROFILL")
        )?;
        let charset = clause(" CHARSET ", self.charset.iter().map(|name| string(name)));
        write!(
            f,
            "{}{charset}{}",
            flag(self.binary, " BINARY"),
            clause(" COLLATE ", names(&self.collate))
        )
    }
}
