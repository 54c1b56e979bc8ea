//! Parses MySQL's subset of XPath.

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::arith::ArithOp;
use ilmenite_kernel::compare::CmpOp;
use ilmenite_kernel::value;
use ilmenite_types::{Datum, Decimal};

use super::document::name_len;

/// The maximum nesting of parentheses, predicates and signs. It bounds the recursion of parsing and evaluation.
const MAX_DEPTH: usize = 32;
/// The maximum length of an expression, which bounds the size of its tree.
const MAX_BYTES: usize = 64 << 10;

pub(super) enum XPath<'p> {
    Root,
    ContextNode,
    Literal(Datum),
    Variable(usize),
    Path(Box<XPath<'p>>, Vec<LocationStep<'p>>),
    Union(Vec<XPath<'p>>),
    /// A left-associative sequence of operators of equal precedence.
    Chain(Box<XPath<'p>>, Vec<(Operator, XPath<'p>)>),
    Call(Function, Vec<XPath<'p>>),
}

pub(super) struct LocationStep<'p> {
    pub axis: Axis,
    /// The required name, or `None` for any.
    pub name: Option<&'p [u8]>,
    pub predicates: Vec<XPath<'p>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Axis {
    Ancestor,
    AncestorOrSelf,
    Attribute,
    Child,
    Descendant,
    DescendantOrSelf,
    Parent,
    Same,
}

#[derive(Clone, Copy)]
pub(super) enum Operator {
    Or,
    And,
    Compare(CmpOp),
    Arith(ArithOp),
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Function {
    Boolean,
    Ceiling,
    Concat,
    Contains,
    Count,
    False,
    Floor,
    Last,
    Not,
    Number,
    Position,
    Round,
    StringLength,
    Substring,
    Sum,
    True,
}

/// The binary operators, from the lowest precedence to the highest.
const OPERATORS: &[&[(&str, Operator)]] = {
    use Operator::{And, Arith, Compare, Or};
    &[
        &[("or", Or)],
        &[("and", And)],
        &[("=", Compare(CmpOp::Eq)), ("!=", Compare(CmpOp::Ne))],
        &[
            ("<=", Compare(CmpOp::Le)),
            ("<", Compare(CmpOp::Lt)),
            (">=", Compare(CmpOp::Ge)),
            (">", Compare(CmpOp::Gt)),
        ],
        &[("+", Arith(ArithOp::Add)), ("-", Arith(ArithOp::Sub))],
        &[
            ("*", Arith(ArithOp::Mul)),
            ("div", Arith(ArithOp::IntDiv)),
            ("mod", Arith(ArithOp::Mod)),
        ],
    ]
};

/// The functions, with their least and greatest numbers of arguments.
const FUNCTIONS: &[(&str, Function, usize, usize)] = &[
    ("boolean", Function::Boolean, 1, 1),
    ("ceiling", Function::Ceiling, 1, 1),
    ("concat", Function::Concat, 2, usize::MAX),
    ("contains", Function::Contains, 2, 2),
    ("count", Function::Count, 1, 1),
    ("false", Function::False, 0, 0),
    ("floor", Function::Floor, 1, 1),
    ("last", Function::Last, 0, 0),
    ("not", Function::Not, 1, 1),
    ("number", Function::Number, 0, 1),
    ("position", Function::Position, 0, 0),
    ("round", Function::Round, 1, 1),
    ("string-length", Function::StringLength, 0, 1),
    ("substring", Function::Substring, 2, 3),
    ("sum", Function::Sum, 1, 1),
    ("true", Function::True, 0, 0),
];

const AXES: &[(&str, Axis)] = &[
    ("ancestor", Axis::Ancestor),
    ("ancestor-or-self", Axis::AncestorOrSelf),
    ("attribute", Axis::Attribute),
    ("child", Axis::Child),
    ("descendant", Axis::Descendant),
    ("descendant-or-self", Axis::DescendantOrSelf),
    ("parent", Axis::Parent),
    ("self", Axis::Same),
];

impl XPath<'_> {
    fn is_node_set(&self) -> bool {
        matches!(
            self,
            XPath::Root | XPath::ContextNode | XPath::Path(..) | XPath::Union(_)
        )
    }
}

impl LocationStep<'_> {
    fn all(axis: Axis) -> Self {
        LocationStep {
            axis,
            name: None,
            predicates: Vec::new(),
        }
    }
}

pub(super) fn xpath_error(what: &str, near: &[u8]) -> Error {
    Error::unknown(format!("{what}: '{:.32}'", String::from_utf8_lossy(near))).with_class(ErrorClass::User)
}

/// Returns the expression and the names of its variables, in the order of `XPath::Variable`.
pub(super) fn parse(text: &[u8]) -> Result<(XPath<'_>, Vec<&[u8]>)> {
    if text.len() > MAX_BYTES {
        return Err(xpath_error(
            "XPATH error: the expression is longer than 64 KiB",
            text,
        ));
    }
    let mut parser = XPathParser {
        rest: text.trim_ascii_start(),
        variables: Vec::new(),
        depth: 0,
        in_predicate: false,
    };
    let path = parser.binary(0)?;
    parser.require(parser.rest.is_empty())?;
    Ok((path, parser.variables))
}

struct XPathParser<'p> {
    /// The remaining text, without leading whitespace.
    rest: &'p [u8],
    variables: Vec<&'p [u8]>,
    depth: usize,
    in_predicate: bool,
}

impl<'p> XPathParser<'p> {
    fn require(&self, holds: bool) -> Result<()> {
        match holds {
            true => Ok(()),
            false => Err(xpath_error("XPATH syntax error", self.rest)),
        }
    }

    fn take(&mut self, len: usize) -> &'p [u8] {
        let (taken, rest) = self.rest.split_at(len);
        self.rest = rest.trim_ascii_start();
        taken
    }

    /// Returns the name at the current position. It may have a namespace prefix, but ends before `::`.
    fn peek_name(&self) -> &'p [u8] {
        let name = &self.rest[..name_len(self.rest)];
        &name[..name
            .windows(2)
            .position(|pair| pair == b"::")
            .unwrap_or(name.len())]
    }

    fn token(&mut self, token: &str) -> bool {
        let token = token.as_bytes();
        let is_next = match token[0].is_ascii_alphabetic() {
            true => self.peek_name().eq_ignore_ascii_case(token),
            false => self.rest.starts_with(token),
        };
        if is_next {
            self.take(token.len());
        }
        is_next
    }

    /// Consumes both tokens or neither.
    fn pair(&mut self, first: &str, second: &str) -> bool {
        let before = self.rest;
        let found = self.token(first) && self.token(second);
        if !found {
            self.rest = before;
        }
        found
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        let found = self.token(token);
        self.require(found)
    }

    fn binary(&mut self, level: usize) -> Result<XPath<'p>> {
        let Some(operators) = OPERATORS.get(level) else {
            return self.nested();
        };
        let (first, mut others) = (self.binary(level + 1)?, Vec::new());
        let after_first = self.rest;
        while let Some((_, operator)) = operators.iter().find(|(token, _)| self.token(token)) {
            others.push((*operator, self.binary(level + 1)?));
        }
        match others.first() {
            None => Ok(first),
            Some((Operator::Compare(_), second)) if first.is_node_set() && second.is_node_set() => {
                Err(xpath_error(
                    "XPATH error: comparison of two nodesets is not supported",
                    after_first,
                ))
            }
            Some(_) => Ok(XPath::Chain(Box::new(first), others)),
        }
    }

    fn nested(&mut self) -> Result<XPath<'p>> {
        if self.depth == MAX_DEPTH {
            return Err(Error::stack_overrun());
        }
        self.depth += 1;
        let operand = stacker::maybe_grow(64 << 10, 1 << 20, || self.unary());
        self.depth -= 1;
        operand
    }

    fn unary(&mut self) -> Result<XPath<'p>> {
        if self.token("-") {
            let zero = Box::new(XPath::Literal(Datum::Int(0)));
            return Ok(XPath::Chain(
                zero,
                vec![(Operator::Arith(ArithOp::Sub), self.nested()?)],
            ));
        }
        let (mut last, mut paths) = (self.path()?, Vec::new());
        while self.token("|") {
            self.require(last.is_node_set())?;
            paths.push(std::mem::replace(&mut last, self.path()?));
        }
        if paths.is_empty() {
            return Ok(last);
        }
        self.require(last.is_node_set())?;
        paths.push(last);
        Ok(XPath::Union(paths))
    }

    fn path(&mut self) -> Result<XPath<'p>> {
        let mut steps = Vec::new();
        let start = match self.primary()? {
            Some(scalar) if !scalar.is_node_set() => return Ok(scalar),
            Some(nodes) => nodes,
            None if self.rest.starts_with(b"/") => XPath::Root,
            None => {
                steps.push(self.step()?);
                XPath::ContextNode
            }
        };
        loop {
            if self.token("//") {
                steps.push(LocationStep::all(Axis::DescendantOrSelf));
            } else if !self.token("/") {
                break;
            }
            let has_step = !self.peek_name().is_empty() || matches!(self.rest, [b'.' | b'@' | b'*', ..]);
            if !has_step && steps.is_empty() && matches!(start, XPath::Root) {
                break;
            }
            steps.push(self.step()?);
        }
        Ok(XPath::Path(Box::new(start), steps))
    }

    fn step(&mut self) -> Result<LocationStep<'p>> {
        if self.token("..") {
            return Ok(LocationStep::all(Axis::Parent));
        }
        if self.token(".") {
            return Ok(LocationStep::all(Axis::Same));
        }
        let mut step = LocationStep::all(match self.token("@") {
            true => Axis::Attribute,
            false => AXES
                .iter()
                .find(|(name, _)| self.pair(name, "::"))
                .map_or(Axis::Child, |(_, axis)| *axis),
        });
        if ["text", "node", "comment", "processing-instruction"]
            .iter()
            .any(|test| self.pair(test, "("))
        {
            // In MySQL, a node type test selects the context node.
            self.expect(")")?;
            step.axis = Axis::Same;
        } else if !self.token("*") {
            let len = self.peek_name().len();
            self.require(len > 0)?;
            step.name = Some(self.take(len));
        }
        while self.token("[") {
            let outer = std::mem::replace(&mut self.in_predicate, true);
            step.predicates.push(self.binary(0)?);
            self.in_predicate = outer;
            self.expect("]")?;
        }
        Ok(step)
    }

    fn primary(&mut self) -> Result<Option<XPath<'p>>> {
        Ok(Some(match self.rest {
            [b'(', ..] => {
                self.take(1);
                let inner = self.binary(0)?;
                self.expect(")")?;
                inner
            }
            [quote @ (b'"' | b'\''), rest @ ..] => {
                let len = rest.iter().take_while(|byte| *byte != quote).count();
                self.require(len < rest.len())?;
                self.take(len + 2);
                XPath::Literal(Datum::Bytes(Bytes::copy_from_slice(&rest[..len])))
            }
            [b'0'..=b'9', ..] => {
                let digits = self.take(
                    self.rest
                        .iter()
                        .take_while(|byte| matches!(byte, b'0'..=b'9' | b'.'))
                        .count(),
                );
                let number = Decimal::parse_prefix(digits);
                self.require(number.complete)?;
                XPath::Literal(match number.overflow {
                    true => Datum::Double(value::double_prefix(digits).0),
                    false => Datum::Decimal(number.value),
                })
            }
            [b'$', rest @ ..] => {
                let mark = usize::from(rest.starts_with(b"@"));
                let len = name_len(&rest[mark..]);
                self.require(len > 0)?;
                self.take(1 + mark + len);
                self.variables.push(&rest[..mark + len]);
                XPath::Variable(self.variables.len() - 1)
            }
            _ => return self.call(),
        }))
    }

    fn call(&mut self) -> Result<Option<XPath<'p>>> {
        let Some(&(_, function, least, most)) = FUNCTIONS.iter().find(|(name, ..)| self.pair(name, "("))
        else {
            return Ok(None);
        };
        let mut args = Vec::new();
        while !self.token(")") {
            if !args.is_empty() {
                self.expect(",")?;
            }
            args.push(self.binary(0)?);
        }
        self.require((least..=most).contains(&args.len()))?;
        match function {
            Function::Count | Function::Sum => self.require(args[0].is_node_set())?,
            Function::Last | Function::Position => self.require(self.in_predicate)?,
            Function::Number | Function::StringLength if args.is_empty() => args.push(XPath::ContextNode),
            _ => {}
        }
        Ok(Some(XPath::Call(function, args)))
    }
}
