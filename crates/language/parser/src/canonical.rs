//! Prints expressions in the canonical form that the catalog stores and SHOW CREATE TABLE displays. The form
//! uses MySQL's spelling, parenthesizes every operator, and does not depend on session settings. Parsing and
//! printing it again yields the same text.

use crate::sql::{
    self, BinaryOp, CastType, CompareOp, Expr, IsTest, JsonFallback, Literal, LogicalOp, UnaryOp, display,
};

/// Returns the canonical text of an expression.
pub fn expression_text(expr: &Expr) -> String {
    let mut text = CanonicalPrinter { out: String::new() };
    text.expr(expr);
    text.out
}

struct CanonicalPrinter {
    out: String,
}

/// The maximum length of a negated chain of AND or OR that is written as nested pairs.
const MAX_NESTED_OPERANDS: usize = 64;

/// Function aliases, each with its canonical name.
const NAMES: &[(&str, &str)] = &[
    ("ceil", "ceiling"),
    ("character_length", "char_length"),
    ("current_date", "curdate"),
    ("current_time", "curtime"),
    ("current_timestamp", "now"),
    ("day", "dayofmonth"),
    ("lcase", "lower"),
    ("localtime", "now"),
    ("localtimestamp", "now"),
    ("mid", "substr"),
    ("octet_length", "length"),
    ("power", "pow"),
    ("schema", "database"),
    ("sha1", "sha"),
    ("substring", "substr"),
    ("ucase", "upper"),
];

impl CanonicalPrinter {
    fn push(&mut self, text: &str) {
        self.out.push_str(text);
    }

    fn list<'e>(&mut self, items: impl IntoIterator<Item = &'e Expr>) {
        for (at, item) in items.into_iter().enumerate() {
            if at > 0 {
                self.push(",");
            }
            self.expr(item);
        }
    }

    fn call<'e>(&mut self, name: &str, args: impl IntoIterator<Item = &'e Expr>) {
        self.push(name);
        self.push("(");
        self.list(args);
        self.push(")");
    }

    /// Writes `(left between right)`.
    fn infix(&mut self, left: &Expr, between: &str, right: &Expr) {
        self.push("(");
        self.expr(left);
        self.push(between);
        self.expr(right);
        self.push(")");
    }

    fn name(&mut self, name: &str) {
        self.push("`");
        self.push(&name.replace('`', "``"));
        self.push("`");
    }

    fn string(&mut self, introducer: &str, text: &str) {
        self.push(introducer);
        self.push("'");
        for c in text.chars() {
            match c {
                '\'' => self.push("\\'"),
                '\\' => self.push("\\\\"),
                '\n' => self.push("\\n"),
                '\r' => self.push("\\r"),
                '\0' => self.push("\\0"),
                '\u{1a}' => self.push("\\Z"),
                c => self.out.push(c),
            }
        }
        self.push("'");
    }

    fn expr(&mut self, expr: &Expr) {
        sql::with_stack(|| self.operation(expr.without_parentheses()));
    }

    /// Writes an expression between two pieces of text.
    fn between(&mut self, before: &str, expr: &Expr, after: &str) {
        self.push(before);
        self.expr(expr);
        self.push(after);
    }

    fn operation(&mut self, expr: &Expr) {
        match expr {
            Expr::Column(column) => self.name(&column.name),
            Expr::Literal(literal) => self.literal(None, literal),
            Expr::Introduced { charset, literal } => self.literal(Some(charset), literal),
            Expr::Temporal { kind, text } => self.string(kind.as_str(), text),
            Expr::Assign { variable, value } => {
                self.infix(&Expr::UserVariable(variable.clone()), " := ", value)
            }
            Expr::Binary { op, left, right } => self.binary(left, *op, right),
            Expr::Compare { op, left, right } => self.infix(left, &format!(" {op} "), right),
            Expr::Logical {
                op: LogicalOp::And,
                operands,
            } => self.conditions(" and ", operands),
            Expr::Logical {
                op: LogicalOp::Or,
                operands,
            } => self.conditions(" or ", operands),
            Expr::Unary { op, operand } => match op {
                UnaryOp::Plus => self.expr(operand),
                UnaryOp::Minus | UnaryOp::BitNot => self.call(op.as_str(), [&**operand]),
                UnaryOp::Not | UnaryOp::Bang => self.negated(operand),
            },
            Expr::Row(values) => self.call("", values),
            Expr::Collate { operand, collation } => {
                self.between("(", operand, &format!(" collate {})", display::name(collation)))
            }
            other => self.predicate(other),
        }
    }

    fn literal(&mut self, charset: Option<&str>, literal: &Literal) {
        let digits = match literal {
            Literal::String(text) => return self.string(&format!("_{}", charset.unwrap_or("utf8mb4")), text),
            Literal::Number(digits) if digits.starts_with('.') => return self.push(&format!("0{digits}")),
            Literal::Null | Literal::Bool(_) | Literal::Number(_) => return self.push(&literal.to_string()),
            Literal::Hex(digits) => digits.clone(),
            Literal::Bytes(_) | Literal::Bits(_) => hex::encode(literal.bytes().unwrap_or_default()),
        };
        if let Some(charset) = charset.or(matches!(literal, Literal::Bytes(_)).then_some("binary")) {
            self.push(&format!("_{charset} "));
        }
        // `0x` without digits would be a name.
        self.push(if digits.is_empty() { "X''" } else { "0x" });
        self.push(&digits);
    }

    fn binary(&mut self, left: &Expr, op: BinaryOp, right: &Expr) {
        match op {
            BinaryOp::Xor => self.conditions(" xor ", [left, right]),
            BinaryOp::JsonExtract => self.call("json_extract", [left, right]),
            BinaryOp::JsonExtractText => {
                self.call("json_unquote(json_extract", [left, right]);
                self.push(")");
            }
            // Write the date operand before the interval.
            BinaryOp::Add if matches!(left, Expr::Interval { .. }) => self.infix(right, " + ", left),
            _ => self.infix(left, &format!(" {op} "), right),
        }
    }

    fn conditions<'e>(&mut self, operator: &str, operands: impl IntoIterator<Item = &'e Expr>) {
        for (at, operand) in operands.into_iter().enumerate() {
            self.push(if at == 0 { "(" } else { operator });
            self.truth(operand);
        }
        self.push(")");
    }

    /// Writes an expression as a condition. A non-boolean value `a` becomes `(0 <> a)`.
    fn truth(&mut self, expr: &Expr) {
        match is_condition(expr) {
            true => self.expr(expr),
            false => self.between("(0 <> ", expr, ")"),
        }
    }

    /// Writes the negation of an expression. A comparison is replaced by its opposite.
    fn negated(&mut self, expr: &Expr) {
        let expr = expr.without_parentheses();
        if let Expr::Compare { op, left, right } = expr
            && let Some(opposite) = opposite(*op)
        {
            return self.infix(left, &format!(" {opposite} "), right);
        }
        let Expr::Logical { op, operands } = expr else {
            return match is_condition(expr) {
                true => self.between("(not(", expr, "))"),
                false => self.between("(0 = ", expr, ")"),
            };
        };
        // The operands nest to the left, unless the text would then be too deep to parse.
        let pairs = if operands.len() <= MAX_NESTED_OPERANDS {
            operands.len() - 1
        } else {
            1
        };
        self.push(&"(".repeat(pairs));
        for (at, operand) in operands.iter().enumerate() {
            if at > 0 {
                self.push(if *op == LogicalOp::And { " or " } else { " and " });
            }
            sql::with_stack(|| self.negated(operand));
            if at + pairs >= operands.len() {
                self.push(")");
            }
        }
    }

    fn predicate(&mut self, expr: &Expr) {
        let not = |negated: &bool| if *negated { "not " } else { "" };
        match expr {
            Expr::Is {
                operand,
                negated,
                test,
            } => {
                self.push("(");
                match test {
                    IsTest::Null => self.expr(operand),
                    _ => self.truth(operand),
                }
                self.push(&format!(" is {}{})", not(negated), lowercase(test)));
            }
            Expr::Between {
                operand,
                negated,
                low,
                high,
            } => {
                self.between("(", operand, &format!(" {}between ", not(negated)));
                self.expr(low);
                self.between(" and ", high, ")");
            }
            Expr::InList {
                operand,
                negated,
                list,
            } => match &list[..] {
                [only] => self.infix(operand, if *negated { " <> " } else { " = " }, only),
                _ => {
                    self.between("(", operand, &format!(" {}in (", not(negated)));
                    self.list(list);
                    self.push("))");
                }
            },
            Expr::Like {
                operand,
                negated,
                pattern,
                escape,
            } => {
                self.between(if *negated { "(not((" } else { "(" }, operand, " like ");
                self.expr(pattern);
                if let Some(escape) = escape {
                    self.between(" escape ", escape, "");
                }
                self.push(if *negated { ")))" } else { ")" });
            }
            Expr::Regexp {
                operand,
                negated,
                pattern,
            } => {
                self.push(if *negated { "(not(" } else { "" });
                self.call("regexp_like", [&**operand, &**pattern]);
                self.push(if *negated { "))" } else { "" });
            }
            Expr::MemberOf { operand, array } => {
                self.expr(operand);
                self.between(" member of (", array, ")");
            }
            other => self.form(other),
        }
    }

    fn form(&mut self, expr: &Expr) {
        match expr {
            Expr::Case {
                operand,
                branches,
                otherwise,
            } => {
                self.push("(case");
                if let Some(operand) = operand {
                    self.between(" ", operand, "");
                }
                for (test, result) in branches {
                    self.between(" when ", test, " then ");
                    self.expr(result);
                }
                if let Some(otherwise) = otherwise {
                    self.between(" else ", otherwise, "");
                }
                self.push(" end)");
            }
            Expr::Cast(cast) => {
                self.between("cast(", &cast.operand, "");
                if let Some(zone) = &cast.time_zone {
                    self.string(" at time zone ", zone);
                }
                self.push(&match cast.array {
                    true => format!(" as {} array)", array_type(&cast.target)),
                    false => format!(" as {})", cast_type(&cast.target)),
                });
            }
            Expr::ConvertUsing { operand, charset } => self.between(
                "convert(",
                operand,
                &format!(" using {})", lowercase(display::charset(charset))),
            ),
            Expr::Extract { unit, operand } => {
                self.between(&format!("extract({} from ", lowercase(unit)), operand, ")")
            }
            Expr::Trim {
                side,
                removed,
                operand,
            } => {
                self.push("trim(");
                if let Some(side) = side {
                    self.push(&format!("{} ", lowercase(side)));
                }
                if let Some(removed) = removed {
                    self.between("", removed, " from ");
                }
                self.between("", operand, ")");
            }
            Expr::Interval { amount, unit } => {
                self.between("interval ", amount, &format!(" {}", lowercase(unit)))
            }
            Expr::TimestampDiff { unit, from, to } => {
                self.between(&format!("timestampdiff({unit},"), from, "");
                self.between(",", to, ")");
            }
            Expr::GetFormat { kind, standard } => self.between(&format!("get_format({kind},"), standard, ")"),
            Expr::DefaultOf(column) => self.push(&format!("default({})", display::quoted(&column.name))),
            Expr::NextValue(sequence) => self.next_value(sequence.database.as_deref(), &sequence.name),
            Expr::JsonValue(call) => self.json_value(call),
            Expr::Function(function) => self.function(function),
            // Variables and subqueries have no canonical form. They only have to parse again.
            other => self.push(&other.to_string()),
        }
    }

    /// Writes NEXTVAL. A sequence is the only name that keeps its qualifier, because it belongs to a database.
    fn next_value(&mut self, database: Option<&str>, sequence: &str) {
        self.push("nextval(");
        if let Some(database) = database {
            self.name(database);
            self.push(".");
        }
        self.name(sequence);
        self.push(")");
    }

    fn json_value(&mut self, call: &sql::JsonValue) {
        self.between("json_value(", &call.document, ", ");
        self.between("", &call.path, " returning ");
        self.push(&match &call.returning {
            // Without a character set, the result has a binary collation instead of the default one.
            text @ CastType::Char { charset: None, .. } => lowercase(text),
            other => cast_type(other),
        });
        for (fallback, event) in [(&call.on_empty, " on empty"), (&call.on_error, " on error")] {
            match fallback {
                JsonFallback::Null => {}
                JsonFallback::Error => self.push(&format!(" error{event}")),
                JsonFallback::Default(value) => self.between(" default ", value, event),
            }
        }
        self.push(")");
    }

    fn function(&mut self, function: &sql::Function) {
        let mut written = function.name.to_lowercase();
        // No stored expression can contain these calls. They only have to parse, so that the binder refuses them.
        if function.database.is_some() || function.over.is_some() || function.distinct || written == "count" {
            return self.push(&function.to_string());
        }
        if function.quoted {
            written = lowercase(display::quoted(&written));
        }
        let name = NAMES.iter().find(|(name, _)| *name == written);
        match (name.map_or(&written[..], |(_, name)| name), &function.args[..]) {
            ("date", [date]) => self.between("cast(", date, " as date)"),
            // Write the default week mode 0 explicitly, because the result of WEEK could otherwise depend on
            // the session's `default_week_format`.
            (name @ ("week" | "yearweek"), [date]) => self.between(&format!("{name}("), date, ",0)"),
            ("mod", [left, right]) => self.infix(left, " % ", right),
            ("isnull", [operand]) => self.between("(", operand, " is null)"),
            ("instr", [text, part]) => self.call("locate", [part, text]),
            ("date_add" | "adddate", [date, by @ Expr::Interval { .. }]) => self.infix(date, " + ", by),
            ("date_sub" | "subdate", [date, by @ Expr::Interval { .. }]) => self.infix(date, " - ", by),
            ("nextval", [Expr::Column(sequence)]) => {
                self.next_value(sequence.table.as_deref(), &sequence.name)
            }
            (name, args) => self.call(name, args),
        }
    }
}

fn lowercase(text: impl ToString) -> String {
    text.to_string().to_lowercase()
}

fn cast_type(target: &CastType) -> String {
    match *target {
        CastType::Binary(None) => "char charset binary".to_owned(),
        CastType::Char {
            length,
            charset: None,
            binary,
        } => lowercase(CastType::Char {
            length,
            charset: Some("utf8mb4".to_owned()),
            binary,
        }),
        CastType::Decimal { precision: None, .. } => "decimal(10,0)".to_owned(),
        _ => lowercase(target),
    }
}

/// Returns the element type of a multi-valued index, whose strings have no character set of their own.
fn array_type(target: &CastType) -> String {
    match *target {
        CastType::Char { length, .. } => lowercase(CastType::Char {
            length,
            charset: None,
            binary: false,
        }),
        _ => lowercase(target).replace(',', ", "),
    }
}

/// Returns whether the expression is a boolean condition rather than a general value.
fn is_condition(expr: &Expr) -> bool {
    match expr.without_parentheses() {
        Expr::Binary { op, .. } => *op == BinaryOp::Xor,
        Expr::Unary { op, .. } => matches!(op, UnaryOp::Not | UnaryOp::Bang),
        Expr::Function(function) => ["regexp_like", "isnull"]
            .iter()
            .any(|known| function.name.eq_ignore_ascii_case(known)),
        Expr::Literal(Literal::Bool(_))
        | Expr::Logical { .. }
        | Expr::Compare { .. }
        | Expr::Is { .. }
        | Expr::Between { .. }
        | Expr::InList { .. }
        | Expr::Like { .. }
        | Expr::Regexp { .. }
        | Expr::MemberOf { .. } => true,
        _ => false,
    }
}

fn opposite(op: CompareOp) -> Option<CompareOp> {
    Some(match op {
        CompareOp::Eq => CompareOp::Ne,
        CompareOp::Ne => CompareOp::Eq,
        CompareOp::Lt => CompareOp::Ge,
        CompareOp::Le => CompareOp::Gt,
        CompareOp::Gt => CompareOp::Le,
        CompareOp::Ge => CompareOp::Lt,
        CompareOp::NullSafeEq => return None,
    })
}

#[cfg(test)]
mod tests;
