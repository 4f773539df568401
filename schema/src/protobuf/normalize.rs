//! Normalizes a syntax tree: sorts its parts, qualifies names and folds map entries into `map<>`.
//!
//! Messages keep their order, because records refer to them by index.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::ast::{
    self, Block, Constant, Definitions, Field, File, Label, Message, OptionEntry, Reservation,
    Syntax, Type,
};
use super::scalar::Scalar;
use super::symbols::{Definition, SymbolId};
use super::tables::{Kind, Tables};
use crate::error::SchemaError;
use crate::limits::SCHEMA_BYTES;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Storage,
    /// Also drops each `json_name` that is the default.
    Lookup,
    /// Also drops the custom options, which reading a descriptor loses.
    DescriptorLookup,
}

pub(super) fn normalize(
    file: &File,
    tables: &Tables,
    purpose: Purpose,
) -> Result<File, SchemaError> {
    let (mut file, scope) = (file.clone(), tables.package);
    // Lookups compare both sides in today's spelling.
    file.has_legacy_spelling &= purpose == Purpose::Storage;
    let has_legacy_spelling = file.has_legacy_spelling;
    let mut normalizer = Normalizer { tables, purpose, has_legacy_spelling, name_bytes: 0 };
    file.syntax.take_if(|syntax| *syntax == Syntax::Proto2);
    for imports in [&mut file.imports, &mut file.public_imports, &mut file.option_imports] {
        imports.sort();
        imports.dedup();
    }
    normalizer.options(&mut file.options, scope)?;
    normalizer.definitions(&mut file.definitions, scope)?;
    for service in &mut file.services {
        normalizer.options(&mut service.options, scope)?;
        for method in &mut service.methods {
            normalizer.qualify(&mut method.input.name, scope)?;
            normalizer.qualify(&mut method.output.name, scope)?;
            normalizer.options(&mut method.options, scope)?;
        }
    }
    Ok(file)
}

struct Normalizer<'a> {
    tables: &'a Tables,
    purpose: Purpose,
    has_legacy_spelling: bool,
    /// Full names can be far longer than the names that they replace, so their total is limited.
    name_bytes: usize,
}

impl Normalizer<'_> {
    fn definitions(
        &mut self,
        definitions: &mut Definitions,
        scope: SymbolId,
    ) -> Result<(), SchemaError> {
        for message in &mut definitions.messages {
            self.message(message, scope)?;
        }
        for enumeration in &mut definitions.enums {
            sort_reservations(&mut enumeration.reserved);
            self.options(&mut enumeration.options, scope)?;
            enumeration.values.sort_by(|a, b| (a.number, &a.name).cmp(&(b.number, &b.name)));
            for value in &mut enumeration.values {
                self.options(&mut value.options, scope)?;
            }
        }
        let mut extensions: BTreeMap<String, Vec<Field>> = BTreeMap::new();
        for mut extend in mem::take(&mut definitions.extends) {
            self.qualify(&mut extend.name, scope)?;
            extensions.entry(extend.name).or_default().extend(extend.fields);
        }
        for (name, mut fields) in extensions {
            self.fields(&mut fields, scope)?;
            definitions.extends.push(Block { name, fields, options: Vec::new() });
        }
        Ok(())
    }

    fn message(&mut self, message: &mut Message, outer: SymbolId) -> Result<(), SchemaError> {
        let scope = self.tables.symbols.child(outer, &message.name).unwrap_or(outer);
        self.fold_maps(message, scope);
        sort_reservations(&mut message.reserved);
        sort_reservations(&mut message.extensions);
        self.options(&mut message.options, scope)?;
        self.fields(&mut message.fields, scope)?;
        let declared = message.oneofs.len();
        message.oneofs.retain(|oneof| !oneof.fields.is_empty());
        message.dropped_oneofs =
            self.purpose == Purpose::Storage && message.oneofs.len() < declared;
        for oneof in &mut message.oneofs {
            self.options(&mut oneof.options, scope)?;
            self.fields(&mut oneof.fields, scope)?;
        }
        message.oneofs.sort_by_key(|oneof| oneof.fields.first().map(|field| field.number));
        self.definitions(&mut message.definitions, scope)
    }

    fn fold_maps(&self, message: &mut Message, scope: SymbolId) {
        let nested = &mut message.definitions.messages;
        let symbol = |message: &Message| self.tables.symbols.child(scope, &message.name);
        let entries: BTreeMap<_, _> =
            nested.iter().filter_map(|entry| symbol(entry).zip(entry.as_map_entry())).collect();
        let mut folded = BTreeSet::new();
        for field in &mut message.fields {
            if let (Some(Label::Repeated), Type::Named(name)) = (field.label, &field.ty)
                && let Kind::Message(id) = self.tables.resolve(scope, name)
                && let entry = &self.tables.messages[id]
                && entry.uses == 1
                && let Some(&(key, value)) = entries.get(&entry.symbol)
            {
                (field.label, field.ty) = (None, Type::Map(key, value.clone().into()));
                folded.insert(Some(entry.symbol));
            }
        }
        nested.retain(|message| !folded.contains(&symbol(message)));
    }

    fn fields(&mut self, fields: &mut [Field], scope: SymbolId) -> Result<(), SchemaError> {
        fields.sort_by_key(|field| field.number);
        for field in fields {
            self.field_type(&mut field.ty, scope)?;
            if let Some(default) = &mut field.default
                && !matches!(field.ty, Type::Scalar(Scalar::String | Scalar::Bytes))
            {
                normalize_number(default, self.has_legacy_spelling);
            }
            if self.purpose != Purpose::Storage
                && field.json_name == Some(field.default_json_name())
            {
                field.json_name = None;
            }
            // `default` and `json_name` are sorted together with the real options.
            field.options = field.all_options();
            (field.default, field.json_name) = (None, None);
            self.options(&mut field.options, scope)?;
        }
        Ok(())
    }

    fn field_type(&mut self, ty: &mut Type, scope: SymbolId) -> Result<(), SchemaError> {
        match ty {
            Type::Scalar(_) => Ok(()),
            Type::Named(name) => self.qualify(name, scope),
            Type::Map(_, value) => self.field_type(value, scope),
            Type::Group(group) => self.message(group, scope),
        }
    }

    fn qualify(&mut self, name: &mut String, scope: SymbolId) -> Result<(), SchemaError> {
        if let Some(symbol) = self.tables.symbols.resolve_type(scope, name) {
            *name = format!(".{}", self.full_name(symbol)?);
        }
        Ok(())
    }

    fn full_name(&mut self, symbol: SymbolId) -> Result<String, SchemaError> {
        let name = self.tables.symbols.full_name(symbol);
        self.name_bytes += name.len();
        if self.name_bytes > SCHEMA_BYTES {
            return Err(SchemaError::invalid(format!(
                "the normalized schema has more than {SCHEMA_BYTES} bytes"
            )));
        }
        Ok(name)
    }

    /// The parts of a declared extension are merged into one value. Other options are only sorted.
    fn options(
        &mut self,
        options: &mut Vec<OptionEntry>,
        scope: SymbolId,
    ) -> Result<(), SchemaError> {
        let symbols = &self.tables.symbols;
        let mut parts = Vec::new();
        for mut option in mem::take(options) {
            let extension = option.extension_name();
            if let Some(symbol) = extension.and_then(|name| symbols.resolve_extension(scope, name))
            {
                option.name = format!("({})", self.full_name(symbol)?);
                if symbols.definition(symbol) == (Definition::Extension { repeated: false }) {
                    parts.push((option.name.clone(), option));
                    continue;
                }
            }
            if self.tables.is_edition && option.name == "features" {
                parts.push((option.name.clone(), option));
                continue;
            }
            options.push(option);
        }
        for (name, values) in ast::group_by_key(parts) {
            options.push(OptionEntry::new(&name, Constant::merge(values)));
        }
        if self.purpose == Purpose::DescriptorLookup {
            options.retain_mut(keep_standard_part);
        }
        for option in options.iter_mut().filter(|option| option.name != "default") {
            normalize_constant(&mut option.value, self.has_legacy_spelling);
        }
        options
            .sort_by(|a, b| a.name.trim_matches(['(', ')']).cmp(b.name.trim_matches(['(', ')'])));
        Ok(())
    }
}

/// Removes what a descriptor loses of an option, and returns whether anything is left.
fn keep_standard_part(option: &mut OptionEntry) -> bool {
    if let ("features", Constant::Message(members)) = (option.name.as_str(), &mut option.value) {
        members.retain(|(name, _)| !name.starts_with('['));
        return !members.is_empty();
    }
    option
        .extension_name()
        .is_none_or(|name| name.starts_with("confluent.") && name.ends_with("_meta"))
}

/// Gives each item a statement of its own, numbers first.
fn sort_reservations(statements: &mut Vec<Vec<Reservation>>) {
    let mut items = statements.concat();
    for item in &mut items {
        if let Reservation::Numbers(first, last) = item {
            last.take_if(|last| last == first);
        }
    }
    items.sort();
    *statements = items.into_iter().map(|item| vec![item]).collect();
}

fn normalize_constant(constant: &mut Constant, has_legacy_spelling: bool) {
    match constant {
        Constant::Word(word) => normalize_number(word, has_legacy_spelling),
        Constant::String(_) => {}
        Constant::List(items) => {
            items.iter_mut().for_each(|item| normalize_constant(item, has_legacy_spelling));
            // `tags: ["a"]` and `tags: "a"` mean the same.
            if items.len() == 1 {
                *constant = items.remove(0);
            }
        }
        Constant::Message(members) => {
            members
                .retain(|(_, value)| !matches!(value, Constant::List(items) if items.is_empty()));
            for (key, value) in members.iter_mut() {
                // `(.a.b)` is valid in an option's name, but `[.a.b]` is not in its value.
                if key.starts_with("[.") && !has_legacy_spelling {
                    key.remove(1);
                }
                normalize_constant(value, has_legacy_spelling);
            }
            members.sort_by(|a, b| a.0.cmp(&b.0));
        }
    }
}

/// Rewrites a number in decimal, without needless digits. Other words stay as they are.
fn normalize_number(word: &mut String, has_legacy_spelling: bool) {
    let (sign, digits) = word.split_at(usize::from(word.starts_with('-')));
    let integer = match digits.as_bytes() {
        [b'0', b'x' | b'X', ..] => u128::from_str_radix(&digits[2..], 16),
        [b'0', ..] => u128::from_str_radix(digits, 8),
        _ => digits.parse(),
    };
    *word = match (integer, word.parse::<f64>()) {
        (Ok(integer), _) => format!("{sign}{integer}"),
        (_, Ok(float)) if float == 0.0 || (1e-20..1e20).contains(&float.abs()) => float.to_string(),
        (_, Ok(float)) if float.is_finite() => format!("{float:E}"),
        _ => return,
    };
    // `protoc` reads digits alone as an integer, which must fit in 64 bits.
    if let Ok(integer) = word.parse::<i128>()
        && !(i128::from(i64::MIN)..=i128::from(u64::MAX)).contains(&integer)
        && !has_legacy_spelling
    {
        *word = format!("{:E}", integer as f64);
    }
}
