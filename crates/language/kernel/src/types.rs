//! Result types: constructors, the evaluation type of each SQL type, and the common type of several types.

use ilmenite_types::{Collation, FieldFlags, FieldType, GeometryType, TypeCode};

/// The representation in which values of a SQL type are computed and compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EvalType {
    Int,
    Real,
    Decimal,
    String,
    /// The SQL types DATE, DATETIME and TIMESTAMP.
    Time,
    /// The SQL type TIME.
    Duration,
    Json,
}

impl EvalType {
    pub fn is_number(self) -> bool {
        matches!(self, EvalType::Int | EvalType::Real | EvalType::Decimal)
    }
}

pub fn eval_type(ty: &FieldType) -> EvalType {
    use TypeCode::*;
    match ty.tp {
        Tiny | Short | Int24 | Long | LongLong | Year | Bit => EvalType::Int,
        Float | Double => EvalType::Real,
        NewDecimal => EvalType::Decimal,
        Date | DateTime | Timestamp => EvalType::Time,
        TypeCode::Duration => EvalType::Duration,
        TypeCode::Json => EvalType::Json,
        _ => EvalType::String,
    }
}

pub fn is_null_type(ty: &FieldType) -> bool {
    ty.tp == TypeCode::Null
}

pub const MAX_DECIMAL_PRECISION: i32 = 65;
pub const MAX_DECIMAL_SCALE: i32 = 30;
/// The value of `FieldType::decimal` for a double without a fixed number of fractional digits.
pub(crate) const FLOATING_DECIMALS: i32 = 31;
/// The maximum length of a LONGTEXT in characters, capped to fit in an `i32`.
pub const MAX_TEXT: i32 = i32::MAX;
pub const DEFAULT_COLLATION: Collation = Collation::UTF8MB4_BIN;

fn make(tp: TypeCode, flen: i32, decimal: i32) -> FieldType {
    let mut ty = FieldType::new(tp);
    ty.flen = flen;
    ty.decimal = decimal;
    if ty.collation.is_binary() {
        ty.flags.set(FieldFlags::BINARY, true);
    }
    ty
}

/// Returns a BIGINT type with a display width of `flen`.
pub fn int(flen: i32) -> FieldType {
    make(TypeCode::LongLong, flen, 0)
}

pub fn uint(flen: i32) -> FieldType {
    let mut ty = int(flen);
    ty.flags.set(FieldFlags::UNSIGNED, true);
    ty
}

pub fn int_signed_or_not(flen: i32, unsigned: bool) -> FieldType {
    if unsigned { uint(flen) } else { int(flen) }
}

/// Returns the type of comparisons and logical operators, whose value is 0 or 1.
pub fn boolean() -> FieldType {
    int(1)
}

pub fn null() -> FieldType {
    make(TypeCode::Null, 0, 0)
}

pub fn double() -> FieldType {
    make(TypeCode::Double, 23, FLOATING_DECIMALS)
}

pub fn double_with(decimals: i32) -> FieldType {
    make(TypeCode::Double, 17 + decimals.clamp(0, 6), decimals)
}

/// Returns the number of fractional digits if `ty` always displays the same number, as `FLOAT(M,D)` and sums
/// of such values do.
pub fn fixed_digits(ty: &FieldType) -> Option<i32> {
    match eval_type(ty) {
        EvalType::Real => (0..FLOATING_DECIMALS).contains(&ty.decimal).then_some(ty.decimal),
        EvalType::String | EvalType::Json => None,
        _ => Some(digits(ty).1),
    }
}

/// Returns the type of a double computed from `operands`. If every operand has a fixed scale, the result has
/// the largest of those scales plus `more`.
pub fn double_of(operands: &[&FieldType], more: i32) -> FieldType {
    let finest = operands
        .iter()
        .try_fold(0, |most, ty| Some(fixed_digits(ty)?.max(most)));
    match finest {
        Some(scale) if scale + more < FLOATING_DECIMALS => double_with(scale + more),
        _ => double(),
    }
}

/// Returns a DECIMAL type, with the precision and scale clamped to their allowed ranges.
pub fn decimal(precision: i32, scale: i32) -> FieldType {
    let scale = scale.clamp(0, MAX_DECIMAL_SCALE);
    make(
        TypeCode::NewDecimal,
        precision.clamp(scale.max(1), MAX_DECIMAL_PRECISION),
        scale,
    )
}

/// Returns a string type of at most `flen` characters. Lengths beyond the VARCHAR limit give a LONGTEXT.
pub fn string(flen: i32, collation: Collation) -> FieldType {
    let tp = if flen > 65_535 {
        TypeCode::LongBlob
    } else {
        TypeCode::VarString
    };
    let mut ty = make(tp, flen, FLOATING_DECIMALS);
    ty.collation = collation;
    ty.flags.set(FieldFlags::BINARY, collation.is_binary());
    ty
}

pub fn ascii(flen: i32) -> FieldType {
    string(flen, DEFAULT_COLLATION)
}

pub fn binary(flen: i32) -> FieldType {
    string(flen, Collation::BINARY)
}

pub fn date() -> FieldType {
    make(TypeCode::Date, 10, 0)
}

pub fn datetime(fsp: i32) -> FieldType {
    make(TypeCode::DateTime, 19 + fsp_width(fsp), fsp)
}

pub fn time(fsp: i32) -> FieldType {
    make(TypeCode::Duration, 10 + fsp_width(fsp), fsp)
}

pub fn json() -> FieldType {
    let mut ty = make(TypeCode::Json, i32::MAX, 0);
    ty.collation = DEFAULT_COLLATION;
    ty
}

fn fsp_width(fsp: i32) -> i32 {
    if fsp > 0 { fsp + 1 } else { 0 }
}

/// Returns the maximum numbers of integer digits and fractional digits of a value of type `ty`.
pub fn digits(ty: &FieldType) -> (i32, i32) {
    match eval_type(ty) {
        EvalType::Int => {
            let width = match ty.tp {
                TypeCode::Tiny => 3,
                TypeCode::Short => 5,
                TypeCode::Int24 => 8,
                TypeCode::Long => 10,
                TypeCode::Year => 4,
                // The display width of an integer literal or computed integer bounds its number of digits, so
                // it is used instead of BIGINT's 20 digits.
                TypeCode::LongLong if ty.flen > 0 && ty.flen < 20 => ty.flen,
                _ => 20,
            };
            (width, 0)
        }
        EvalType::Decimal => {
            let scale = if ty.decimal < 0 { 0 } else { ty.decimal };
            let precision = if ty.flen <= 0 { 10.max(scale) } else { ty.flen };
            ((precision - scale).max(0), scale)
        }
        EvalType::Time if ty.tp == TypeCode::Date => (8, 0),
        EvalType::Time => (14, ty.decimal.clamp(0, 6)),
        EvalType::Duration => (7, ty.decimal.clamp(0, 6)),
        _ => (MAX_DECIMAL_PRECISION - MAX_DECIMAL_SCALE, MAX_DECIMAL_SCALE),
    }
}

/// Returns the maximum length in characters of a value of type `ty` when it is converted to a string.
pub fn text_length(ty: &FieldType) -> i32 {
    use TypeCode::*;
    let wide = match ty.tp {
        Null => 0,
        Tiny => 4,
        Short => 6,
        Int24 => 8,
        Long => 11,
        LongLong => return if ty.flen > 0 { ty.flen.max(1) } else { 20 },
        Float => 12,
        Double => 23,
        NewDecimal => return if ty.flen > 0 { ty.flen + 2 } else { 67 },
        Date => 10,
        DateTime | Timestamp => 19 + fsp_width(ty.decimal),
        TypeCode::Duration => 10 + fsp_width(ty.decimal),
        Year => 4,
        Bit => return (ty.flen.max(1) + 7) / 8,
        Enum => {
            let members = ty.elems.iter().flat_map(|elems| elems.iter());
            return members.map(|m| m.chars().count()).max().unwrap_or(0) as i32;
        }
        Set => {
            let members = ty.elems.iter().flat_map(|elems| elems.iter());
            return members.map(|m| m.chars().count() as i32 + 1).sum::<i32>().max(1) - 1;
        }
        TinyBlob => return if ty.flen > 0 { ty.flen } else { 255 },
        Blob => return if ty.flen > 0 { ty.flen } else { 65_535 },
        MediumBlob => return if ty.flen > 0 { ty.flen } else { 16_777_215 },
        LongBlob | Json => return i32::MAX,
        Varchar | VarString | String => return if ty.flen >= 0 { ty.flen } else { 255 },
    };
    if ty.flen > wide { ty.flen } else { wide }
}

/// Returns a type that can hold values of all `types`, as needed for CASE, COALESCE, IF and UNION. The caller
/// must set the collation.
pub fn common(types: &[&FieldType]) -> FieldType {
    let mut known = types.iter().copied().filter(|ty| !is_null_type(ty)).peekable();
    let Some(first) = known.peek().copied() else {
        return null();
    };
    let known: Vec<&FieldType> = known.collect();
    if known.len() == 1 {
        return without_key_flags(first);
    }
    if let Some(subtype) = common_subtype(&known) {
        return subtype;
    }
    let kinds: Vec<EvalType> = known.iter().map(|ty| eval_type(ty)).collect();
    let all = |kind: EvalType| kinds.iter().all(|k| *k == kind);
    let all_of = |tp: TypeCode| known.iter().all(|ty| ty.tp == tp);
    let scale = known.iter().map(|ty| digits(ty).1).max().unwrap_or(0);
    let whole = known.iter().map(|ty| digits(ty).0).max().unwrap_or(0);
    let fsp = known.iter().map(|ty| ty.decimal.clamp(0, 6)).max().unwrap_or(0);
    let numeric = kinds
        .iter()
        .all(|k| matches!(k, EvalType::Int | EvalType::Real | EvalType::Decimal));
    if all(EvalType::Int) {
        return common_int(&known);
    }
    if numeric {
        if kinds.contains(&EvalType::Real) {
            // The result stays FLOAT if the other types are integers of up to three bytes, or BIGINTs that
            // come after the first FLOAT.
            let fits_float = |ty: &&FieldType| {
                use TypeCode::{Float, Int24, Short, Tiny, Year};
                matches!(ty.tp, Float | Tiny | Short | Int24 | Year)
            };
            let follows_float = |ty: &&FieldType| fits_float(ty) || ty.tp == TypeCode::LongLong;
            let before = known.iter().take_while(|ty| ty.tp != TypeCode::Float).count();
            let (before, after) = known.split_at(before);
            let double = double_of(&known, 0);
            return match after.first() {
                Some(float) if before.iter().all(fits_float) && after.iter().all(follows_float) => {
                    match fixed_digits(float) == fixed_digits(&double) {
                        true => without_key_flags(float),
                        false => FieldType {
                            tp: TypeCode::Float,
                            ..double
                        },
                    }
                }
                _ => double,
            };
        }
        return decimal(whole + scale, scale);
    }
    if all(EvalType::Json) {
        return json();
    }
    if all_of(TypeCode::Date) {
        return date();
    }
    if all(EvalType::Duration) {
        return time(fsp);
    }
    if kinds
        .iter()
        .all(|k| matches!(k, EvalType::Time | EvalType::Duration))
    {
        return datetime(fsp);
    }
    let flen = known.iter().map(|ty| text_length(ty)).max().unwrap_or(0);
    ascii(flen)
}

/// Returns the common type if all `types` are geometries, vectors, UUIDs or addresses. Strings convert to the
/// last two.
fn common_subtype(types: &[&FieldType]) -> Option<FieldType> {
    if let Some(kind) = types
        .iter()
        .filter_map(|ty| ty.fixed_binary())
        .max_by_key(|kind| kind.size())
    {
        let is_uuid = |kind| kind == ilmenite_types::FixedBinaryType::Uuid;
        let converts = |ty: &&FieldType| {
            ty.fixed_binary()
                .map_or(ty.is_string(), |own| is_uuid(own) == is_uuid(kind))
        };
        return types.iter().all(converts).then(|| kind.field_type());
    }
    if let Some(kind) = types[0].geometry_type() {
        let is_uniform = types.iter().all(|ty| ty.subtype == types[0].subtype);
        let kind = if is_uniform { kind } else { GeometryType::Geometry };
        return types
            .iter()
            .all(|ty| ty.is_geometry())
            .then(|| FieldType::geometry(kind, None));
    }
    let widest = types
        .iter()
        .try_fold(0, |widest, ty| Some(ty.vector_dimension()?.max(widest)));
    widest.map(FieldType::vector)
}

fn common_int(types: &[&FieldType]) -> FieldType {
    if types.iter().all(|ty| ty.tp == TypeCode::Bit) {
        let mut ty = make(
            TypeCode::Bit,
            types.iter().map(|ty| ty.flen).max().unwrap_or(1),
            0,
        );
        ty.flags.set(FieldFlags::UNSIGNED, true);
        return ty;
    }
    if types.iter().all(|ty| ty.tp == TypeCode::Year) {
        return without_key_flags(types[0]);
    }
    let unsigned = |ty: &&FieldType| ty.is_unsigned() || ty.tp == TypeCode::Bit || ty.tp == TypeCode::Year;
    let flen = types.iter().map(|ty| text_length(ty)).max().unwrap_or(20);
    let all_unsigned = types.iter().all(unsigned);
    // A signed type cannot hold the upper half of an unsigned BIGINT.
    if !all_unsigned
        && types
            .iter()
            .any(|ty| unsigned(ty) && matches!(ty.tp, TypeCode::LongLong | TypeCode::Bit))
    {
        return decimal(20, 0);
    }
    // Choose the narrowest integer type that holds all values, because client drivers map it to a type of
    // their host language.
    const WIDTHS: [TypeCode; 4] = [TypeCode::Tiny, TypeCode::Short, TypeCode::Int24, TypeCode::Long];
    let width = |ty: &&FieldType| {
        let own = WIDTHS.iter().position(|tp| *tp == ty.tp).unwrap_or(WIDTHS.len());
        own + usize::from(unsigned(ty) && !all_unsigned)
    };
    let widest = types.iter().map(width).max().and_then(|at| WIDTHS.get(at));
    FieldType {
        tp: widest.copied().unwrap_or(TypeCode::LongLong),
        ..int_signed_or_not(flen, all_unsigned)
    }
}

/// Converts a column's type to the type of a computed value, by clearing column attributes such as key flags,
/// NOT NULL and ZEROFILL.
pub fn without_key_flags(ty: &FieldType) -> FieldType {
    let mut ty = ty.clone();
    ty.srid = None;
    ty.flags.set(FieldFlags::ROUNDING, false);
    // Client drivers treat `TINYINT(1)` as a boolean. Widen the type so that computed values, such as MAX of
    // the column, are read as numbers.
    if ty.tp == TypeCode::Tiny {
        ty.flen = text_length(&ty);
    }
    for flag in [
        FieldFlags::ZEROFILL,
        FieldFlags::NOT_NULL,
        FieldFlags::PRI_KEY,
        FieldFlags::UNIQUE_KEY,
        FieldFlags::MULTIPLE_KEY,
        FieldFlags::AUTO_INCREMENT,
        FieldFlags::NO_DEFAULT_VALUE,
        FieldFlags::ON_UPDATE_NOW,
    ] {
        ty.flags.set(flag, false);
    }
    ty
}
