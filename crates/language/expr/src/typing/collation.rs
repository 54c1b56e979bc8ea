//! Collation derivation: decides which collation applies when strings are compared or combined.

use ilmenite_error::{Error, Result};
use ilmenite_kernel::types;
use ilmenite_types::{Collation, FieldType, TypeCode};

use crate::node::{Coercibility, Expr};

/// The collation and coercibility derived for a list of operands.
#[derive(Clone, Copy)]
struct DerivedCollation {
    collation: Collation,
    coercibility: Coercibility,
}

/// Formats an operand's collation and coercibility for an error message.
fn describe(arg: &Expr) -> String {
    let strength = match arg.coercibility {
        Coercibility::Explicit => "EXPLICIT",
        Coercibility::None => "NONE",
        Coercibility::Implicit => "IMPLICIT",
        Coercibility::SystemConstant => "SYSCONST",
        Coercibility::Coercible => "COERCIBLE",
        Coercibility::Numeric => "NUMERIC",
        Coercibility::Ignorable => "IGNORABLE",
    };
    format!("({},{strength})", arg.ty.collation)
}

/// Returns the "Illegal mix of collations" error for `args`. The message lists the operands if there are two
/// or three.
pub(super) fn illegal_mix(args: &[&Expr], operation: &str) -> Error {
    match args {
        [a, b] => Error::illegal_mix_2(describe(a), describe(b), operation),
        [a, b, c] => Error::illegal_mix_3(describe(a), describe(b), describe(c), operation),
        _ => Error::illegal_mix(operation),
    }
}

/// Derives the collation of `args` by MySQL's rules.
///
/// The operand with the lowest coercibility wins. In a tie, a binary string beats a character string, and a
/// `_bin` collation beats the other collations of its character set. Otherwise the collation is undetermined,
/// which is an error only if the operands are compared (`to_compare`).
fn derive(args: &[&Expr], operation: &str, to_compare: bool) -> Result<DerivedCollation> {
    let mut best: Option<DerivedCollation> = None;
    // The queries of a UNION are combined pairwise, so its "Illegal mix of collations" error names only two
    // operands.
    let is_union = operation == "UNION";
    for (at, arg) in args.iter().enumerate() {
        let text = types::eval_type(&arg.ty) == types::EvalType::String && !types::is_null_type(&arg.ty);
        let json = types::eval_type(&arg.ty) == types::EvalType::Json;
        // Numbers, temporal values and UUIDs become ASCII strings, which are compatible with every collation.
        let candidate = if arg.ty.tp == TypeCode::Bit {
            DerivedCollation {
                collation: Collation::BINARY,
                coercibility: arg.coercibility,
            }
        } else if (text || json) && arg.ty.fixed_binary().is_none() {
            DerivedCollation {
                collation: arg.ty.collation,
                coercibility: arg.coercibility,
            }
        } else {
            DerivedCollation {
                collation: types::DEFAULT_COLLATION,
                coercibility: arg.coercibility.max(Coercibility::Numeric),
            }
        };
        let Some(current) = best else {
            best = Some(candidate);
            continue;
        };
        // The lower coercibility wins regardless of character set. For example, a Unicode column keeps its
        // collation against any literal.
        if current.collation == candidate.collation || candidate.coercibility != current.coercibility {
            if candidate.coercibility < current.coercibility {
                best = Some(candidate);
            }
            continue;
        }
        let mix = || match is_union {
            true => illegal_mix(&args[at - 1..=at], operation),
            false => illegal_mix(args, operation),
        };
        if candidate.coercibility == Coercibility::Explicit {
            return Err(mix());
        }
        if candidate.coercibility >= Coercibility::Numeric || current.collation.is_binary() {
            continue;
        }
        let (ours, theirs) = (current.collation, candidate.collation);
        // Two collations can share a name if one belongs to an existing column that still uses an older
        // version of the collation's sort weights. The collation with the current weights wins, except for
        // `latin1_bin`: its versions agree on equality, and a variable must not make the column's index unusable.
        let takes_over = if theirs.name() == ours.name() {
            ours.has_first_weights() || theirs == Collation::LEGACY_LATIN1_BIN
        } else if theirs.is_binary() {
            true
        } else if theirs.charset() == ours.charset() {
            match (ours.is_bin(), theirs.is_bin()) {
                (true, false) => false,
                (false, true) => true,
                _ => {
                    let collation =
                        Collation::by_name(&format!("{}_bin", ours.charset().name)).ok_or_else(mix)?;
                    best = Some(DerivedCollation {
                        collation,
                        coercibility: Coercibility::None,
                    });
                    continue;
                }
            }
        } else {
            let unicode = |collation: Collation| collation.charset().is_unicode();
            let ascii = |collation: Collation| collation.charset().name == "ascii";
            match (unicode(ours), unicode(theirs)) {
                (true, false) => false,
                (false, true) => true,
                // ASCII is a subset of every other character set.
                (false, false) if ascii(ours) || ascii(theirs) => ascii(ours),
                // utf8mb4 is a superset of the other Unicode character sets.
                (true, true) if theirs.charset().name == "utf8mb4" => true,
                (true, true) => !ours.charset().holds_all_of(theirs.charset()),
                _ => return Err(mix()),
            }
        };
        if takes_over {
            best = Some(candidate);
        }
    }
    if to_compare && best.is_some_and(|best| best.coercibility == Coercibility::None) {
        return Err(match is_union {
            true => Error::illegal_mix(operation),
            false => illegal_mix(args, operation),
        });
    }
    Ok(best.unwrap_or(DerivedCollation {
        collation: types::DEFAULT_COLLATION,
        coercibility: Coercibility::Ignorable,
    }))
}

/// Returns the collation in which `args` are compared.
pub(crate) fn of_operands(args: &[&Expr], operation: &str) -> Result<Collation> {
    derive(args, operation, true).map(|d| d.collation)
}

/// Returns a string type of `flen` characters with the derived collation of `args`, and its coercibility.
pub(crate) fn string_type(args: &[&Expr], flen: i32, operation: &str) -> Result<(FieldType, Coercibility)> {
    let derived = derive(args, operation, false)?;
    // A binary result is measured in bytes, and one character can take several bytes.
    let widest = args.iter().map(|arg| arg.ty.charset().max_len as i32).max();
    let flen = flen.saturating_mul(widest.filter(|_| derived.collation.is_binary()).unwrap_or(1));
    Ok((types::string(flen, derived.collation), derived.coercibility))
}

/// Returns the common type and coercibility for a result that may be any of `args`, as in CASE, COALESCE and
/// UNION.
pub fn common_type(args: &[&Expr], operation: &str) -> Result<(FieldType, Coercibility)> {
    let tys: Vec<&FieldType> = args.iter().map(|a| &a.ty).collect();
    let mut ty = types::common(&tys);
    if types::is_null_type(&ty) {
        return Ok((ty, Coercibility::Ignorable));
    }
    match types::eval_type(&ty) {
        types::EvalType::String if ty.fixed_binary().is_some() => Ok((ty, Coercibility::Numeric)),
        types::EvalType::String => {
            let known: Vec<&Expr> = args
                .iter()
                .copied()
                .filter(|a| !types::is_null_type(&a.ty))
                .collect();
            let derived = match operation {
                "UNION" => derive(&known, operation, true)?,
                _ => derive(&known, operation, false).map_err(|_| illegal_mix(args, operation))?,
            };
            ty.collation = derived.collation;
            Ok((ty, derived.coercibility))
        }
        types::EvalType::Json => Ok((ty, Coercibility::Implicit)),
        _ => Ok((ty, Coercibility::Numeric)),
    }
}
