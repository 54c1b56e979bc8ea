//! Implements `ExtractValue` and `UpdateXML`.
//!
//! `document` parses the XML, `xpath` parses the expression, and `evaluate` applies one to the other. MySQL's
//! dialect is not XPath 1.0: it compares and computes by the rules of SQL, and cannot select a text node.

mod document;
mod evaluate;
mod xpath;

use ilmenite_error::{Error, Result};
use ilmenite_kernel::{types, value};
use ilmenite_types::Datum;

use super::args::{arg, text};
use super::define::{MANY, ResultType, pure};
use crate::node::{Args, Expr, FuncDef};
use crate::options::BuildOptions;
use crate::typing::collation::string_type;
use document::Document;
use evaluate::{Evaluator, XPathValue};
use xpath::xpath_error;

/// The builder appends an argument for each of the [`xpath_variables`].
pub(super) static FUNCTIONS: &[FuncDef] = &[
    pure("EXTRACTVALUE", 2, MANY, t_xml::<2>, extract_value),
    pure("UPDATEXML", 3, MANY, t_xml::<3>, update_xml),
];

/// Checks the syntax of a literal XPath expression, and returns the names of its variables. The name of a user
/// variable starts with `@`.
pub(crate) fn xpath_variables(path: &Expr) -> Result<Vec<String>> {
    let Some(path) = path
        .const_value()
        .filter(|path| !path.is_null())
        .map(value::to_text)
    else {
        return Ok(Vec::new());
    };
    let (_, names) = xpath::parse(&path)?;
    Ok(names
        .iter()
        .map(|name| String::from_utf8_lossy(name).into_owned())
        .collect())
}

pub(crate) fn unknown_xpath_variable(name: &str) -> Error {
    xpath_error("Unknown XPATH variable at", format!("${name}").as_bytes())
}

fn t_xml<const COUNT: usize>(args: &mut [Expr], _: &BuildOptions) -> ResultType {
    if !args[1].is_constant() {
        return Err(Error::unknown("Only constant XPATH queries are supported")
            .with_class(ilmenite_base::ErrorClass::User));
    }
    string_type(
        &args[..COUNT].iter().collect::<Vec<_>>(),
        types::MAX_TEXT,
        "xpath",
    )
}

/// Evaluates the XPath argument on the XML argument, and passes the value to `finish`. The arguments from
/// `first_variable` on are the variables.
fn with_value(
    a: &Args<'_>,
    first_variable: usize,
    finish: impl FnOnce(&mut Evaluator<'_>, XPathValue) -> Result<Datum>,
) -> Result<Datum> {
    let path = arg!(a.text(1));
    let (path, names) = xpath::parse(&path)?;
    if names.len() > a.len() - first_variable {
        return Err(Error::not_supported_yet(
            "variables in an XPath expression that is not a literal",
        ));
    }
    let variables = (first_variable..a.len())
        .map(|at| Ok(a.by_name(at)?.unwrap_or(Datum::Null)))
        .collect::<Result<_>>()?;
    let xml = arg!(a.text(0));
    let document = arg!(Document::parse(&xml, a.ctx));
    let mut evaluator = Evaluator {
        document,
        variables,
        collation: a.expr.ty.collation,
        ctx: a.ctx,
        steps: 0,
    };
    let found = evaluator.evaluate(&path, Default::default())?;
    finish(&mut evaluator, found)
}

fn extract_value(a: &Args<'_>) -> Result<Datum> {
    with_value(a, 2, |evaluator, found| match evaluator.scalar_of(found)? {
        Datum::Null => Ok(Datum::Null),
        scalar => text(value::to_text(&scalar)),
    })
}

fn update_xml(a: &Args<'_>) -> Result<Datum> {
    let replacement = arg!(a.text(2));
    with_value(a, 3, |evaluator, found| {
        let XPathValue::Nodes(found) = found else {
            return Ok(Datum::Null);
        };
        let Document { xml, nodes, .. } = &evaluator.document;
        let [only] = found.members[..] else {
            return text(xml.to_vec());
        };
        let span = &nodes[only.node].span;
        text([&xml[..span.start], &replacement, &xml[span.end..]].concat())
    })
}
