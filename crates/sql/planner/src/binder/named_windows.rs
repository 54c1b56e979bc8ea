//! Resolves named windows and inheritance between window definitions.

use sqlparser::ast::{Ident, NamedWindowDefinition, NamedWindowExpr, WindowSpec, WindowType};

use super::same_name;
use ilmenite_error::{Error, Result};
use ilmenite_expr::UNNAMED_WINDOW;

/// Returns the complete window specification for an OVER clause, including the parts inherited from named
/// windows.
pub(crate) fn whole_window(named: &[NamedWindowDefinition], over: &WindowType) -> Result<WindowSpec> {
    match over {
        WindowType::NamedWindow(name) => named_window(named, name, 0),
        WindowType::WindowSpec(spec) => inherited(named, None, spec, 0),
    }
}

fn named_window(named: &[NamedWindowDefinition], name: &Ident, depth: usize) -> Result<WindowSpec> {
    let definition = named.iter().find(|other| same_name(&other.0.value, &name.value));
    match definition.map(|definition| &definition.1) {
        Some(_) if depth > named.len() => Err(Error::window_circularity()),
        Some(NamedWindowExpr::WindowSpec(spec)) => inherited(named, Some(name), spec, depth),
        Some(NamedWindowExpr::NamedWindow(other)) => Err(Error::syntax(format!("'{other}'"))),
        None => Err(Error::window_unknown(&name.value)),
    }
}

fn inherited(
    named: &[NamedWindowDefinition],
    name: Option<&Ident>,
    spec: &WindowSpec,
    depth: usize,
) -> Result<WindowSpec> {
    let Some(parent) = &spec.window_name else {
        return Ok(spec.clone());
    };
    let of_parent = named_window(named, parent, depth + 1)?;
    if !spec.partition_by.is_empty() {
        return Err(Error::window_inherits_partition());
    }
    if of_parent.window_frame.is_some() {
        return Err(Error::window_inherits_frame(&parent.value));
    }
    if !spec.order_by.is_empty() && !of_parent.order_by.is_empty() {
        let name = name.map_or(UNNAMED_WINDOW, |name| &name.value);
        return Err(Error::window_inherits_order(name, &parent.value));
    }
    Ok(WindowSpec {
        window_name: None,
        partition_by: of_parent.partition_by,
        order_by: if spec.order_by.is_empty() {
            of_parent.order_by
        } else {
            spec.order_by.clone()
        },
        window_frame: spec.window_frame.clone(),
    })
}
