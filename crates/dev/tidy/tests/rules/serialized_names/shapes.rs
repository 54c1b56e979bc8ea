//! Computes the serialised shape of the types that derive `Serialize` or `Deserialize`, from their source.

use std::collections::{BTreeMap, BTreeSet};

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens;
use syn::punctuated::Punctuated;
use syn::visit::{self, Visit};
use syn::{Attribute, Fields, GenericArgument, Item, Meta, PathArguments, Token, Type, Visibility};

/// The serialised form of one type, variant or field.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Shape {
    /// A description of everything that determines the serialised bytes. It must not change, because stored
    /// data depends on it.
    pub encoding: String,
    /// The serde attributes that can be added without changing how old data is read, such as `default`.
    pub options: BTreeSet<String>,
}

/// Maps a path such as `ddl::Job."raw_args"` to its shape. Quoted parts are serialised names.
pub(crate) type Shapes = BTreeMap<String, Shape>;

/// A source file of the crate `krate`. `module` distinguishes types of the same name within the crate.
pub(crate) struct Source {
    pub krate: String,
    pub module: String,
    pub syntax: syn::File,
}

/// The serde attributes that go into [`Shape::options`].
const OPTIONS: [&str; 4] = ["default", "alias", "skip_serializing", "skip_serializing_if"];
/// The serde attributes that rename an item. They need no separate record, because each item is listed under
/// its serialised name.
const NAMING: [&str; 3] = ["rename", "rename_all", "rename_all_fields"];

/// Returns the shapes of all serialised types in `sources`, and of the type aliases that they use.
pub(crate) fn shapes(sources: &[Source]) -> Shapes {
    let collected: Vec<(&Source, Collector)> = sources
        .iter()
        .map(|source| {
            let mut collector = Collector::default();
            collector.visit_file(&source.syntax);
            (source, collector)
        })
        .collect();
    let mut counts: BTreeMap<(&str, &str), usize> = BTreeMap::new();
    for (source, collector) in &collected {
        for (name, _) in &collector.types {
            *counts.entry((&source.krate, name)).or_default() += 1;
        }
    }
    let mut all = Shapes::new();
    for (source, collector) in &collected {
        for (name, members) in &collector.types {
            // Include the module in a type's path only if the type's name is ambiguous in its crate, so that
            // moving a type between modules does not change `golden.txt`.
            let prefix = match counts[&(source.krate.as_str(), name.as_str())] {
                1 => format!("{}::{name}", source.krate),
                _ => format!("{}::{}::{name}", source.krate, source.module),
            };
            for (member, shape) in members {
                let previous = all.insert(format!("{prefix}{member}"), shape.clone());
                assert!(previous.is_none(), "{prefix}{member} is defined twice");
            }
        }
    }
    add_aliases(&mut all, &collected);
    all
}

/// Adds to `all` the type aliases that its entries mention. Imports are not resolved, so aliases are matched
/// by name. A private alias matches only within its own file. Any other alias matches everywhere, unless a
/// serialised type has the same name.
fn add_aliases(all: &mut Shapes, collected: &[(&Source, Collector)]) {
    let types = || collected.iter().flat_map(|(_, collector)| &collector.types);
    let mut aliases = Shapes::new();
    for (source, collector) in collected {
        for alias in &collector.aliases {
            let name = alias.ident.to_string();
            let is_in = |shape: &Shape| {
                shape
                    .encoding
                    .split(|c: char| !c.is_alphanumeric())
                    .any(|word| word == name)
            };
            let is_used = match alias.vis {
                Visibility::Inherited => {
                    let mut members = collector.types.iter().flat_map(|(_, members)| members);
                    members.any(|(_, shape)| is_in(shape))
                }
                _ => all.values().any(is_in) && types().all(|(other, _)| *other != name),
            };
            if is_used {
                let shape = Attributes::default().shape(format!("alias of {}", type_text(&alias.ty)));
                aliases.insert(format!("{}::{name}", source.krate), shape);
            }
        }
    }
    all.extend(aliases);
}

/// The `#[serde(…)]` attributes of an item, as (name, value). A flag has an empty value.
#[derive(Default)]
struct Attributes(BTreeSet<(String, String)>);

impl Attributes {
    fn of(attributes: &[Attribute]) -> Self {
        let pairs = arguments(attributes, "serde").into_iter().map(|meta| {
            let name = meta.path().to_token_stream().to_string();
            match meta {
                Meta::Path(_) => (name, String::new()),
                Meta::NameValue(pair) => {
                    let value = pair.value.to_token_stream().to_string();
                    (name, value.trim_matches('"').to_owned())
                }
                Meta::List(_) => panic!("this test does not understand #[serde({name}(…))] yet"),
            }
        });
        Attributes(pairs.collect())
    }

    fn get(&self, name: &str) -> Option<&str> {
        let found = self.0.iter().find(|(key, _)| key == name);
        found.map(|(_, value)| value.as_str())
    }

    fn has(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Returns whether the type is serialised as another type, so that its own names are not written.
    fn converts(&self) -> bool {
        self.has("into") && (self.has("from") || self.has("try_from"))
    }

    fn shape(&self, mut encoding: String) -> Shape {
        let mut options = BTreeSet::new();
        for (name, value) in self.0.iter().filter(|(name, _)| !NAMING.contains(&name.as_str())) {
            let text = match value.is_empty() {
                true => name.clone(),
                false => format!("{name}={value}"),
            };
            if OPTIONS.contains(&name.as_str()) {
                options.insert(text);
            } else {
                encoding += &format!(" {text}");
            }
        }
        Shape { encoding, options }
    }
}

/// Returns the arguments of all attributes of the form `#[name(…)]`.
fn arguments(attributes: &[Attribute], name: &str) -> Vec<Meta> {
    attributes
        .iter()
        .filter(|attribute| attribute.path().is_ident(name))
        .flat_map(|attribute| {
            attribute
                .parse_args_with(Punctuated::<Meta, Token![,]>::parse_terminated)
                .unwrap_or_else(|e| panic!("{}: {e}", attribute.to_token_stream()))
        })
        .collect()
}

/// Returns the serde traits that an item derives.
fn serde_derives(attributes: &[Attribute]) -> Vec<String> {
    arguments(attributes, "derive")
        .iter()
        .filter_map(|meta| Some(meta.path().segments.last()?.ident.to_string()))
        .filter(|name| name == "Serialize" || name == "Deserialize")
        .collect()
}

/// The serialised forms of a type and of its fields and variants, each keyed by its path relative to the
/// type. The type itself has the empty key.
type Members = Vec<(String, Shape)>;

/// Collects the serialised types of one file, including those inside functions.
#[derive(Default)]
struct Collector {
    types: Vec<(String, Members)>,
    aliases: Vec<syn::ItemType>,
    /// The bodies of the file's macros that define a serialised type.
    macros: BTreeMap<String, TokenStream>,
}

impl Visit<'_> for Collector {
    fn visit_item(&mut self, item: &Item) {
        let attributes = match item {
            Item::Struct(item) => &item.attrs[..],
            Item::Enum(item) => &item.attrs,
            Item::Mod(item) => &item.attrs,
            Item::Fn(item) => &item.attrs,
            _ => &[],
        };
        if arguments(attributes, "cfg")
            .iter()
            .any(|meta| meta.path().is_ident("test"))
        {
            return;
        }
        let derives = serde_derives(attributes);
        match item {
            Item::Struct(item) if !derives.is_empty() => self.add(&item.ident, struct_members(item), derives),
            Item::Enum(item) if !derives.is_empty() => self.add(&item.ident, enum_members(item), derives),
            Item::Type(item) if item.generics.params.is_empty() => {
                self.aliases.push(item.clone());
            }
            Item::Macro(item) => self.add_macro(item),
            _ => visit::visit_item(self, item),
        }
    }
}

impl Collector {
    fn add(&mut self, name: &syn::Ident, mut members: Members, derives: Vec<String>) {
        members[0].1.options.extend(derives);
        self.types.push((name.to_string(), members));
    }

    /// Handles macros that define a numbered enum. Macros are not expanded: the enum's attributes come from
    /// the macro's definition, and its variants are the `Name = number` pairs of the invocation.
    fn add_macro(&mut self, item: &syn::ItemMacro) {
        if let Some(name) = &item.ident {
            let text = item.mac.tokens.to_string();
            if text.contains("derive") && (text.contains("Serialize") || text.contains("Deserialize")) {
                self.macros.insert(name.to_string(), item.mac.tokens.clone());
            }
            return;
        }
        let name = item.mac.path.to_token_stream().to_string();
        let Some(definition) = self.macros.get(&name) else {
            return;
        };
        let (definition, invocation) = (flatten(definition.clone()), flatten(item.mac.tokens.clone()));
        let texts: Vec<String> = invocation.iter().map(ToString::to_string).collect();
        let variants: Vec<String> = texts
            .windows(3)
            .filter(|three| three[1] == "=" && three[2].parse::<u64>().is_ok())
            .map(|three| three.concat())
            .collect();
        let attributes: String = definition
            .iter()
            .map(ToString::to_string)
            .filter(|text| text.starts_with("[derive") || text.starts_with("[serde"))
            .map(|text| format!("#{text}"))
            .collect();
        // Take the enum's name from the macro's definition, or else from the token before the braces in the
        // macro's invocation.
        let named = definition.windows(2).find_map(|two| match two {
            [TokenTree::Ident(keyword), TokenTree::Ident(name)] if keyword == "enum" => {
                Some(name.to_string())
            }
            _ => None,
        });
        let braced = texts.windows(2).find(|two| two[1].starts_with('{'));
        let enum_name = named.or(braced.map(|two| two[0].clone())).unwrap_or_default();
        match syn::parse_str(&format!(
            "{attributes} enum {enum_name} {{ {} }}",
            variants.join(",")
        )) {
            Ok(item) if !variants.is_empty() => self.visit_item(&item),
            _ => panic!("{name}! defines a serialised type, but this test understands only numbered enums"),
        }
    }
}

/// Returns all tokens in source order. Each group is followed by its contents.
fn flatten(tokens: TokenStream) -> Vec<TokenTree> {
    let mut flat = Vec::new();
    for token in tokens {
        flat.push(token.clone());
        if let TokenTree::Group(group) = token {
            flat.extend(flatten(group.stream()));
        }
    }
    flat
}

fn struct_members(item: &syn::ItemStruct) -> Members {
    let attributes = Attributes::of(&item.attrs);
    if attributes.converts() {
        return vec![(String::new(), attributes.shape("struct".into()))];
    }
    field_members("", &attributes, &item.fields, attributes.get("rename_all"))
}

fn enum_members(item: &syn::ItemEnum) -> Members {
    let container = Attributes::of(&item.attrs);
    let mut members = vec![(String::new(), container.shape("enum".into()))];
    let mut next_number = 0;
    for (position, variant) in item.variants.iter().enumerate() {
        let attributes = Attributes::of(&variant.attrs);
        if container.converts() {
            // A variant that is stored as a number is pinned together with its Rust name, because otherwise
            // swapping the numbers of two variants would go unnoticed.
            let number = variant.discriminant.as_ref().map_or(next_number, |(_, number)| {
                let text = number.to_token_stream().to_string();
                text.parse::<u64>()
                    .unwrap_or_else(|e| panic!("{}::{} = {text}: {e}", item.ident, variant.ident))
            });
            next_number = number + 1;
            members.push((
                format!("::{}", variant.ident),
                attributes.shape(format!("number {number}")),
            ));
        } else if !attributes.has("skip") {
            let path = if container.has("untagged") {
                format!("::{position}")
            } else {
                let default = apply_case(&variant.ident, container.get("rename_all"), true);
                format!("::\"{}\"", attributes.get("rename").unwrap_or(&default))
            };
            let case = attributes
                .get("rename_all")
                .or(container.get("rename_all_fields"));
            members.extend(field_members(&path, &attributes, &variant.fields, case));
        }
    }
    members
}

/// Returns the shape of the struct or variant at `path`, followed by the shapes of its fields.
fn field_members(path: &str, owner: &Attributes, fields: &Fields, case: Option<&str>) -> Members {
    let written: Vec<(&syn::Field, Attributes)> = fields
        .iter()
        .map(|field| (field, Attributes::of(&field.attrs)))
        .filter(|(_, attributes)| !attributes.has("skip"))
        .collect();
    let kind = match fields {
        Fields::Named(_) => "struct".to_owned(),
        Fields::Unnamed(_) => format!("tuple of {}", written.len()),
        Fields::Unit => "unit".to_owned(),
    };
    let mut members = vec![(path.to_owned(), owner.shape(kind))];
    for (position, (field, attributes)) in written.iter().enumerate() {
        let field_type = type_text(&field.ty);
        let name = match &field.ident {
            _ if attributes.has("flatten") => format!("({field_type})"),
            Some(name) if !owner.has("transparent") => {
                let default = apply_case(name, case, false);
                format!("\"{}\"", attributes.get("rename").unwrap_or(&default))
            }
            _ => position.to_string(),
        };
        members.push((format!("{path}.{name}"), attributes.shape(field_type)));
    }
    members
}

/// Applies a `rename_all` rule. Like serde, it assumes PascalCase variants and snake_case fields.
fn apply_case(name: &syn::Ident, rule: Option<&str>, is_variant: bool) -> String {
    let name = name.to_string().trim_start_matches("r#").to_owned();
    let mut snake = String::new();
    for (at, letter) in name.char_indices() {
        if is_variant && at > 0 && letter.is_uppercase() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    match rule {
        None => name,
        Some("lowercase") => name.to_ascii_lowercase(),
        Some("snake_case") => snake,
        Some("kebab-case") => snake.replace('_', "-"),
        Some("camelCase") => {
            let mut words = snake.split('_').filter(|word| !word.is_empty());
            let first = words.next().unwrap_or_default().to_owned();
            words.fold(first, |text, word| {
                text + &word[..1].to_ascii_uppercase() + &word[1..]
            })
        }
        Some(other) => panic!("this test does not understand rename_all = \"{other}\" yet"),
    }
}

/// Formats a type without module paths, lifetimes, references and boxes, none of which affect the bytes.
fn type_text(of: &Type) -> String {
    let list = |types: Vec<&Type>| types.into_iter().map(type_text).collect::<Vec<_>>().join(", ");
    match of {
        Type::Path(path) => {
            let last = path.path.segments.last().expect("a path has a segment");
            let PathArguments::AngleBracketed(generics) = &last.arguments else {
                return last.ident.to_string();
            };
            let types = generics.args.iter().filter_map(|argument| match argument {
                GenericArgument::Type(inner) => Some(inner),
                _ => None,
            });
            match list(types.collect()) {
                inner if last.ident == "Box" => inner,
                inner if inner.is_empty() => last.ident.to_string(),
                inner => format!("{}<{inner}>", last.ident),
            }
        }
        Type::Reference(reference) => type_text(&reference.elem),
        Type::Tuple(tuple) => format!("({})", list(tuple.elems.iter().collect())),
        Type::Slice(slice) => format!("[{}]", type_text(&slice.elem)),
        other => other.to_token_stream().to_string(),
    }
}
