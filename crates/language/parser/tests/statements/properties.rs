//! The properties that hold for every input. The mutation tests and the fuzz target both check them.

use std::ops::ControlFlow;

use ilmenite_error::code;
use ilmenite_parser::sql::{self, Expr, Literal};
use ilmenite_parser::{Hints, LexMode, Statement, expression_text, parse, parse_single, upgraded_body};

/// Returns the mode that has one flag for each of the five low bits.
pub(crate) fn mode_of(bits: u8) -> LexMode {
    LexMode {
        ansi_quotes: bits & 1 != 0,
        no_backslash_escapes: bits & 2 != 0,
        pipes_as_concat: bits & 4 != 0,
        real_as_float: bits & 8 != 0,
        high_not_precedence: bits & 16 != 0,
        ..LexMode::default()
    }
}

/// Parses a text, and clones, walks, prints and drops its trees. Returns whether the text is valid.
pub(crate) fn check(text: &[u8], mode: LexMode) -> bool {
    if let Ok(text) = std::str::from_utf8(text) {
        upgraded_body(text, mode);
    }
    let Ok(statements) = parse(text, mode) else {
        return false;
    };
    for parsed in &statements {
        if let Statement::Query(mut tree) | Statement::QueryInto { query: mut tree, .. } =
            sql::deep_clone(&parsed.statement)
        {
            sql::walk_expressions(&tree, &mut |first| {
                assert!(!expression_text(first).is_empty());
                ControlFlow::Break(())
            });
            let hints = Hints::default().exchange(&mut tree);
            hints.exchange(&mut tree);
            check_round_trip(&tree);
        }
    }
    true
}

/// Checks that the printed form of a tree parses to an equal tree.
pub(crate) fn check_round_trip(tree: &sql::Statement) {
    let printed = tree.to_string();
    let again = match parse_single(printed.as_bytes(), LexMode::default()).map(|parsed| parsed.statement) {
        Ok(Statement::Query(again)) => again,
        // Some operators are printed as calls, which nest more deeply.
        Err(error) if error.code == code::stack_overrun => return,
        other => panic!("{printed}\nparses as {other:?}"),
    };
    assert_eq!(again.to_string(), printed);
    assert!(
        *again == *tree || has_other_spelling(tree),
        "{printed}\nparses as {again:?}\ninstead of {tree:?}"
    );
}

/// Returns whether printing changes the representation. Invalid UTF-8 becomes a hexadecimal literal, rows
/// that lose their ROW keyword can be packed, and parameters are renumbered if their order changes, as in
/// TIMESTAMPADD.
fn has_other_spelling(tree: &sql::Statement) -> bool {
    let mut found = matches!(tree, sql::Statement::Insert(insert)
        if matches!(&insert.source, sql::InsertSource::Rows { rows, packed: None } if rows.iter().flatten().count() > 50));
    let mut parameters = 0..;
    sql::walk_expressions(tree, &mut |expr| {
        found |= matches!(expr, Expr::Parameter(index) if parameters.next() != Some(*index));
        let literal = match expr {
            Expr::Literal(literal) | Expr::Introduced { literal, .. } => Some(literal),
            Expr::Function(function) => function.separator.as_ref(),
            _ => None,
        };
        found |= matches!(literal, Some(Literal::Bytes(_)));
        ControlFlow::Continue(())
    });
    found
}
