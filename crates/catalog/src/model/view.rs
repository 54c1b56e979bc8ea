//! What a view is besides the names and types of its columns: TiDB's JSON.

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
            /// As SQL names it.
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
    /// How its rows are made where a query names it.
    ViewAlgorithm { Undefined = 0 "UNDEFINED", Merge = 1 "MERGE", TempTable = 2 "TEMPTABLE" }
}

numbered! {
    /// Whose rights count for what it reads.
    ViewSecurity { Definer = 0 "DEFINER", Invoker = 1 "INVOKER" }
}

numbered! {
    /// Whether rows that it does not show may be written through it.
    ViewCheck { None = 0 "NONE", Local = 1 "LOCAL", Cascaded = 2 "CASCADED" }
}

/// An account.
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
    /// Its query. Tables without a database are in the view's own, and there is no `*`.
    #[serde(rename = "view_select")]
    pub select: String,
    #[serde(rename = "view_checkoption")]
    pub check: ViewCheck,
    #[serde(rename = "view_cols", default, deserialize_with = "null_as_empty")]
    pub columns: Vec<Name>,
    /// The bits of `sql_mode` that its text is to be read by.
    #[serde(rename = "ilmenite_sql_mode", default)]
    pub sql_mode: u64,
    /// The columns that the tables it reads had when it was made, by `database.table`, all in lower case. Only these are meant by
    /// names without a table, and by NATURAL: a column that is added later changes nothing.
    #[serde(
        rename = "ilmenite_known_columns",
        default,
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    pub known_columns: BTreeMap<String, BTreeSet<String>>,
    #[serde(flatten)]
    pub unknown: UnknownFields,
}
