//! Defines system variable metadata and validates the values assigned to variables.

use ilmenite_auth::mandatory_roles;
use ilmenite_ddl::BuildWindow;
use ilmenite_error::{Error, Result};
use ilmenite_types::{Charset, Collation, Datum, FieldType, TypeCode};

/// The scopes in which a variable has a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VariableScopes {
    Global,
    Session,
    Both,
}

/// The type of a variable, which determines its valid values and their format.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum VariableKind {
    /// A boolean. SHOW prints ON or OFF, and SELECT returns 1 or 0.
    Bool,
    Int {
        min: i64,
        max: i64,
    },
    UInt {
        min: u64,
        max: u64,
    },
    /// An unsigned limit for which both 0 and -1 mean unlimited.
    UIntOrMinusOne {
        max: u64,
    },
    Double {
        min: f64,
        max: f64,
    },
    /// One of a list of names, given by name or by zero-based index.
    Enum(&'static [&'static str]),
    Text,
    /// A byte count. The units KiB, MiB, GiB, TiB, KB, MB, GB and TB are accepted.
    Bytes {
        min: u64,
        max: u64,
    },
    Charset {
        nullable: bool,
    },
    Collation,
    SqlMode,
    TimeZone,
    /// An object storage URI. It is validated by accessing the storage, and its secrets are masked when
    /// shown.
    StorageUri,
    /// A webhook URL. It may contain secrets, so it is never shown in full.
    WebhookUrl,
    ServiceScope,
    /// The name of a stopword table as `database/table`, or NULL.
    StopwordTable,
    /// A string that is NULL if it is empty.
    OptionalText,
    /// A comma-separated list of role names.
    Roles,
    /// A daily time window such as `01:00-05:00`. An empty value means the whole day.
    Window,
    /// A duration with units, such as `10m0s`.
    Duration,
}

/// The effect of setting a variable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum VariableEffect {
    /// The variable is implemented: the server reads its value.
    Done,
    /// The server does not read the value, because its behaviour is already correct for every value that the
    /// variable can have.
    Holds,
    /// Only the default value is accepted. Other values fail with error 1231.
    Fixed,
    /// The value is stored for client compatibility but has no effect. A non-default value adds warning 8144.
    None,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub struct VarDef {
    pub name: &'static str,
    pub scopes: VariableScopes,
    pub kind: VariableKind,
    pub default: &'static str,
    pub read_only: bool,
    /// Whether the value is computed from session state instead of being stored by SET.
    pub(crate) computed: bool,
    pub effect: VariableEffect,
    /// Whether the variable applies to this node only and is not persisted.
    pub instance: bool,
    /// Whether the variable can be read with `@@session.` although only SET GLOBAL can change it.
    pub session_readable: bool,
    /// The canonical name, if this variable is an alias.
    pub(crate) alias_of: Option<&'static str>,
}

impl VarDef {
    pub(crate) const fn new(
        name: &'static str,
        scopes: VariableScopes,
        kind: VariableKind,
        default: &'static str,
    ) -> Self {
        VarDef {
            name,
            scopes,
            kind,
            default,
            read_only: false,
            computed: false,
            effect: VariableEffect::Done,
            instance: false,
            session_readable: false,
            alias_of: None,
        }
    }
    pub(crate) const fn read_only(mut self) -> Self {
        self.read_only = true;
        self.computed = matches!(self.scopes, VariableScopes::Session);
        self
    }
    pub(crate) const fn computed(mut self) -> Self {
        self.computed = true;
        self
    }
    pub(crate) const fn no_effect(mut self) -> Self {
        self.effect = VariableEffect::None;
        self
    }
    pub(crate) const fn holds(mut self) -> Self {
        self.effect = VariableEffect::Holds;
        self
    }
    pub(crate) const fn only_default(mut self) -> Self {
        self.effect = VariableEffect::Fixed;
        self
    }
    pub(crate) const fn instance(mut self) -> Self {
        self.instance = true;
        self
    }
    pub(crate) const fn global_only_in_session(mut self) -> Self {
        self.session_readable = true;
        self
    }
    pub(crate) const fn alias_of(mut self, name: &'static str) -> Self {
        self.alias_of = Some(name);
        self
    }

    pub fn has_session(&self) -> bool {
        self.scopes != VariableScopes::Global
    }

    pub fn has_global(&self) -> bool {
        self.scopes != VariableScopes::Session
    }
}

/// The right-hand side of a SET assignment.
#[derive(Debug, Clone, PartialEq)]
pub enum SetValue {
    Null,
    Default,
    Int(i64),
    UInt(u64),
    Double(f64),
    Text(String),
}

impl SetValue {
    /// Converts the result of an expression.
    pub fn from_datum(value: &Datum) -> SetValue {
        match value {
            Datum::Null => SetValue::Null,
            Datum::Int(n) => SetValue::Int(*n),
            Datum::UInt(n) => SetValue::UInt(*n),
            Datum::Float(n) => SetValue::Double(f64::from(*n)),
            Datum::Double(n) => SetValue::Double(*n),
            Datum::Decimal(n) if n.scale() == 0 => match n.to_i64() {
                Ok(n) => SetValue::Int(n),
                Err(_) => SetValue::Double(n.to_f64()),
            },
            Datum::Decimal(n) => SetValue::Double(n.to_f64()),
            other => {
                let text = other
                    .to_text(&FieldType::new(TypeCode::VarString))
                    .unwrap_or_default();
                SetValue::Text(String::from_utf8_lossy(&text).into_owned())
            }
        }
    }

    /// Returns the value as text, as quoted in error messages.
    pub fn text(&self) -> String {
        match self {
            SetValue::Null => "NULL".into(),
            SetValue::Default => "DEFAULT".into(),
            SetValue::Int(n) => n.to_string(),
            SetValue::UInt(n) => n.to_string(),
            SetValue::Double(n) => n.to_string(),
            SetValue::Text(s) => s.clone(),
        }
    }

    /// Returns the value as an integer. Numeric strings are accepted.
    fn integer(&self) -> Option<i128> {
        match self {
            SetValue::Int(n) => Some(i128::from(*n)),
            SetValue::UInt(n) => Some(i128::from(*n)),
            SetValue::Text(s) => s.trim().parse().ok(),
            _ => None,
        }
    }
}

/// The canonical text of a value, and whether the value was clamped to the variable's range.
pub struct NormalizedValue {
    pub text: String,
    pub clamped: bool,
}

/// Fails with error 1231 if the character set cannot be used for SQL text from a client.
pub fn check_client_charset(charset: &Charset) -> Result<()> {
    match charset.may_be_clients() {
        true => Ok(()),
        false => Err(Error::wrong_value_for_variable(
            "character_set_client",
            charset.name,
        )),
    }
}

impl VarDef {
    /// Validates `value` and converts it to the canonical form that is stored and shown. Out-of-range numbers
    /// are clamped, as in MySQL, and the caller adds warning 1292.
    pub fn normalize(&self, value: &SetValue) -> Result<NormalizedValue> {
        let wrong = || Error::wrong_value_for_variable(self.name, value.text());
        let exact = |text: String| Ok(NormalizedValue { text, clamped: false });
        if *value == SetValue::Null {
            return match self.kind {
                VariableKind::Charset { nullable: true } | VariableKind::StopwordTable => {
                    exact(String::new())
                }
                _ => Err(wrong()),
            };
        }
        match self.kind {
            VariableKind::Bool => {
                let on = match value.integer() {
                    Some(0) => false,
                    Some(1) => true,
                    Some(_) => return Err(wrong()),
                    None => match value.text().to_ascii_uppercase().as_str() {
                        "ON" | "TRUE" | "YES" => true,
                        "OFF" | "FALSE" | "NO" => false,
                        _ => return Err(wrong()),
                    },
                };
                exact(if on { "ON" } else { "OFF" }.into())
            }
            VariableKind::Int { min, max } => self.clamp(value, i128::from(min), i128::from(max)),
            VariableKind::UInt { min, max } => self.clamp(value, i128::from(min), i128::from(max)),
            VariableKind::UIntOrMinusOne { max } => match value.integer() {
                Some(-1) => exact("-1".into()),
                _ => self.clamp(value, 0, i128::from(max)),
            },
            VariableKind::Bytes { min, max } => {
                if let SetValue::Text(text) = value
                    && let Some(bytes) = parse_bytes(text)
                {
                    return self.clamp(&SetValue::UInt(bytes), i128::from(min), i128::from(max));
                }
                self.clamp(value, i128::from(min), i128::from(max))
            }
            VariableKind::Double { min, max } => self.clamp_double(value, min, max),
            VariableKind::Enum(names) => {
                let found = match value.integer() {
                    Some(n) => usize::try_from(n).ok().and_then(|n| names.get(n)),
                    None => {
                        let text = value.text();
                        names.iter().find(|name| name.eq_ignore_ascii_case(&text))
                    }
                };
                exact(found.ok_or_else(wrong)?.to_string())
            }
            VariableKind::Text
            | VariableKind::StorageUri
            | VariableKind::WebhookUrl
            | VariableKind::OptionalText
            | VariableKind::StopwordTable => exact(value.text()),
            VariableKind::ServiceScope => {
                let text = value.text().to_lowercase();
                let legal = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
                if text.len() > 64 || !text.chars().all(legal) {
                    return Err(wrong());
                }
                exact(text)
            }
            VariableKind::Window => exact(self.well_formed(value).ok_or_else(wrong)?),
            VariableKind::Duration => exact(
                crate::parse_duration(&value.text())
                    .map(|_| value.text())
                    .ok_or_else(wrong)?,
            ),
            VariableKind::Roles => {
                mandatory_roles(&value.text()).map_err(|_| wrong())?;
                exact(value.text())
            }
            VariableKind::Charset { .. } => {
                let text = value.text();
                let charset = Charset::by_name(&text).ok_or_else(|| Error::unknown_charset(&text))?;
                if self.name == "character_set_client" {
                    check_client_charset(charset)?;
                }
                exact(charset.name.into())
            }
            VariableKind::Collation => {
                let text = value.text();
                exact(
                    Collation::by_name(&text)
                        .ok_or_else(|| Error::unknown_collation(&text))?
                        .name()
                        .into(),
                )
            }
            VariableKind::SqlMode => exact(crate::values::sql_mode_text(value)?),
            VariableKind::TimeZone => exact(crate::values::time_zone_text(&value.text())?),
        }
    }

    /// Returns the trimmed value if it is empty or a valid time window.
    fn well_formed(&self, value: &SetValue) -> Option<String> {
        let text = value.text().trim().to_owned();
        let is_window = BuildWindow::parse(&text, "+00:00").is_some();
        (text.is_empty() || is_window).then_some(text)
    }

    fn clamp_double(&self, value: &SetValue, min: f64, max: f64) -> Result<NormalizedValue> {
        let number = match value {
            SetValue::Double(n) => Some(*n),
            SetValue::Int(n) => Some(*n as f64),
            SetValue::UInt(n) => Some(*n as f64),
            SetValue::Text(s) => s.trim().parse().ok(),
            SetValue::Null | SetValue::Default => None,
        };
        let number = number
            .filter(|n: &f64| n.is_finite())
            .ok_or_else(|| Error::wrong_type_for_variable(self.name))?;
        let cut = number.clamp(min, max);
        Ok(NormalizedValue {
            text: cut.to_string(),
            clamped: cut != number,
        })
    }

    fn clamp(&self, value: &SetValue, min: i128, max: i128) -> Result<NormalizedValue> {
        let number = value
            .integer()
            .ok_or_else(|| Error::wrong_type_for_variable(self.name))?;
        let cut = number.clamp(min, max);
        Ok(NormalizedValue {
            text: cut.to_string(),
            clamped: cut != number,
        })
    }
}

/// Parses a byte count such as `64MiB`, `1.5 GB` or `1024`. As in TiDB, both KB and KiB mean 1024 bytes.
pub fn parse_bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let digits = text
        .find(|c: char| !c.is_ascii_digit() && c != '.')
        .unwrap_or(text.len());
    let number: f64 = text[..digits].parse().ok()?;
    let shift = match text[digits..].trim().to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" | "kib" => 10,
        "m" | "mb" | "mib" => 20,
        "g" | "gb" | "gib" => 30,
        "t" | "tb" | "tib" => 40,
        "p" | "pb" | "pib" => 50,
        _ => return None,
    };
    let bytes = number * (1u64 << shift) as f64;
    (bytes.is_finite() && bytes < u64::MAX as f64).then_some(bytes as u64)
}
