//! Parses window specifications.

use super::name::name;
use super::operator::{Precedence, expr, interval_or_expr};
use super::query::order_by;
use crate::cursor::{Cursor, Parse, unsupported};
use crate::sql::{Frame, FrameBound, Over, Window};
use crate::token::Symbol;

pub(super) fn over(c: &mut Cursor) -> Parse<Over> {
    Ok(match c.peek_symbol(Symbol::LParen) {
        true => Over::Window(Box::new(window(c)?)),
        false => Over::Named(name(c)?),
    })
}

pub(super) fn window(c: &mut Cursor) -> Parse<Window> {
    c.expect(Symbol::LParen)?;
    let window = Window {
        base: c.peek().identifier().map(|_| c.identifier()).transpose()?,
        partition_by: c
            .after("PARTITION", |c| c.expect_word("BY").and_then(|()| c.list(expr)))?
            .unwrap_or_default(),
        order_by: order_by(c)?,
        frame: c
            .any_word(&["ROWS", "RANGE", "GROUPS"])
            .map(|unit| frame(c, unit))
            .transpose()?,
    };
    c.expect(Symbol::RParen)?;
    c.add_levels(1)?;
    Ok(window)
}

fn frame(c: &mut Cursor, unit: &str) -> Parse<Frame> {
    let has_end = c.word("BETWEEN");
    let start = bound(c, has_end)?;
    let end = match has_end {
        true => c.expect_word("AND").and_then(|()| bound(c, true))?,
        false => FrameBound::CurrentRow,
    };
    if unit == "GROUPS" {
        return unsupported("GROUPS");
    }
    if c.word("EXCLUDE") {
        c.expect_any_word(&["CURRENT", "GROUP", "TIES", "NO"])?;
        return unsupported("EXCLUDE");
    }
    Ok(Frame {
        by_rows: unit == "ROWS",
        start,
        end,
    })
}

fn bound(c: &mut Cursor, may_follow: bool) -> Parse<FrameBound> {
    if c.word("CURRENT") {
        return c.expect_word("ROW").map(|()| FrameBound::CurrentRow);
    }
    // As an extension, the distance may be any constant expression.
    let distance = if c.word("UNBOUNDED") {
        None
    } else {
        Some(interval_or_expr(c, Precedence::Lowest)?)
    };
    if may_follow && c.word("FOLLOWING") {
        return Ok(distance.map_or(FrameBound::UnboundedFollowing, FrameBound::Following));
    }
    c.expect_word("PRECEDING")?;
    Ok(distance.map_or(FrameBound::UnboundedPreceding, FrameBound::Preceding))
}
