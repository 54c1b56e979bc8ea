//! Evaluates an XPath expression on a document.

use bytes::Bytes;
use ilmenite_base::ErrorClass;
use ilmenite_base::memory::MemoryReservation;
use ilmenite_error::{Error, Result};
use ilmenite_kernel::compare::{CmpOp, Comparer};
use ilmenite_kernel::context::EvalContext;
use ilmenite_kernel::{types, value};
use ilmenite_types::{Collation, Datum};

use super::document::{Document, XmlNodeKind};
use super::xpath::{Axis, Function, LocationStep, Operator, XPath};
use crate::func;
use crate::node::Expr;
use crate::options::BuildOptions;
use crate::typing::arith::arith;

/// The work that a call may do, in visited nodes, beyond an allowance for each byte of the document. Nested
/// predicates could otherwise take exponential time.
const MAX_STEPS: usize = 4_000_000;
const STEPS_PER_BYTE: usize = 16;
/// The cost of evaluating one subexpression, in visited nodes.
const EXPRESSION_STEPS: usize = 8;

/// A selected node with the values of `position()` and `last()`. The default is the root.
#[derive(Clone, Copy, Default)]
pub(super) struct Member {
    pub node: usize,
    position: usize,
    last: usize,
}

pub(super) struct NodeSet {
    pub members: Vec<Member>,
    memory: MemoryReservation,
}

impl NodeSet {
    fn new(ctx: &EvalContext) -> NodeSet {
        NodeSet {
            members: Vec::new(),
            memory: ctx.memory.empty_reservation(),
        }
    }

    fn push(&mut self, node: usize, position: usize) -> Result<()> {
        if self.members.len() == self.members.capacity() {
            self.memory.grow(size_of_val(&self.members[..]) as u64)?;
        }
        self.members.push(Member {
            node,
            position,
            last: 0,
        });
        Ok(())
    }

    /// Puts the nodes in document order and removes duplicates.
    fn normalize(&mut self) {
        self.members.sort_unstable_by_key(|member| member.node);
        self.members.dedup_by_key(|member| member.node);
    }
}

pub(super) enum XPathValue {
    Nodes(NodeSet),
    Truth(bool),
    Scalar(Datum),
}

pub(super) struct Evaluator<'a> {
    pub document: Document<'a>,
    pub variables: Vec<Datum>,
    pub collation: Collation,
    pub ctx: &'a EvalContext,
    pub steps: usize,
}

impl<'a> Evaluator<'a> {
    fn spend(&mut self, steps: usize) -> Result<()> {
        let before = self.steps;
        self.steps += steps;
        if self.steps > MAX_STEPS + STEPS_PER_BYTE * self.document.xml.len() {
            let message = "XPATH error: the expression takes too many steps; simplify its predicates";
            return Err(Error::unknown(message).with_class(ErrorClass::User));
        }
        match before >> 12 == self.steps >> 12 {
            true => Ok(()),
            false => self.ctx.check_cancelled(),
        }
    }

    pub(super) fn evaluate(&mut self, path: &XPath<'_>, context: Member) -> Result<XPathValue> {
        self.spend(EXPRESSION_STEPS)?;
        stacker::maybe_grow(64 << 10, 1 << 20, || match path {
            XPath::Literal(literal) => Ok(XPathValue::Scalar(literal.clone())),
            XPath::Variable(at) => Ok(XPathValue::Scalar(self.variables[*at].clone())),
            XPath::Call(function, args) => self.call(*function, args, context),
            XPath::Chain(first, others) => {
                let first = self.evaluate(first, context)?;
                others.iter().try_fold(first, |left, (operator, right)| {
                    let right = self.evaluate(right, context)?;
                    self.apply(*operator, left, right)
                })
            }
            _ => self.select(path, context).map(XPathValue::Nodes),
        })
    }

    fn select(&mut self, path: &XPath<'_>, context: Member) -> Result<NodeSet> {
        let mut found = NodeSet::new(self.ctx);
        match path {
            XPath::Root => found.push(0, 1)?,
            XPath::ContextNode => found.push(context.node, 1)?,
            XPath::Path(start, steps) => {
                found = self.select(start, context)?;
                for step in steps {
                    found = self.step(&found, step)?;
                }
            }
            XPath::Union(paths) => {
                for path in paths {
                    for member in self.select(path, context)?.members {
                        found.push(member.node, 1)?;
                    }
                }
                found.normalize();
            }
            _ => return Err(Error::bug("an XPath scalar is used as a node set")),
        }
        Ok(found)
    }

    fn step(&mut self, from: &NodeSet, step: &LocationStep<'_>) -> Result<NodeSet> {
        self.spend(1)?;
        let kind = match step.axis {
            Axis::Attribute => Some(XmlNodeKind::Attribute),
            Axis::Same => None,
            _ => Some(XmlNodeKind::Element),
        };
        let mut found = NodeSet::new(self.ctx);
        for member in &from.members {
            self.walk(member.node, step.axis, (kind, step.name), &mut found)?;
        }
        for predicate in &step.predicates {
            let (mut kept, last) = (NodeSet::new(self.ctx), found.members.len());
            for member in &found.members {
                let holds = match self.evaluate(predicate, Member { last, ..*member })? {
                    XPathValue::Scalar(Datum::Null) => false,
                    XPathValue::Scalar(index) => value::to_i64(&index, self.ctx)? == member.position as i64,
                    other => self.truth(&other)?,
                };
                if holds {
                    kept.push(member.node, kept.members.len() + 1)?;
                }
            }
            found = kept;
        }
        found.normalize();
        Ok(found)
    }

    /// Adds the nodes on an axis of the node `from` that have this kind and name.
    fn walk(
        &mut self,
        from: usize,
        axis: Axis,
        (kind, name): (Option<XmlNodeKind>, Option<&[u8]>),
        found: &mut NodeSet,
    ) -> Result<()> {
        let Document { xml, nodes, .. } = &self.document;
        let inside = |at: usize| (at < nodes[from].end).then_some(at);
        let parent = |at: usize| (at > 0).then(|| nodes[at].parent);
        let first = match axis {
            Axis::Same | Axis::AncestorOrSelf | Axis::DescendantOrSelf => Some(from),
            Axis::Parent | Axis::Ancestor => parent(from),
            Axis::Child | Axis::Attribute | Axis::Descendant => inside(from + 1),
        };
        let next = |at: &usize| match axis {
            Axis::Same | Axis::Parent => None,
            Axis::Ancestor | Axis::AncestorOrSelf => parent(*at),
            Axis::Child | Axis::Attribute => inside(nodes[*at].end),
            Axis::Descendant | Axis::DescendantOrSelf => inside(at + 1),
        };
        let (mut visited, before) = (1, found.members.len());
        for at in std::iter::successors(first, next) {
            visited += 1;
            let node = &nodes[at];
            if kind.is_none_or(|kind| kind == node.kind)
                && name.is_none_or(|name| *name == xml[node.name.clone()])
            {
                found.push(at, found.members.len() - before + 1)?;
            }
        }
        self.spend(visited)
    }

    /// Returns the text children of the nodes, in document order.
    fn texts(&mut self, of: &NodeSet) -> Result<Vec<&'a [u8]>> {
        let mut found = NodeSet::new(self.ctx);
        for member in &of.members {
            self.walk(
                member.node,
                Axis::Child,
                (Some(XmlNodeKind::Text), None),
                &mut found,
            )?;
        }
        found.normalize();
        let (xml, nodes) = (self.document.xml, &self.document.nodes);
        let texts: Vec<_> = found
            .members
            .iter()
            .map(|text| &xml[nodes[text.node].span.clone()])
            .collect();
        self.spend(texts.iter().map(|text| text.len() / 8).sum())?;
        Ok(texts)
    }

    /// Converts a value to a number or string. A node set gives its texts, separated by spaces.
    pub(super) fn scalar_of(&mut self, found: XPathValue) -> Result<Datum> {
        match found {
            XPathValue::Scalar(scalar) => Ok(scalar),
            XPathValue::Truth(truth) => Ok(Datum::Int(truth.into())),
            XPathValue::Nodes(nodes) => {
                let texts = self.texts(&nodes)?;
                let empty = texts.iter().take_while(|text| text.is_empty()).count();
                self.ctx.made(Datum::Bytes(texts[empty..].join(&b' ').into()))
            }
        }
    }

    /// As in MySQL, a node set is true only if it has exactly one node.
    fn truth(&self, of: &XPathValue) -> Result<bool> {
        Ok(match of {
            XPathValue::Nodes(nodes) => nodes.members.len() == 1,
            XPathValue::Truth(truth) => *truth,
            XPathValue::Scalar(scalar) => value::truth(scalar, self.ctx)? == Some(true),
        })
    }

    fn apply(&mut self, operator: Operator, left: XPathValue, right: XPathValue) -> Result<XPathValue> {
        Ok(match operator {
            Operator::Or => XPathValue::Truth(self.truth(&left)? || self.truth(&right)?),
            Operator::And => XPathValue::Truth(self.truth(&left)? && self.truth(&right)?),
            Operator::Compare(op) => XPathValue::Truth(self.compare(op, left, right)?),
            Operator::Arith(op) => {
                let (left, right) = (self.operand(left)?, self.operand(right)?);
                XPathValue::Scalar(arith(op, left, right, self.ctx.sql_mode, 0)?.eval(&[], self.ctx)?)
            }
        })
    }

    /// Compares two values. A node set satisfies a comparison if any of its texts does.
    fn compare(&mut self, op: CmpOp, left: XPathValue, right: XPathValue) -> Result<bool> {
        let (collation, ctx) = (self.collation, self.ctx);
        let holds = |left: &Datum, right: &Datum| -> Result<bool> {
            let comparer = match (left, right) {
                (Datum::Null, _) | (_, Datum::Null) => return Ok(false),
                (Datum::Bytes(_), Datum::Bytes(_)) => Comparer::Bytes(collation),
                _ => Comparer::Real,
            };
            Ok(op.holds(comparer.order(left, right, ctx)?))
        };
        let (nodes, other, is_left) = match (left, right) {
            (XPathValue::Nodes(nodes), other) => (nodes, other, true),
            (other, XPathValue::Nodes(nodes)) => (nodes, other, false),
            (left, right) => return holds(&self.scalar_of(left)?, &self.scalar_of(right)?),
        };
        let other = self.scalar_of(other)?;
        for text in self.texts(&nodes)? {
            let text = Datum::Bytes(Bytes::copy_from_slice(text));
            let (left, right) = if is_left { (&text, &other) } else { (&other, &text) };
            if holds(left, right)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Converts a value to an operand of an SQL operator or function.
    fn operand(&mut self, found: XPathValue) -> Result<Expr> {
        let scalar = self.scalar_of(found)?;
        self.spend(scalar.memory_bytes() / 8)?;
        let ty = match &scalar {
            Datum::Int(_) => types::int(20),
            Datum::Decimal(number) => types::decimal(number.precision().into(), number.scale().into()),
            Datum::Bytes(_) => types::string(types::MAX_TEXT, self.collation),
            _ => types::double(),
        };
        Ok(Expr::constant(scalar, ty))
    }

    fn sql_function(&mut self, name: &str, args: &[XPath<'_>], context: Member) -> Result<Datum> {
        let def = func::find(name).ok_or_else(|| Error::bug(format!("function {name} is not registered")))?;
        let operands = args.iter().map(|arg| {
            let found = self.evaluate(arg, context)?;
            self.operand(found)
        });
        func::build(def, operands.collect::<Result<_>>()?, &BuildOptions::default())?.eval(&[], self.ctx)
    }

    fn numeric(&mut self, apply: fn(f64) -> f64, arg: &XPath<'_>, context: Member) -> Result<Datum> {
        let found = self.evaluate(arg, context)?;
        Ok(match self.scalar_of(found)? {
            Datum::Null => Datum::Null,
            scalar => Datum::Double(apply(value::to_f64(&scalar, self.ctx)?)),
        })
    }

    fn call(&mut self, function: Function, args: &[XPath<'_>], context: Member) -> Result<XPathValue> {
        Ok(XPathValue::Scalar(match function {
            Function::True | Function::False => return Ok(XPathValue::Truth(function == Function::True)),
            Function::Boolean | Function::Not => {
                let found = self.evaluate(&args[0], context)?;
                return Ok(XPathValue::Truth(
                    self.truth(&found)? == (function == Function::Boolean),
                ));
            }
            Function::Contains => {
                let position = self.sql_function("INSTR", args, context)?;
                return Ok(XPathValue::Truth(matches!(position, Datum::Int(1..))));
            }
            Function::Position => Datum::Int(context.position as i64),
            Function::Last => Datum::Int(context.last as i64),
            Function::Count => Datum::Int(self.select(&args[0], context)?.members.len() as i64),
            Function::Sum => {
                let nodes = self.select(&args[0], context)?;
                let sum = self
                    .texts(&nodes)?
                    .iter()
                    .fold(0.0, |sum, text| sum + value::double_prefix(text).0);
                Datum::Double(sum.clamp(f64::MIN, f64::MAX))
            }
            Function::Number => self.numeric(|number| number, &args[0], context)?,
            Function::Ceiling => self.numeric(f64::ceil, &args[0], context)?,
            Function::Floor => self.numeric(f64::floor, &args[0], context)?,
            Function::Round => self.numeric(f64::round_ties_even, &args[0], context)?,
            Function::Concat => self.sql_function("CONCAT", args, context)?,
            Function::StringLength => self.sql_function("CHAR_LENGTH", args, context)?,
            Function::Substring => self.sql_function("SUBSTRING", args, context)?,
        }))
    }
}
