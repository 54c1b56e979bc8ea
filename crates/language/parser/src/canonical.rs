//! Prints expressions in the canonical form that the catalog stores and SHOW CREATE TABLE displays. The form
//! uses MySQL's spelling, parenthesizes every operator, and does not depend on session settings. Parsing and
//! printing it again yields the same text.

use sqlparser::ast as sql;
use sqlparser::ast::{BinaryOperator as Op, Expr, UnaryOperator};

/// Returns the canonical text of an expression.
pub fn expression_text(expr: &Expr) -> String {
    let mut text = CanonicalPrinter { out: String::new() };
    text.expr(expr);
    text.out
}

struct CanonicalPrinter {
    out: String,
}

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

pub(crate) fn without_parentheses(mut expr: &Expr) -> &Expr {
    while let Expr::Nested(inner) = expr {
        expr = inner;
    }
    expr
}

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
        match without_parentheses(expr) {
            Expr::Identifier(name) if name.quote_style.is_none() && name.value.starts_with('@') => {
                self.push(&name.value);
            }
            Expr::Identifier(name) => self.name(&name.value),
            Expr::CompoundIdentifier(parts) if !parts[0].value.starts_with('@') => {
                self.name(parts.last().map_or("", |name| &name.value));
            }
            Expr::Value(value) => self.value(&value.value),
            Expr::Prefixed { prefix, value } => match without_parentheses(value) {
                Expr::Value(sql::ValueWithSpan {
                    value: sql::Value::SingleQuotedString(text) | sql::Value::DoubleQuotedString(text),
                    ..
                }) => self.string(&prefix.value.to_lowercase(), text),
                value => {
                    self.push(&prefix.value.to_lowercase());
                    self.push(" ");
                    self.expr(value);
                }
            },
            Expr::TypedString(typed) => {
                self.push(&typed.data_type.to_string());
                if let sql::Value::SingleQuotedString(text) = &typed.value.value {
                    self.string("", text);
                }
            }
            Expr::BinaryOp { left, op, right } => self.binary(left, op, right),
            Expr::UnaryOp { op, expr } => match op {
                UnaryOperator::Plus => self.expr(expr),
                UnaryOperator::Minus => self.call("-", [&**expr]),
                UnaryOperator::BitwiseNot => self.call("~", [&**expr]),
                _ => self.negated(expr),
            },
            Expr::Tuple(items) => self.call("", items),
            Expr::Collate { expr, collation } => {
                self.push("(");
                self.expr(expr);
                self.push(&format!(" collate {collation})"));
            }
            Expr::MemberOf(member) => {
                self.expr(&member.value);
                self.call(" member of ", [&*member.array]);
            }
            other => self.predicate(other),
        }
    }

    fn value(&mut self, value: &sql::Value) {
        use sql::Value as V;
        match value {
            V::SingleQuotedString(text) | V::DoubleQuotedString(text) => self.string("_utf8mb4", text),
            V::NationalStringLiteral(text) => self.string("_utf8mb3", text),
            V::HexStringLiteral(digits) => self.push(&format!("0x{digits}")),
            V::SingleQuotedByteStringLiteral(bits) => {
                // Group the bits into bytes from the right, so the first byte may have fewer than eight.
                let bytes = bits.as_bytes().rchunks(8).rev();
                let byte = |bits: &[u8]| bits.iter().fold(0u8, |byte, bit| byte << 1 | (bit & 1));
                self.push(&format!("0x{}", hex::encode(bytes.map(byte).collect::<Vec<_>>())));
            }
            V::Number(digits, _) if digits.starts_with('.') => self.push(&format!("0{digits}")),
            V::Null => self.push("NULL"),
            other => self.push(&other.to_string()),
        }
    }

    fn binary(&mut self, left: &Expr, op: &Op, right: &Expr) {
        let logic = match op {
            Op::And | Op::PGOverlap => Some(" and "),
            Op::Or => Some(" or "),
            Op::Xor => Some(" xor "),
            _ => None,
        };
        if let Some(logic) = logic {
            self.push("(");
            self.logic(left, op, logic);
            self.push(logic);
            self.truth(right);
            return self.push(")");
        }
        match op {
            Op::StringConcat => self.call("concat", [left, right]),
            Op::Arrow => self.call("json_extract", [left, right]),
            Op::LongArrow => {
                self.push("json_unquote(");
                self.call("json_extract", [left, right]);
                self.push(")");
            }
            Op::Regexp => self.call("regexp_like", [left, right]),
            Op::Plus | Op::Minus => {
                let sign = if *op == Op::Plus { " + " } else { " - " };
                match without_parentheses(left) {
                    // Write the date operand before the interval.
                    Expr::Interval(_) => self.infix(right, sign, left),
                    _ => self.infix(left, sign, right),
                }
            }
            Op::MyIntegerDivide => self.infix(left, " DIV ", right),
            Op::PGBitwiseShiftLeft => self.infix(left, " << ", right),
            Op::PGBitwiseShiftRight => self.infix(left, " >> ", right),
            Op::BitwiseXor => self.infix(left, " ^ ", right),
            other => self.infix(left, &format!(" {other} "), right),
        }
    }

    /// Writes the left operand of a chain of one logical operator without nested parentheses, as in
    /// `(a and b and c)`.
    fn logic(&mut self, expr: &Expr, chain: &Op, between: &str) {
        match expr {
            Expr::BinaryOp { left, op, right } if op == chain && *op != Op::Xor => {
                self.logic(left, chain, between);
                self.push(between);
                self.truth(right);
            }
            other => self.truth(other),
        }
    }

    /// Writes an expression as a condition. A non-boolean value `a` becomes `(0 <> a)`.
    fn truth(&mut self, expr: &Expr) {
        if is_condition(expr) {
            return self.expr(expr);
        }
        self.push("(0 <> ");
        self.expr(expr);
        self.push(")");
    }

    /// Writes the negation of an expression. A comparison is replaced by its opposite.
    fn negated(&mut self, expr: &Expr) {
        let inner = without_parentheses(expr);
        if !is_condition(inner) {
            self.push("(0 = ");
            self.expr(inner);
            return self.push(")");
        }
        if let Expr::BinaryOp { left, op, right } = inner
            && let Some(Some(opposite)) = comparison(op)
        {
            return self.infix(left, &format!(" {opposite} "), right);
        }
        if let Expr::BinaryOp { left, op, right } = inner
            && let Some(between) = match op {
                Op::And | Op::PGOverlap => Some(" or "),
                Op::Or => Some(" and "),
                _ => None,
            }
        {
            self.push("(");
            self.negated(left);
            self.push(between);
            self.negated(right);
            return self.push(")");
        }
        self.push("(not(");
        self.expr(inner);
        self.push("))");
    }

    fn is(&mut self, expr: &Expr, what: &str) {
        self.push("(");
        if what.ends_with("null") {
            self.expr(expr);
        } else {
            self.truth(expr);
        }
        self.push(&format!(" is {what})"));
    }

    fn predicate(&mut self, expr: &Expr) {
        match expr {
            Expr::IsNull(x) | Expr::IsUnknown(x) => self.is(x, "null"),
            Expr::IsNotNull(x) | Expr::IsNotUnknown(x) => self.is(x, "not null"),
            Expr::IsTrue(x) => self.is(x, "true"),
            Expr::IsNotTrue(x) => self.is(x, "not true"),
            Expr::IsFalse(x) => self.is(x, "false"),
            Expr::IsNotFalse(x) => self.is(x, "not false"),
            Expr::Between {
                expr,
                negated,
                low,
                high,
            } => {
                self.push("(");
                self.expr(expr);
                self.push(if *negated { " not between " } else { " between " });
                self.expr(low);
                self.push(" and ");
                self.expr(high);
                self.push(")");
            }
            Expr::InList { expr, list, negated } => match &list[..] {
                [only] => self.infix(expr, if *negated { " <> " } else { " = " }, only),
                _ => {
                    self.push("(");
                    self.expr(expr);
                    self.call(if *negated { " not in " } else { " in " }, list);
                    self.push(")");
                }
            },
            Expr::Like {
                negated,
                expr,
                pattern,
                escape_char,
                ..
            } => {
                self.push(if *negated { "(not((" } else { "(" });
                self.expr(expr);
                self.push(" like ");
                self.expr(pattern);
                if let Some(escape) = escape_char {
                    self.push(" escape ");
                    self.expr(escape);
                }
                self.push(if *negated { ")))" } else { ")" });
            }
            Expr::RLike {
                negated,
                expr,
                pattern,
                ..
            } => {
                self.push(if *negated { "(not(" } else { "" });
                self.call("regexp_like", [&**expr, &**pattern]);
                self.push(if *negated { "))" } else { "" });
            }
            other => self.form(other),
        }
    }

    fn form(&mut self, expr: &Expr) {
        match expr {
            Expr::Case {
                operand,
                conditions,
                else_result,
                ..
            } => {
                self.push("(case");
                if let Some(operand) = operand {
                    self.push(" ");
                    self.expr(operand);
                }
                for when in conditions {
                    self.push(" when ");
                    self.expr(&when.condition);
                    self.push(" then ");
                    self.expr(&when.result);
                }
                if let Some(otherwise) = else_result {
                    self.push(" else ");
                    self.expr(otherwise);
                }
                self.push(" end)");
            }
            Expr::Cast { expr, data_type, .. } => self.cast(expr, data_type, None),
            Expr::Convert {
                expr,
                data_type: Some(data_type),
                charset,
                ..
            } => self.cast(expr, data_type, charset.as_ref()),
            Expr::Convert {
                expr,
                charset: Some(charset),
                ..
            } => {
                self.push("convert(");
                self.expr(expr);
                self.push(&format!(" using {})", charset.to_string().to_lowercase()));
            }
            Expr::Extract { field, expr, .. } => {
                self.push(&format!("extract({} from ", field.to_string().to_lowercase()));
                self.expr(expr);
                self.push(")");
            }
            Expr::Ceil { expr, .. } => self.call("ceiling", [&**expr]),
            Expr::Floor { expr, .. } => self.call("floor", [&**expr]),
            Expr::Position { expr, r#in } => self.call("locate", [&**expr, &**r#in]),
            Expr::Substring {
                expr,
                substring_from,
                substring_for,
                ..
            } => {
                let rest = substring_from
                    .as_deref()
                    .into_iter()
                    .chain(substring_for.as_deref());
                self.call("substr", std::iter::once(&**expr).chain(rest));
            }
            Expr::Trim {
                expr,
                trim_where,
                trim_what,
                ..
            } => {
                self.push("trim(");
                if let Some(side) = trim_where {
                    self.push(&format!("{} ", side.to_string().to_lowercase()));
                }
                if let Some(what) = trim_what {
                    self.expr(what);
                    self.push(" from ");
                }
                self.expr(expr);
                self.push(")");
            }
            Expr::Interval(interval) => {
                self.push("interval ");
                self.expr(&interval.value);
                if let Some(unit) = &interval.leading_field {
                    self.push(&format!(" {}", unit.to_string().to_lowercase()));
                }
            }
            Expr::Function(function) => self.function(function),
            other => self.push(&other.to_string()),
        }
    }

    fn cast(&mut self, expr: &Expr, ty: &sql::DataType, charset: Option<&sql::ObjectName>) {
        self.push("cast(");
        self.expr(expr);
        self.push(" as ");
        self.cast_type(ty, charset);
        self.push(")");
    }

    fn cast_type(&mut self, ty: &sql::DataType, charset: Option<&sql::ObjectName>) {
        let ty = match ty {
            sql::DataType::Binary(None) => "char charset binary".to_owned(),
            sql::DataType::Char(_) => {
                let charset = charset.map_or("utf8mb4".to_owned(), |name| name.to_string().to_lowercase());
                format!("{} charset {charset}", ty.to_string().to_lowercase())
            }
            sql::DataType::Decimal(sql::ExactNumberInfo::None) => "decimal(10,0)".to_owned(),
            sql::DataType::Real => "double".to_owned(),
            sql::DataType::Array(_) => ty.to_string().to_lowercase().replace(',', ", "),
            ty => ty.to_string().to_lowercase(),
        };
        self.push(&ty);
    }

    fn json_value(&mut self, [document, path, returned, on_empty, on_error]: [&Expr; 5]) {
        self.push("json_value(");
        self.expr(document);
        self.push(", ");
        self.expr(path);
        self.push(" returning ");
        match returned {
            // Without a character set, the result has a binary collation instead of the default one.
            Expr::Cast {
                data_type: text @ sql::DataType::Char(_),
                ..
            }
            | Expr::Convert {
                data_type: Some(text @ sql::DataType::Char(_)),
                charset: None,
                ..
            } => self.push(&text.to_string().to_lowercase()),
            Expr::Cast { data_type, .. } => self.cast_type(data_type, None),
            Expr::Convert {
                data_type: Some(data_type),
                charset,
                ..
            } => self.cast_type(data_type, charset.as_ref()),
            other => self.expr(other),
        }
        for (value, when) in [(on_empty, "empty"), (on_error, "error")] {
            match value {
                Expr::Identifier(_) => self.push(" error"),
                Expr::Value(value) if value.value == sql::Value::Null => continue,
                value => {
                    self.push(" default ");
                    self.expr(value);
                }
            }
            self.push(&format!(" on {when}"));
        }
        self.push(")");
    }

    fn function(&mut self, function: &sql::Function) {
        let written = function.name.to_string().to_lowercase();
        let name = NAMES.iter().find(|(name, _)| *name == written);
        let name = name.map_or(&written[..], |(_, name)| name);
        let args = match &function.args {
            sql::FunctionArguments::None => &[][..],
            sql::FunctionArguments::List(list) => &list.args,
            sql::FunctionArguments::Subquery(_) => return self.push(&format!("{function}")),
        };
        let args: Option<Vec<&Expr>> = args
            .iter()
            .map(|arg| match arg {
                sql::FunctionArg::Unnamed(sql::FunctionArgExpr::Expr(arg)) => Some(arg),
                _ => None,
            })
            .collect();
        match (name, args.as_deref()) {
            (_, None) => self.push(&format!("{function}")),
            ("date", Some([date])) => {
                self.push("cast(");
                self.expr(date);
                self.push(" as date)");
            }
            // Write the default week mode 0 explicitly, because the result of WEEK could otherwise depend on
            // the session's `default_week_format`.
            ("week" | "yearweek", Some([date])) => {
                self.push(&format!("{name}("));
                self.expr(date);
                self.push(",0)");
            }
            ("mod", Some([left, right])) => self.infix(left, " % ", right),
            // No stored expression can contain a search. It only has to parse, so that the binder refuses it.
            ("match", Some([columns @ .., text, _mode])) => {
                self.call("match", columns.iter().copied());
                self.call(" against", [*text]);
            }
            ("isnull", Some([x])) => self.is(x, "null"),
            ("instr", Some([text, part])) => self.call("locate", [*part, *text]),
            ("date_add" | "adddate", Some([date, by @ Expr::Interval(_)])) => self.infix(date, " + ", by),
            ("date_sub" | "subdate", Some([date, by @ Expr::Interval(_)])) => self.infix(date, " - ", by),
            ("timestampadd", Some([Expr::Identifier(unit), amount, date])) => {
                self.push("(");
                self.expr(date);
                self.push(" + interval ");
                self.expr(amount);
                self.push(&format!(" {})", unit.value.to_lowercase()));
            }
            // A sequence name is the only name that keeps its qualifier, because a sequence belongs to a
            // database.
            ("nextval", Some([Expr::CompoundIdentifier(parts)])) => {
                self.push("nextval(");
                for (at, part) in parts.iter().enumerate() {
                    self.push(if at > 0 { "." } else { "" });
                    self.name(&part.value);
                }
                self.push(")");
            }
            ("json_value", Some([document, path, returned, on_empty, on_error])) => {
                self.json_value([document, path, returned, on_empty, on_error]);
            }
            ("timestampdiff" | "get_format", Some([Expr::Identifier(word), rest @ ..])) => {
                self.push(&format!("{name}({},", word.value.to_uppercase()));
                self.list(rest.iter().copied());
                self.push(")");
            }
            (name, Some(args)) => self.call(name, args.iter().copied()),
        }
    }
}

/// Returns whether the expression is a boolean condition rather than a general value.
fn is_condition(expr: &Expr) -> bool {
    match without_parentheses(expr) {
        Expr::BinaryOp { op, .. } => match op {
            Op::And | Op::PGOverlap | Op::Or | Op::Xor | Op::Regexp => true,
            op => comparison(op).is_some(),
        },
        Expr::UnaryOp { op, .. } => matches!(op, UnaryOperator::Not | UnaryOperator::BangNot),
        Expr::Value(value) => matches!(value.value, sql::Value::Boolean(_)),
        Expr::Function(function) => {
            let name = function.name.to_string();
            ["regexp_like", "isnull"]
                .iter()
                .any(|known| name.eq_ignore_ascii_case(known))
        }
        Expr::IsNull(_)
        | Expr::IsNotNull(_)
        | Expr::IsTrue(_)
        | Expr::IsNotTrue(_)
        | Expr::IsFalse(_)
        | Expr::IsNotFalse(_)
        | Expr::IsUnknown(_)
        | Expr::IsNotUnknown(_)
        | Expr::Between { .. }
        | Expr::InList { .. }
        | Expr::Like { .. }
        | Expr::RLike { .. }
        | Expr::MemberOf(_) => true,
        _ => false,
    }
}

/// Returns `None` if `op` is not a comparison. Otherwise returns its negated operator, if it has one.
fn comparison(op: &Op) -> Option<Option<Op>> {
    Some(match op {
        Op::Eq => Some(Op::NotEq),
        Op::NotEq => Some(Op::Eq),
        Op::Lt => Some(Op::GtEq),
        Op::LtEq => Some(Op::Gt),
        Op::Gt => Some(Op::LtEq),
        Op::GtEq => Some(Op::Lt),
        Op::Spaceship => None,
        _ => return None,
    })
}

#[cfg(test)]
mod tests;
