//! Resolves named windows and inheritance between window definitions.

use ilmenite_error::{Error, Result};
use ilmenite_expr::UNNAMED_WINDOW;
use ilmenite_parser::sql::{Over, Window};

use super::expr_format::named_column;
use super::{Binder, Clause};
use crate::logical::query::MAX_WINDOWS;
use crate::logical::source::same_name;

/// Returns the complete window specification for an OVER clause, including the parts inherited from named
/// windows.
pub(super) fn whole_window(named: &[(String, Window)], over: &Over) -> Result<Window> {
    match over {
        Over::Named(name) => named_window(named, name, 0),
        Over::Window(spec) => inherited(named, None, spec, 0),
    }
}

fn named_window(named: &[(String, Window)], name: &str, depth: usize) -> Result<Window> {
    let definition = named.iter().find(|other| same_name(&other.0, name));
    match definition.map(|definition| &definition.1) {
        Some(_) if depth > named.len() => Err(Error::window_circularity()),
        Some(spec) => inherited(named, Some(name), spec, depth),
        None => Err(Error::window_unknown(name)),
    }
}

fn inherited(named: &[(String, Window)], name: Option<&str>, spec: &Window, depth: usize) -> Result<Window> {
    let Some(parent) = &spec.base else {
        return Ok(spec.clone());
    };
    let of_parent = named_window(named, parent, depth + 1)?;
    if !spec.partition_by.is_empty() {
        return Err(Error::window_inherits_partition());
    }
    if of_parent.frame.is_some() {
        return Err(Error::window_inherits_frame(parent));
    }
    if !spec.order_by.is_empty() && !of_parent.order_by.is_empty() {
        let name = name.unwrap_or(UNNAMED_WINDOW);
        return Err(Error::window_inherits_order(name, parent));
    }
    Ok(Window {
        base: None,
        partition_by: of_parent.partition_by,
        order_by: if spec.order_by.is_empty() {
            of_parent.order_by
        } else {
            spec.order_by.clone()
        },
        frame: spec.frame.clone(),
    })
}

impl Binder<'_> {
    /// Validates and records the WINDOW clause. An invalid definition is an error even if the window is not
    /// used.
    pub(super) fn name_windows(&mut self, level: usize, windows: &[(String, Window)]) -> Result<()> {
        if windows.len() > MAX_WINDOWS {
            return Err(Error::too_many_windows(MAX_WINDOWS));
        }
        for (at, (name, _)) in windows.iter().enumerate() {
            if windows[..at].iter().any(|other| same_name(&other.0, name)) {
                return Err(Error::window_defined_twice(name));
            }
        }
        for (name, _) in windows {
            whole_window(windows, &Over::Named(name.clone()))?;
        }
        for (_, window) in windows {
            let keys = window
                .partition_by
                .iter()
                .chain(window.order_by.iter().map(|item| &item.expr));
            for key in keys {
                if let Some(name) = named_column(key)
                    && self.find_in_block(level, &name, Clause::Window)?.is_none()
                {
                    self.expr(level, Clause::Window, key)?;
                }
            }
        }
        self.blocks[level].named_windows = windows.to_vec();
        Ok(())
    }
}
