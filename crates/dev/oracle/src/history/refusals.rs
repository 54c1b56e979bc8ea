//! The closed list of statements that Ilmenite rejects by design although MySQL accepts them. Any other
//! statement that Ilmenite rejects must also fail on the reference server.

struct Refusal {
    code: u16,
    /// A part of the error message, which also serves as the explanation.
    message: &'static str,
    /// Returns whether the limit applies to a statement.
    applies: fn(&str) -> bool,
}

const PERMITTED: [Refusal; 2] = [
    Refusal {
        code: 8200,
        message: "in a statement that renames columns that it depends on",
        // The limit concerns a new expression with a name that passes from one column to another.
        applies: |sql| sql.matches("RENAME COLUMN ").count() > 1 && sql.contains(" ADD "),
    },
    Refusal {
        code: 8200,
        // Several histories share a server, so another one may be running a backup.
        message: "earlier partitioning while a running BACKUP or EXPORT retains the rows",
        applies: |sql| sql.ends_with("REMOVE PARTITIONING"),
    },
];

/// Returns an explanation if Ilmenite may reject `sql` with this error. The reference server then skips the
/// statement, and the table must be unchanged.
pub(super) fn permitted(sql: &str, code: u16, text: &str) -> Option<&'static str> {
    PERMITTED
        .iter()
        .find(|refusal| refusal.code == code && text.contains(refusal.message) && (refusal.applies)(sql))
        .map(|refusal| refusal.message)
}

#[cfg(test)]
#[test]
fn refusal_needs_its_code_its_message_and_its_statement() {
    let reuse = "ALTER TABLE t RENAME COLUMN a TO c, RENAME COLUMN b TO a, ADD CHECK (a > 0)";
    let text = PERMITTED[0].message;
    assert!(permitted(reuse, 8200, text).is_some());
    assert!(permitted(reuse, 1235, text).is_none());
    assert!(permitted(reuse, 8200, "Unsupported RENAME COLUMN").is_none());
    assert!(
        permitted(
            "ALTER TABLE t RENAME COLUMN a TO c, ADD CHECK (c > 0)",
            8200,
            text
        )
        .is_none()
    );
}
