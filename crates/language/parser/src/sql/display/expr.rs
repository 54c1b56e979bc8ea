//! Prints expressions.

use super::*;

impl Display for Expr {
    fn fmt(&self, f: &mut Formatter) -> Result {
        with_stack(|| expr(self, f))
    }
}

impl Display for Function {
    fn fmt(&self, f: &mut Formatter) -> Result {
        match &self.database {
            Some(database) => write!(f, "{}.{}", name(database), name(&self.name))?,
            None if self.quoted => quoted(&self.name).fmt(f)?,
            None => f.write_str(&self.name)?,
        }
        let is_count = self.database.is_none() && self.name.eq_ignore_ascii_case("COUNT");
        let star = flag(is_count && self.args.is_empty(), "*");
        write!(
            f,
            "({}{star}{}",
            flag(self.distinct, "DISTINCT "),
            list(&self.args)
        )?;
        write!(
            f,
            "{}{})",
            clause(" ORDER BY ", &self.order_by),
            clause(" SEPARATOR ", &self.separator)
        )?;
        match &self.over {
            Some(Over::Named(window)) => write!(f, " OVER {}", name(window)),
            Some(Over::Window(window)) => write!(f, " OVER ({window})"),
            None => Ok(()),
        }
    }
}

impl Display for Window {
    fn fmt(&self, f: &mut Formatter) -> Result {
        let parts: [(bool, &dyn Display); 4] = [
            (self.base.is_none(), &list(names(&self.base))),
            (
                self.partition_by.is_empty(),
                &clause("PARTITION BY ", &self.partition_by),
            ),
            (self.order_by.is_empty(), &clause("ORDER BY ", &self.order_by)),
            (self.frame.is_none(), &list(&self.frame)),
        ];
        let mut present = parts.iter().filter(|(is_absent, _)| !is_absent).enumerate();
        present.try_for_each(|(at, (_, part))| write!(f, "{}{part}", flag(at > 0, " ")))
    }
}

impl Display for Frame {
    fn fmt(&self, f: &mut Formatter) -> Result {
        let unit = if self.by_rows { "ROWS" } else { "RANGE" };
        write!(f, "{unit} BETWEEN {} AND {}", self.start, self.end)
    }
}

impl Display for FrameBound {
    fn fmt(&self, f: &mut Formatter) -> Result {
        match self {
            FrameBound::UnboundedPreceding => f.write_str("UNBOUNDED PRECEDING"),
            FrameBound::Preceding(distance) => write!(f, "{distance} PRECEDING"),
            FrameBound::CurrentRow => f.write_str("CURRENT ROW"),
            FrameBound::Following(distance) => write!(f, "{distance} FOLLOWING"),
            FrameBound::UnboundedFollowing => f.write_str("UNBOUNDED FOLLOWING"),
        }
    }
}

impl Display for Cast {
    fn fmt(&self, f: &mut Formatter) -> Result {
        let zone = clause(" AT TIME ZONE ", self.time_zone.iter().map(|zone| string(zone)));
        write!(
            f,
            "CAST({}{zone} AS {}{})",
            self.operand,
            self.target,
            flag(self.array, " ARRAY")
        )
    }
}

impl Display for Match {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(
            f,
            "MATCH ({}) AGAINST ({} {})",
            list(&self.columns),
            self.text,
            self.mode
        )
    }
}

impl Display for JsonValue {
    fn fmt(&self, f: &mut Formatter) -> Result {
        write!(
            f,
            "JSON_VALUE({}, {} RETURNING {}",
            self.document, self.path, self.returning
        )?;
        fallbacks(&self.on_empty, &self.on_error, f)?;
        f.write_str(")")
    }
}

pub(super) fn fallbacks(on_empty: &JsonFallback, on_error: &JsonFallback, f: &mut Formatter) -> Result {
    [(on_empty, "EMPTY"), (on_error, "ERROR")]
        .into_iter()
        .try_for_each(|(fallback, event)| match fallback {
            JsonFallback::Null => Ok(()),
            JsonFallback::Error => write!(f, " ERROR ON {event}"),
            JsonFallback::Default(value) => write!(f, " DEFAULT {value} ON {event}"),
        })
}

fn variable(name: &str) -> impl Display {
    let is_scope = |(first, _): (&str, &str)| {
        ["global", "session", "local"]
            .iter()
            .any(|scope| first.eq_ignore_ascii_case(scope))
    };
    from_fn(move |f| {
        if name.splitn(2, '.').all(is_word) && !name.split_once('.').is_some_and(is_scope) {
            f.write_str(name)
        } else {
            quoted(name).fmt(f)
        }
    })
}

fn expr(node: &Expr, f: &mut Formatter) -> Result {
    use Expr::*;
    let not = |negated: &bool| flag(*negated, "NOT ");
    match node {
        Column(column) => column.fmt(f),
        Literal(literal) => literal.fmt(f),
        Introduced { charset, literal } => write!(f, "_{charset} {literal}"),
        Temporal { kind, text } => write!(f, "{kind} {}", string(text)),
        Parameter(_) => f.write_str("?"),
        UserVariable(name) => write!(f, "@{}", variable(name)),
        SystemVariable { scope, name } => write!(f, "@@{}{}", around("", scope, "."), variable(name)),
        Assign {
            variable: name,
            value,
        } => write!(f, "@{} := {value}", variable(name)),
        Default => f.write_str("DEFAULT"),
        DefaultOf(column) => write!(f, "DEFAULT({column})"),
        InsertedValue(column) => write!(f, "VALUES({column})"),
        Parenthesized(inner) => write!(f, "({inner})"),
        Row(values) => write!(f, "ROW({})", list(values)),
        Unary { op, operand } => write!(f, "{op}{}{operand}", flag(*op == UnaryOp::Not, " ")),
        Binary { op, left, right } => write!(f, "{left} {op} {right}"),
        Logical { op, operands } => chain(*op, operands, f),
        Compare { op, left, right } => write!(f, "{left} {op} {right}"),
        Quantified { op, all, left, query } => {
            write!(f, "{left} {op} {}({query})", if *all { "ALL" } else { "ANY" })
        }
        Is {
            operand,
            negated,
            test,
        } => write!(f, "{operand} IS {}{test}", not(negated)),
        InList {
            operand,
            negated,
            list: values,
        } => write!(f, "{operand} {}IN ({})", not(negated), list(values)),
        InQuery {
            operand,
            negated,
            query,
        } => write!(f, "{operand} {}IN ({query})", not(negated)),
        Between {
            operand,
            negated,
            low,
            high,
        } => write!(f, "{operand} {}BETWEEN {low} AND {high}", not(negated)),
        Like {
            operand,
            negated,
            pattern,
            escape,
        } => write!(
            f,
            "{operand} {}LIKE {pattern}{}",
            not(negated),
            clause(" ESCAPE ", escape)
        ),
        Regexp {
            operand,
            negated,
            pattern,
        } => write!(f, "{operand} {}REGEXP {pattern}", not(negated)),
        MemberOf { operand, array } => write!(f, "{operand} MEMBER OF({array})"),
        Exists { negated, query } => write!(f, "{}EXISTS ({query})", not(negated)),
        Subquery(query) => write!(f, "({query})"),
        Case {
            operand,
            branches,
            otherwise,
        } => case(operand.as_deref(), branches, otherwise.as_deref(), f),
        Collate { operand, collation } => write!(f, "{operand} COLLATE {}", name(collation)),
        Cast(cast) => cast.fmt(f),
        ConvertUsing { operand, charset: to } => write!(f, "CONVERT({operand} USING {})", charset(to)),
        Interval { amount, unit } => write!(f, "INTERVAL {amount} {unit}"),
        Extract { unit, operand } => write!(f, "EXTRACT({unit} FROM {operand})"),
        TimestampDiff { unit, from, to } => write!(f, "TIMESTAMPDIFF({unit}, {from}, {to})"),
        GetFormat { kind, standard } => write!(f, "GET_FORMAT({kind}, {standard})"),
        Trim {
            side,
            removed,
            operand,
        } => write!(
            f,
            "TRIM({}{}{operand})",
            around("", side, " "),
            around("", removed, " FROM ")
        ),
        NextValue(sequence) => write!(f, "NEXT VALUE FOR {sequence}"),
        Match(search) => search.fmt(f),
        JsonValue(call) => call.fmt(f),
        Function(call) => call.fmt(f),
    }
}

fn chain(op: LogicalOp, operands: &[Expr], f: &mut Formatter) -> Result {
    operands
        .iter()
        .enumerate()
        .try_for_each(|(at, operand)| match at {
            0 => operand.fmt(f),
            _ => write!(f, " {op} {operand}"),
        })
}

fn case(
    operand: Option<&Expr>,
    branches: &[(Expr, Expr)],
    otherwise: Option<&Expr>,
    f: &mut Formatter,
) -> Result {
    write!(f, "CASE{}", clause(" ", operand))?;
    for (test, result) in branches {
        write!(f, " WHEN {test} THEN {result}")?;
    }
    write!(f, "{} END", clause(" ELSE ", otherwise))
}
