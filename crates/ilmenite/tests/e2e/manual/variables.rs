//! Generates `variables.md` from the variable definitions and the descriptions in `variables.toml`.
//!
//! The defaults come from the definitions, because a running server replaces some with facts about the
//! machine.

use std::collections::{BTreeMap, BTreeSet};

use ilmenite_vars::{VARIABLES, VarDef, VariableEffect, VariableKind, VariableScopes};
use serde::Deserialize;

use super::page::{Page, code};

#[derive(Deserialize)]
struct Descriptions {
    section: Vec<Section>,
}

#[derive(Deserialize)]
struct Section {
    title: String,
    variables: BTreeMap<String, String>,
}

fn is_implemented(def: &VarDef) -> bool {
    !def.read_only && def.effect == VariableEffect::Done
}

fn values(def: &VarDef) -> String {
    // Maximums near the limit of a 64-bit integer mean that there is no practical limit.
    let range = |min: i128, max: i128| match max >= 1 << 50 {
        true => format!("{min} or more"),
        false => format!("{min} to {max}"),
    };
    match def.kind {
        VariableKind::Bool => "`ON`, `OFF`".into(),
        VariableKind::Int { min, max } => range(min.into(), max.into()),
        VariableKind::UInt { min, max } => range(min.into(), max.into()),
        VariableKind::UIntOrMinusOne { max } => range(-1, max.into()),
        VariableKind::Double { min, max } => format!("Decimal, {}", range(min as i128, max as i128)),
        VariableKind::Bytes { min, max } => format!("Size, {}", range(min.into(), max.into())),
        VariableKind::Enum(names) => names.iter().map(|name| code(name)).collect::<Vec<_>>().join(", "),
        VariableKind::Charset { .. } => "Character set".into(),
        VariableKind::Collation => "Collation".into(),
        _ => "String".into(),
    }
}

/// Returns the name, scope, default and valid values of a variable.
fn cells(def: &VarDef) -> [String; 4] {
    let scope = match def.scopes {
        _ if def.instance => "Node",
        VariableScopes::Global => "Global",
        VariableScopes::Session => "Session",
        VariableScopes::Both => "Both",
    };
    let default = match (def.kind, def.default) {
        (VariableKind::Bytes { .. }, "") => "Computed".into(),
        (_, list) => list.split(',').map(code).collect::<Vec<_>>().join(", "),
    };
    [code(def.name), scope.into(), default, values(def)]
}

#[test]
fn variables_page_matches_the_definitions() {
    let descriptions: Descriptions = toml::from_str(include_str!("variables.toml")).expect("variables.toml");
    let all: BTreeMap<&str, &VarDef> = VARIABLES.iter().map(|def| (def.name, def)).collect();
    let mut page = Page::default();
    let mut described = BTreeSet::new();
    for section in &descriptions.section {
        page.block(&format!("## {}", section.title));
        let rows = section.variables.iter().map(|(name, description)| {
            let def = all.get(name.as_str()).filter(|def| is_implemented(def));
            let def = def.unwrap_or_else(|| panic!("variables.toml: {name} does not exist or has no effect"));
            assert!(
                described.insert(def.name),
                "variables.toml describes {name} twice"
            );
            let [name, scope, default, values] = cells(def);
            [name, scope, default, values, description.clone()]
        });
        page.table(["Variable", "Scope", "Default", "Values", "Description"], rows);
    }

    let others = || all.values().filter(|def| !described.contains(def.name));
    page.block("## MySQL variables");
    page.paragraph("These variables are implemented. The MySQL 8.0 manual describes them.");
    let rows = others().filter(|def| is_implemented(def)).map(|def| {
        let is_mysqls = !def.name.starts_with("ilmenite_") && !def.name.starts_with("tidb_");
        assert!(is_mysqls, "variables.toml has no description of {}", def.name);
        cells(def)
    });
    page.table(["Variable", "Scope", "Default", "Values"], rows);

    page.block("## Read-only variables");
    page.names("", others().filter(|def| def.read_only).map(|def| def.name));

    let with_effect = |effect| others().filter(move |def| !def.read_only && def.effect == effect);
    page.block("## Variables that accept only their default");
    page.paragraph("Any other value fails with error 1231.");
    let rows = with_effect(VariableEffect::Fixed).map(|def| [code(def.name), code(def.default)]);
    page.table(["Variable", "Value"], rows);

    page.block("## Variables without effect");
    page.names(
        "These variables accept any valid value without a warning, because the server's behaviour is correct \
         for every value:",
        with_effect(VariableEffect::Holds).map(|def| def.name),
    );
    page.names(
        "These variables exist only so that clients and tools can set them. A value other than the default is \
         stored, and raises warning 8144:",
        with_effect(VariableEffect::None).map(|def| def.name),
    );
    page.check("variables.md");
}
