//! Parses column definitions and data types.

use ilmenite_error::Error;
use ilmenite_types::{FixedBinaryType, GeometryType, portable_zone_name, time_zone};

use super::ast::*;
use super::canonical::expression_text;
use super::cursor::{Cursor, Parse, ParseFailure};
use super::expression_zone::with_time_zone;
use super::foreign_key::references;
use crate::SourceDialect;
use crate::sql;
use crate::token::Symbol;

/// Parses `name type attributes…`.
pub(crate) fn column_def(c: &mut Cursor) -> Parse<ColumnDef> {
    let name = c.identifier()?;
    column_body(c, name)
}

/// Parses the type and attributes that follow a column's name.
pub(crate) fn column_body(c: &mut Cursor, name: String) -> Parse<ColumnDef> {
    let is_national = ["NATIONAL", "NCHAR", "NVARCHAR"]
        .iter()
        .any(|word| c.peek_word(word));
    let mut column = ColumnDef {
        name,
        data_type: data_type(c)?,
        nullable: None,
        default: None,
        on_update: None,
        auto_increment: false,
        auto_random: None,
        primary: false,
        clustered: None,
        unique: false,
        global: false,
        comment: String::new(),
        generated: None,
        invisible: false,
        checks: Vec::new(),
    };
    if column.data_type.name == TypeName::Serial {
        column.nullable = Some(false);
        column.auto_increment = true;
        column.unique = true;
    }
    while attribute(c, &mut column)? {}
    if is_national && column.data_type.collate.is_none() {
        column.data_type.charset.get_or_insert_with(|| "utf8mb3".into());
    }
    Ok(column)
}

/// Parses AUTO_RANDOM with its optional shard bits and range bits. The defaults are TiDB's.
fn auto_random(c: &mut Cursor) -> Parse<AutoRandomDef> {
    let mut def = AutoRandomDef {
        shard_bits: 5,
        range_bits: 64,
    };
    let bits = |c: &mut Cursor| c.unsigned().map(|bits| u8::try_from(bits).unwrap_or(u8::MAX));
    c.expect_word("AUTO_RANDOM")?;
    if c.symbol(Symbol::LParen) {
        def.shard_bits = bits(c)?;
        if c.comma() {
            def.range_bits = bits(c)?;
        }
        c.expect(Symbol::RParen)?;
    }
    Ok(def)
}

fn attribute(c: &mut Cursor, column: &mut ColumnDef) -> Parse<bool> {
    compression(c);
    if c.words(&["NOT", "NULL"]) {
        column.nullable = Some(false);
    } else if c.word("NULL") {
        column.nullable = Some(true);
    } else if c.word("DEFAULT") {
        column.default = Some(default_value(c)?);
    } else if c.words(&["ON", "UPDATE"]) {
        column.on_update = Some(c.nested(crate::grammar::operand)?);
    } else if c.word("AUTO_INCREMENT") {
        column.auto_increment = true;
    } else if c.peek_word("AUTO_RANDOM") {
        column.auto_random = Some(auto_random(c)?);
    } else if c.words(&["SERIAL", "DEFAULT", "VALUE"]) {
        column.nullable = Some(false);
        column.auto_increment = true;
        column.unique = true;
    } else if c.words(&["PRIMARY", "KEY"]) || c.word("KEY") {
        column.primary = true;
        column.clustered = clustered(c);
        column.global |= global(c);
    } else if c.word("UNIQUE") {
        c.word("KEY");
        column.unique = true;
        column.global |= global(c);
    } else if c.word("COMMENT") {
        column.comment = c.string()?;
    } else if c.word("SRID") {
        column.data_type.srid = Some(c.unsigned()?);
    } else if c.word("REF_SYSTEM_ID") {
        // MariaDB's attribute does not restrict the values, so it is not an SRID attribute.
        c.symbol(Symbol::Eq);
        c.unsigned()?;
        c.ignore("REF_SYSTEM_ID");
    } else if c.word("COLLATE") {
        column.data_type.collate = Some(c.name_or_string()?);
    } else if charset_words(c) {
        column.data_type.charset = Some(c.name_or_string()?);
    } else if let Some(option) = c.any_word(&["COLUMN_FORMAT", "STORAGE"]) {
        if !c.word("DEFAULT") {
            c.identifier()?;
            c.ignore(option);
        }
    } else if engine_attribute(c)? {
        // Nothing is stored, because ENGINE_ATTRIBUTE only produces a warning.
    } else if let Some(word) = c.any_word(&["VISIBLE", "INVISIBLE"]) {
        column.invisible = word == "INVISIBLE";
    } else if c.words(&["GENERATED", "ALWAYS", "AS"]) || c.word("AS") {
        column.generated = Some(GeneratedDef {
            expression: in_parentheses(c)?,
            stored: c.word("PERSISTENT") || c.any_word(&["VIRTUAL", "STORED"]) == Some("STORED"),
        });
    } else if c.word("REFERENCES") {
        let key = ForeignKeyDef {
            columns: vec![column.name.clone()],
            ..references(c)?
        };
        match c.mode.source {
            Some(SourceDialect::Mariadb | SourceDialect::Mysql9) => c.source.inline_keys.push(key),
            // As in MySQL 8, a foreign key must be a table constraint.
            _ => c.ignore("REFERENCES"),
        }
    } else if c.peek_word("CONSTRAINT") || c.peek_word("CHECK") {
        let named = c.word("CONSTRAINT") && !c.peek_word("CHECK");
        let name = if named { Some(c.identifier()?) } else { None };
        column.checks.push(CheckDef {
            column: Some(column.name.clone()),
            ..check(c, name)?
        });
    } else {
        return Ok(false);
    }
    Ok(true)
}

/// Parses and ignores `ENGINE_ATTRIBUTE [=] 'text'` on a column or index. Returns whether it was present.
pub(crate) fn engine_attribute(c: &mut Cursor) -> Parse<bool> {
    let Some(option) = c.any_word(&["ENGINE_ATTRIBUTE", "SECONDARY_ENGINE_ATTRIBUTE"]) else {
        return Ok(false);
    };
    c.symbol(Symbol::Eq);
    c.string()?;
    c.ignore(option);
    Ok(true)
}

/// Parses a default value: a literal, CURRENT_TIMESTAMP, or an expression in parentheses.
pub(crate) fn default_value(c: &mut Cursor) -> Parse<sql::Expr> {
    // Parse only a prefix expression, so that NOT in `DEFAULT 1 NOT NULL` is not read as an operator.
    c.nested(crate::grammar::operand)
}

pub(crate) fn clustered(c: &mut Cursor) -> Option<bool> {
    c.any_word(&["CLUSTERED", "NONCLUSTERED"])
        .map(|word| word == "CLUSTERED")
}

/// Parses an index's optional `GLOBAL` or `LOCAL`, and returns whether it is GLOBAL.
pub(crate) fn global(c: &mut Cursor) -> bool {
    c.any_word(&["GLOBAL", "LOCAL"]) == Some("GLOBAL")
}

/// Parses a table's expression with its optional zone. Returns the expression and the stored text.
pub(crate) fn table_expression(c: &mut Cursor) -> Parse<(sql::Expr, String)> {
    let (expr, mut zone) = (c.expr()?, None);
    if c.words(&["USING", "TIME", "ZONE"]) {
        let name = c.string()?;
        let known = time_zone(&name).ok_or_else(|| ParseFailure::Error(Error::unknown_time_zone(&name)))?;
        zone = Some(portable_zone_name(&known));
    }
    let text = with_time_zone(&expression_text(&expr), zone.as_deref());
    Ok((expr, text))
}

/// Parses a parenthesized expression and returns its canonical text for the catalog.
fn in_parentheses(c: &mut Cursor) -> Parse<String> {
    Ok(c.parenthesized(table_expression)?.1)
}

/// Parses `CHECK (condition) [[NOT] ENFORCED]`.
pub(crate) fn check(c: &mut Cursor, name: Option<String>) -> Parse<CheckDef> {
    c.expect_word("CHECK")?;
    Ok(CheckDef {
        name,
        condition: in_parentheses(c)?,
        enforced: enforced(c),
        column: None,
    })
}

/// Parses `[[NOT] ENFORCED]` and returns whether the constraint is enforced.
pub(crate) fn enforced(c: &mut Cursor) -> bool {
    let not = c.words(&["NOT", "ENFORCED"]);
    if !not {
        c.word("ENFORCED");
    }
    !not
}

/// Consumes `CHARACTER SET`, `CHAR SET` or `CHARSET`, and returns whether one was present.
pub(crate) fn charset_words(c: &mut Cursor) -> bool {
    c.words(&["CHARACTER", "SET"]) || c.words(&["CHAR", "SET"]) || c.word("CHARSET")
}

fn type_name(c: &mut Cursor) -> Parse<TypeName> {
    use TypeName::*;
    if c.mode.real_as_float && c.word("REAL") {
        return Ok(Float);
    }
    // Try the multi-word names first.
    for (words, name) in [
        (&["DOUBLE", "PRECISION"][..], Double),
        (&["CHARACTER", "VARYING"], Varchar),
        (&["CHAR", "VARYING"], Varchar),
        (&["NATIONAL", "VARCHAR"], Varchar),
        (&["NATIONAL", "CHARACTER", "VARYING"], Varchar),
        (&["NATIONAL", "CHAR", "VARYING"], Varchar),
        (&["NATIONAL", "CHARACTER"], Char),
        (&["NATIONAL", "CHAR"], Char),
        (&["NCHAR", "VARYING"], Varchar),
        (&["NCHAR", "VARCHAR"], Varchar),
        (&["LONG", "VARCHAR"], MediumText),
        (&["LONG", "VARBINARY"], MediumBlob),
        (&["CHAR", "BYTE"], Binary),
    ] {
        if c.words(words) {
            return Ok(name);
        }
    }
    const NAMES: &[(&str, TypeName)] = &[
        ("TINYINT", TinyInt),
        ("INT1", TinyInt),
        ("SMALLINT", SmallInt),
        ("INT2", SmallInt),
        ("MEDIUMINT", MediumInt),
        ("INT3", MediumInt),
        ("MIDDLEINT", MediumInt),
        ("INT", Int),
        ("INTEGER", Int),
        ("INT4", Int),
        ("BIGINT", BigInt),
        ("INT8", BigInt),
        ("SERIAL", Serial),
        ("BOOL", Bool),
        ("BOOLEAN", Bool),
        ("FLOAT", Float),
        ("FLOAT4", Float),
        ("DOUBLE", Double),
        ("FLOAT8", Double),
        ("REAL", Double),
        ("DECIMAL", Decimal),
        ("DEC", Decimal),
        ("NUMERIC", Decimal),
        ("FIXED", Decimal),
        ("BIT", Bit),
        ("DATE", Date),
        ("TIME", Time),
        ("DATETIME", DateTime),
        ("TIMESTAMP", Timestamp),
        ("YEAR", Year),
        ("CHAR", Char),
        ("CHARACTER", Char),
        ("NCHAR", Char),
        ("VARCHAR", Varchar),
        ("VARCHARACTER", Varchar),
        ("NVARCHAR", Varchar),
        ("BINARY", Binary),
        ("VARBINARY", Varbinary),
        ("TINYTEXT", TinyText),
        ("TEXT", Text),
        ("MEDIUMTEXT", MediumText),
        ("LONG", MediumText),
        ("LONGTEXT", LongText),
        ("TINYBLOB", TinyBlob),
        ("BLOB", Blob),
        ("MEDIUMBLOB", MediumBlob),
        ("LONGBLOB", LongBlob),
        ("ENUM", Enum),
        ("SET", Set),
        ("JSON", Json),
        ("GEOMETRYCOLLECTION", Geometry(GeometryType::GeomCollection)),
    ];
    for (word, name) in NAMES {
        if c.word(word) {
            return Ok(*name);
        }
    }
    if c.word("VECTOR") {
        return vector_element(c).map(|()| Vector);
    }
    if let Some(kind) = FixedBinaryType::ALL.into_iter().find(|kind| c.word(kind.name())) {
        return Ok(FixedBinary(kind));
    }
    match GeometryType::ALL.into_iter().find(|kind| c.word(kind.name())) {
        Some(kind) => Ok(Geometry(kind)),
        None => c.stop(),
    }
}

/// Parses TiDB's optional `<FLOAT>` after VECTOR.
pub(crate) fn vector_element(c: &mut Cursor) -> Parse<()> {
    if c.symbol(Symbol::Lt) {
        c.expect_any_word(&["FLOAT", "FLOAT4"])?;
        c.expect(Symbol::Gt)?;
    }
    Ok(())
}

pub(crate) fn data_type(c: &mut Cursor) -> Parse<DataType> {
    let mut found = DataType {
        name: type_name(c)?,
        length: None,
        scale: None,
        unsigned: false,
        zerofill: false,
        binary: false,
        charset: None,
        collate: None,
        members: Vec::new(),
        srid: None,
    };
    match found.name {
        TypeName::Enum | TypeName::Set => {
            c.expect(Symbol::LParen)?;
            found.members = c.list(Cursor::string_or_hex)?;
            c.expect(Symbol::RParen)?;
        }
        TypeName::Date
        | TypeName::Json
        | TypeName::Serial
        | TypeName::Bool
        | TypeName::Geometry(_)
        | TypeName::FixedBinary(_) => {}
        _ => {
            if c.symbol(Symbol::LParen) {
                found.length = Some(c.unsigned()?);
                let may_scale = matches!(found.name, TypeName::Float | TypeName::Double | TypeName::Decimal);
                if may_scale && c.comma() {
                    found.scale = Some(c.unsigned()?);
                }
                c.expect(Symbol::RParen)?;
            } else if found.name == TypeName::Varchar || found.name == TypeName::Varbinary {
                // VARCHAR and VARBINARY require a length. Earlier releases did not require one in JSON_TABLE.
                c.require(c.is_old())?;
                found.length = Some(1);
            }
        }
    }
    let numeric = matches!(
        found.name,
        TypeName::TinyInt
            | TypeName::SmallInt
            | TypeName::MediumInt
            | TypeName::Int
            | TypeName::BigInt
            | TypeName::Float
            | TypeName::Double
            | TypeName::Decimal
    );
    let character = matches!(
        found.name,
        TypeName::Char
            | TypeName::Varchar
            | TypeName::TinyText
            | TypeName::Text
            | TypeName::MediumText
            | TypeName::LongText
            | TypeName::Enum
            | TypeName::Set
    );
    loop {
        compression(c);
        if numeric && c.word("UNSIGNED") {
            found.unsigned = true;
        } else if numeric && c.word("SIGNED") {
            // SIGNED is the default.
        } else if numeric && c.word("ZEROFILL") {
            found.zerofill = true;
            found.unsigned = true;
        } else if character && c.word("BINARY") {
            found.binary = true;
        } else if character && charset_words(c) {
            found.charset = Some(c.name_or_string()?);
        } else if character && c.word("ASCII") {
            found.charset = Some("latin1".into());
        } else if character && c.word("UNICODE") {
            found.charset = Some("utf8mb4".into());
        } else if character && c.word("BYTE") {
            found.charset = Some("binary".into());
        } else {
            return Ok(found);
        }
    }
}

/// Parses MariaDB's `[COMPRESSED [= method]]`, which does not affect a column's values.
fn compression(c: &mut Cursor) {
    if c.word("COMPRESSED") {
        if c.mode.source.is_none() {
            c.ignore("COMPRESSED");
        }
        if c.symbol(Symbol::Eq) {
            c.skip(1);
        }
    }
}
