//! Determines whether an expression's value can depend on the collations of its operands.

use crate::node::{Expr, Op};

/// The functions that take strings, but neither compare nor search them.
const FUNCTIONS_WITHOUT_COMPARISON: &str = "ASCII BIT_LENGTH CHARACTER_LENGTH CHAR_LENGTH CONCAT CONCAT_WS CRC32 ELT \
    HEX INSERT JSON_EXTRACT JSON_UNQUOTE LCASE LEFT LENGTH LOWER LPAD LTRIM MD5 MID OCTET_LENGTH REPEAT REVERSE RIGHT \
    RPAD RTRIM SHA SHA1 SHA2 SUBSTR SUBSTRING UCASE UNHEX UPPER";

impl Expr {
    /// Returns whether the value is certain to stay the same if a column gets another collation of its
    /// character set.
    pub fn ignores_collations(&self) -> bool {
        let takes_text = self
            .args
            .iter()
            .any(|arg| arg.ty.is_string() || arg.ty.elems.is_some());
        let never_compares = match &self.op {
            Op::Func(def) => FUNCTIONS_WITHOUT_COMPARISON
                .split(' ')
                .any(|name| name == def.name),
            Op::Arith(..) | Op::Case | Op::Cast { .. } | Op::Coalesce | Op::IsNull { .. } | Op::Negate(_) => {
                true
            }
            _ => false,
        };
        (never_compares || !takes_text) && self.args.iter().all(Expr::ignores_collations)
    }
}
