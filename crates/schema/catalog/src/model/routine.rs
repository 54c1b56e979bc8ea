//! Defines the stored form of procedures and functions.

use ilmenite_types::FieldType;
use serde::{Deserialize, Serialize};

use super::{Name, ProgramContext, ProgramId, ProgramKind, ViewSecurity};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RoutineKind {
    Function,
    Procedure,
}

impl RoutineKind {
    pub fn as_str(self) -> &'static str {
        ProgramKind::from(self).as_str()
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ParameterMode {
    In,
    Out,
    InOut,
}

impl ParameterMode {
    pub fn as_str(self) -> &'static str {
        match self {
            ParameterMode::In => "IN",
            ParameterMode::Out => "OUT",
            ParameterMode::InOut => "INOUT",
        }
    }
}

/// The data access that a routine declares. As in MySQL, the declaration is not enforced.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum DataAccess {
    ContainsSql,
    NoSql,
    ReadsSqlData,
    ModifiesSqlData,
}

impl DataAccess {
    pub fn as_str(self) -> &'static str {
        match self {
            DataAccess::ContainsSql => "CONTAINS SQL",
            DataAccess::NoSql => "NO SQL",
            DataAccess::ReadsSqlData => "READS SQL DATA",
            DataAccess::ModifiesSqlData => "MODIFIES SQL DATA",
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutineParameter {
    pub name: Name,
    pub mode: ParameterMode,
    #[serde(rename = "type")]
    pub field_type: FieldType,
}

/// The result type of a function.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutineResult {
    #[serde(rename = "type")]
    pub field_type: FieldType,
    /// The type as it follows RETURNS, such as `varchar(10) CHARSET latin1`.
    pub text: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoutineInfo {
    /// The id also identifies the body and the parameters, because ALTER cannot change them.
    pub id: ProgramId,
    pub name: Name,
    pub kind: RoutineKind,
    pub parameters: Vec<RoutineParameter>,
    /// The text between the parentheses, as it was written.
    pub parameters_text: String,
    pub returns: Option<RoutineResult>,
    pub body: String,
    pub deterministic: bool,
    pub data_access: DataAccess,
    pub security: ViewSecurity,
    pub comment: String,
    pub context: ProgramContext,
}

impl RoutineInfo {
    /// Returns the statement that SHOW CREATE prints. It must be parsed in the routine's `sql_mode`.
    pub fn create_statement(&self) -> String {
        let head = self.context.statement_head(self.kind.as_str(), &self.name);
        let mut text = format!("{head}({})", self.parameters_text);
        if let Some(result) = &self.returns {
            text += &format!(" RETURNS {}", result.text);
        }
        let comment = format!("COMMENT {}", self.context.literal(&self.comment));
        let characteristics = [
            (
                self.data_access != DataAccess::ContainsSql,
                self.data_access.as_str(),
            ),
            (self.deterministic, "DETERMINISTIC"),
            (self.security == ViewSecurity::Invoker, "SQL SECURITY INVOKER"),
            (!self.comment.is_empty(), comment.as_str()),
        ];
        for (_, clause) in characteristics.iter().filter(|(is_shown, _)| *is_shown) {
            text += &format!("\n    {clause}");
        }
        format!("{text}\n{}", self.body)
    }
}
