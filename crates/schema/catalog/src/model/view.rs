//! Defines the stored form of views, in TiDB's JSON format. A view's column names and types are in its
//! `TableInfo`.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Name, UnknownFields, null_as_empty};

macro_rules! numbered {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $number:literal $text:literal),* $(,)? }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(try_from = "u8", into = "u8")]
        #[repr(u8)]
        pub enum $name { $($variant = $number),* }

        impl $name {
            /// Returns the SQL keyword.
            pub fn as_str(self) -> &'static str {
                match self { $($name::$variant => $text),* }
            }
        }

        impl TryFrom<u8> for $name {
            type Error = String;

            fn try_from(n: u8) -> Result<Self, String> {
                match n { $($number => Ok($name::$variant),)* _ => Err(format!("unknown {} {n}", stringify!($name))) }
            }
        }

        impl From<$name> for u8 {
            fn from(value: $name) -> u8 {
                value as u8
            }
        }
    };
}

numbered! {
    /// The view's ALGORITHM, which determines how the view is evaluated inside a query.
    ViewAlgorithm { Undefined = 0 "UNDEFINED", Merge = 1 "MERGE", TempTable = 2 "TEMPTABLE" }
}

numbered! {
    /// The view's SQL SECURITY, which determines whose privileges apply to the tables that it reads.
    ViewSecurity { Definer = 0 "DEFINER", Invoker = 1 "INVOKER" }
}

numbered! {
    /// The view's CHECK OPTION, which determines whether rows outside the view may be written through it.
    ViewCheck { None = 0 "NONE", Local = 1 "LOCAL", Cascaded = 2 "CASCADED" }
}

/// The account named as the DEFINER of a view or stored program.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definer {
    #[serde(rename = "Username")]
    pub user: String,
    #[serde(rename = "Hostname")]
    pub host: String,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewInfo {
    #[serde(rename = "view_algorithm")]
    pub algorithm: ViewAlgorithm,
    #[serde(rename = "view_definer")]
    pub definer: Definer,
    #[serde(rename = "view_security")]
    pub security: ViewSecurity,
    /// The view's query, with `*` expanded. Unqualified table names refer to the view's own database.
    #[serde(rename = "view_select")]
    pub select: String,
    #[serde(rename = "view_checkoption")]
    pub check: ViewCheck,
    #[serde(rename = "view_cols", default, deserialize_with = "null_as_empty")]
    pub columns: Vec<Name>,
    /// The `sql_mode` bits with which the query must be parsed.
    #[serde(rename = "ilmenite_sql_mode", default)]
    pub sql_mode: u64,
    /// Whether the query needs no migration from the syntax of earlier releases.
    #[serde(rename = "ilmenite_current_syntax", default)]
    pub has_current_syntax: bool,
    /// The columns that each referenced table had when the view was created, keyed by `database.table`, all
    /// in lower case. Unqualified column names and NATURAL joins resolve only to these columns, so adding a
    /// column later does not change the view.
    #[serde(
        rename = "ilmenite_known_columns",
        default,
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub known_columns: BTreeMap<String, BTreeSet<String>>,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}
