//! Collations: which one decides when strings meet, and comparing by it.

use ilmenite_error::{Error, Result};
use ilmenite_types::{Collation, FieldType, TypeCode};

use crate::node::{Coercibility, Expr};
use crate::types;

/// What strings meeting decide: the collation, and how strongly.
#[derive(Clone, Copy)]
struct Derived {
    collation: Collation,
    coercibility: Coercibility,
}

/// As errors name it.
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

/// The error of `args` that agree on no collation: it names up to three of them.
pub(super) fn illegal_mix(args: &[&Expr], operation: &str) -> Error {
    match args {
        [a, b] => Error::illegal_mix_2(describe(a), describe(b), operation),
        [a, b, c] => Error::illegal_mix_3(describe(a), describe(b), describe(c), operation),
        _ => Error::illegal_mix(operation),
    }
}

/// MySQL's rules: the stronger side wins; of equals, binary beats text, `_bin` beats the others, and else there is no telling.
/// That is an error only where they are compared (`to_compare`).
fn derive(args: &[&Expr], operation: &str, to_compare: bool) -> Result<Derived> {
    let mut best: Option<Derived> = None;
    // The queries of a UNION meet two at a time.
    let is_union = operation == "UNION";
    for (at, arg) in args.iter().enumerate() {
        let text = types::eval_type(&arg.ty) == types::EvalType::String && !types::is_null_type(&arg.ty);
        let json = types::eval_type(&arg.ty) == types::EvalType::Json;
        // Numbers and times become ASCII text, which agrees with everything.
        let candidate = if arg.ty.tp == TypeCode::Bit {
            Derived {
                collation: Collation::BINARY,
                coercibility: arg.coercibility,
            }
        } else if text || json {
            Derived {
                collation: arg.ty.collation,
                coercibility: arg.coercibility,
            }
        } else {
            Derived {
                collation: types::DEFAULT_COLLATION,
                coercibility: arg.coercibility.max(Coercibility::Numeric),
            }
        };
        let Some(current) = best else {
            best = Some(candidate);
            continue;
        };
        // A Unicode column keeps its collation against a literal of any charset, and so does the stronger side generally.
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
        // One of the two may be of a column that keeps older weights.
        let takes_over = if theirs.name() == ours.name() {
            ours.has_first_weights()
        } else if theirs.is_binary() {
            true
        } else if theirs.charset() == ours.charset() {
            match (ours.is_bin(), theirs.is_bin()) {
                (true, false) => false,
                (false, true) => true,
                _ => {
                    let collation =
                        Collation::by_name(&format!("{}_bin", ours.charset().name)).ok_or_else(mix)?;
                    best = Some(Derived {
                        collation,
                        coercibility: Coercibility::None,
                    });
                    continue;
                }
            }
        } else {
            let unicode = |collation: Collation| collation.charset().name.starts_with("utf");
            let ascii = |collation: Collation| collation.charset().name == "ascii";
            match (unicode(ours), unicode(theirs)) {
                (true, false) => false,
                (false, true) => true,
                // All others have its characters.
                (false, false) if ascii(ours) || ascii(theirs) => ascii(ours),
                // utf8mb4 holds all of the others.
                (true, true) => ours.charset().name != "utf8mb4",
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
    Ok(best.unwrap_or(Derived {
        collation: types::DEFAULT_COLLATION,
        coercibility: Coercibility::Ignorable,
    }))
}

/// The collation to compare `args` by.
pub(crate) fn of_operands(args: &[&Expr], operation: &str) -> Result<Collation> {
    derive(args, operation, true).map(|d| d.collation)
}

/// A string type of `flen` characters with the collation of `args`, and its strength.
pub(crate) fn string_type(args: &[&Expr], flen: i32, operation: &str) -> Result<(FieldType, Coercibility)> {
    let derived = derive(args, operation, false)?;
    // As bytes, characters are longer.
    let widest = args.iter().map(|arg| arg.ty.charset().max_len as i32).max();
    let flen = flen.saturating_mul(widest.filter(|_| derived.collation.is_binary()).unwrap_or(1));
    Ok((types::string(flen, derived.collation), derived.coercibility))
}

/// The type that holds the values of all of `args`, of which a result may be any: of CASE, COALESCE, UNION.
pub fn common_type(args: &[&Expr], operation: &str) -> Result<(FieldType, Coercibility)> {
    let tys: Vec<&FieldType> = args.iter().map(|a| &a.ty).collect();
    let mut ty = types::common(&tys);
    if types::is_null_type(&ty) {
        return Ok((ty, Coercibility::Ignorable));
    }
    match types::eval_type(&ty) {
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
