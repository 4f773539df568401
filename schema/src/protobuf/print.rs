//! Prints a syntax tree as the text that Confluent's registry stores.
//!
//! Schema ids depend on every byte, including the indentation of empty lines, so the layout must not change.

use std::fmt::Write;

use super::ast::{
    Block, Constant, Definitions, Enum, FIELD_NUMBER_MAX, Field, File, Message, Method, MethodType,
    OptionEntry, Reservation, Service, Syntax, Type,
};
use super::lexer::{self, ESCAPES};
use crate::error::SchemaError;

/// What a descriptor has for `max` in the extensions of a message set.
const MESSAGE_SET_MAX: i32 = i32::MAX - 1;
use crate::limits::SCHEMA_BYTES;

/// Fails if the text would be too long to be parsed again.
pub(super) fn print(file: &File) -> Result<String, SchemaError> {
    let mut printer =
        Printer { has_legacy_spelling: file.has_legacy_spelling, ..Printer::default() };
    printer.file(file);
    match printer.bytes {
        ..=SCHEMA_BYTES => Ok(printer.out),
        bytes => Err(SchemaError::TooLarge { bytes, limit: SCHEMA_BYTES }),
    }
}

#[derive(Default)]
struct Printer {
    out: String,
    /// The length of the whole text. `out` stops growing at the limit.
    bytes: usize,
    indent: usize,
    at_line_start: bool,
    is_edition: bool,
    has_legacy_spelling: bool,
}

impl Printer {
    /// `text` may have a line break only at its end.
    fn put(&mut self, text: &str) {
        let spaces = if self.at_line_start { self.indent } else { 0 };
        self.at_line_start = text.ends_with('\n');
        self.bytes += spaces + text.len();
        if self.bytes <= SCHEMA_BYTES {
            // Writing to a string cannot fail.
            let _ = write!(self.out, "{:spaces$}{text}", "");
        }
    }

    fn indented<T>(&mut self, items: impl IntoIterator<Item = T>, print: impl Fn(&mut Self, T)) {
        self.indent += 2;
        items.into_iter().for_each(|item| print(self, item));
        self.indent -= 2;
    }

    /// A line break and the indented items, or nothing if there are none.
    fn section<T>(&mut self, items: impl IntoIterator<Item = T>, print: impl Fn(&mut Self, T)) {
        let mut items = items.into_iter().peekable();
        if items.peek().is_some() {
            self.put("\n");
            self.indented(items, print);
        }
    }

    /// The line break in front of a section with this many items.
    fn separator(&mut self, items: usize) {
        if items > 0 {
            self.put("\n");
        }
    }

    fn list<T>(&mut self, [open, close]: [&str; 2], items: &[T], print: impl Fn(&mut Self, &T)) {
        self.put(open);
        self.put("\n");
        self.indented(items.iter().enumerate(), |printer, (index, item)| {
            print(printer, item);
            printer.put(if index + 1 < items.len() { ",\n" } else { "\n" });
        });
        self.put(close);
    }

    fn file(&mut self, file: &File) {
        if let Some(Syntax::Edition(year)) = file.syntax {
            self.is_edition = true;
            self.put(&format!("edition = \"{year}\";\n"));
        } else if let Some(syntax) = file.syntax {
            self.put(&format!("syntax = \"{}\";\n", syntax.name()));
        }
        if !file.package.is_empty() {
            self.put(&format!("package {};\n", file.package));
        }
        self.separator(file.imports.len() + file.public_imports.len() + file.option_imports.len());
        for (keyword, paths) in [
            ("import", &file.imports),
            ("import public", &file.public_imports),
            ("import option", &file.option_imports),
        ] {
            paths.iter().for_each(|path| self.put(&format!("{keyword} {};\n", self.quote(path))));
        }
        self.separator(file.options.len());
        file.options.iter().for_each(|option| self.option_statement(option));
        let Definitions { messages, enums, extends } = &file.definitions;
        self.separator(messages.len() + enums.len());
        messages.iter().for_each(|message| self.message(message));
        enums.iter().for_each(|enumeration| self.enumeration(enumeration));
        self.separator(extends.len());
        extends.iter().for_each(|extend| self.block("extend", extend));
        self.separator(file.services.len());
        file.services.iter().for_each(|service| self.service(service));
    }

    fn visibility(&mut self, visibility: Option<&str>) {
        if let Some(keyword) = visibility {
            self.put(&format!("{keyword} "));
        }
    }

    fn message(&mut self, message: &Message) {
        self.visibility(message.visibility);
        self.put(&format!("message {}", message.name));
        self.message_body(message);
    }

    fn message_body(&mut self, message: &Message) {
        let Definitions { messages, enums, extends } = &message.definitions;
        self.put(" {");
        self.section(&message.reserved, |printer, items| {
            printer.reservations("reserved", items, None)
        });
        self.section(&message.options, Self::option_statement);
        self.section(message.fields.iter().filter(|field| !field.is_group()), Self::field);
        self.separator(message.oneofs.len() + usize::from(message.dropped_oneofs));
        self.indented(&message.oneofs, |printer, oneof| printer.block("oneof", oneof));
        self.section(message.fields.iter().filter(|field| field.is_group()), Self::field);
        self.section(&message.extensions, |printer, items| {
            printer.reservations("extensions", items, None)
        });
        self.section(extends, |printer, extend| printer.block("extend", extend));
        self.separator(messages.len() + enums.len());
        self.indented(messages, Self::message);
        self.indented(enums, Self::enumeration);
        self.put("}\n");
    }

    fn block(&mut self, keyword: &str, block: &Block) {
        self.put(&format!("{keyword} {} {{", block.name));
        self.section(&block.options, Self::option_statement);
        self.section(block.fields.iter().filter(|field| !field.is_group()), Self::field);
        self.section(block.fields.iter().filter(|field| field.is_group()), Self::field);
        self.put("}\n");
    }

    fn field(&mut self, field: &Field) {
        if let Some(label) = field.label {
            self.put(&format!("{} ", label.name()));
        }
        self.put(&format!("{} {} = {}", field.ty, field.name, field.number));
        self.bracketed_options(&field.all_options());
        match &field.ty {
            Type::Group(group) => self.message_body(group),
            _ => self.put(";\n"),
        }
    }

    /// `highest` is an enum's highest number. Its `max` is above that of fields, and would include it.
    fn reservations(&mut self, keyword: &str, items: &[Reservation], highest: Option<i32>) {
        let is_max = |first: i32, last: i32| match last {
            ..FIELD_NUMBER_MAX => false,
            _ if self.has_legacy_spelling => true,
            FIELD_NUMBER_MAX => first > last || highest <= Some(last),
            MESSAGE_SET_MAX => keyword == "extensions",
            _ => last == i32::MAX,
        };
        let is_edition = self.is_edition;
        let items = items.iter().map(|item| match item {
            Reservation::Numbers(number, None) => number.to_string(),
            Reservation::Numbers(first, Some(last)) if is_max(*first, *last) => {
                format!("{first} to max")
            }
            Reservation::Numbers(first, Some(last)) => format!("{first} to {last}"),
            Reservation::Name(name) if is_edition && lexer::is_identifier(name) => name.clone(),
            Reservation::Name(name) => self.quote(name),
        });
        self.put(&format!("{keyword} {};\n", items.collect::<Vec<_>>().join(", ")));
    }

    fn enumeration(&mut self, Enum { visibility, name, reserved, options, values }: &Enum) {
        self.visibility(*visibility);
        self.put(&format!("enum {name} {{"));
        self.separator(reserved.len() + options.len() + values.len());
        let starts = reserved.iter().flatten().filter_map(|item| match item {
            Reservation::Numbers(first, _) => Some(*first),
            Reservation::Name(_) => None,
        });
        let highest = starts.chain(values.iter().map(|value| value.number)).max();
        self.indented(reserved, |printer, items| printer.reservations("reserved", items, highest));
        self.indented(options, Self::option_statement);
        self.indented(values, |printer, value| {
            printer.put(&format!("{} = {}", value.name, value.number));
            printer.bracketed_options(&value.options);
            printer.put(";\n");
        });
        self.put("}\n");
    }

    fn service(&mut self, service: &Service) {
        self.put(&format!("service {} {{", service.name));
        self.section(&service.options, Self::option_statement);
        self.section(&service.methods, Self::method);
        self.put("}\n");
    }

    fn method(&mut self, Method { name, input, output, options }: &Method) {
        let text = |ty: &MethodType| [if ty.streaming { "stream " } else { "" }, &ty.name].concat();
        self.put(&format!("rpc {name} ({}) returns ({})", text(input), text(output)));
        if !options.is_empty() {
            self.put(" {");
            self.section(options, Self::option_statement);
            self.put("}");
        }
        self.put(";\n");
    }

    fn bracketed_options(&mut self, options: &[OptionEntry]) {
        match options {
            [] => {}
            [option] => {
                self.put(" [");
                self.option(option);
                self.put("]");
            }
            _ => self.list([" [", "]"], options, Self::option),
        }
    }

    fn option_statement(&mut self, option: &OptionEntry) {
        self.put("option ");
        self.option(option);
        self.put(";\n");
    }

    fn option(&mut self, option: &OptionEntry) {
        self.put(&option.name);
        option.path.iter().for_each(|part| self.put(&format!(".{part}")));
        self.put(" = ");
        self.constant(&option.value);
    }

    fn constant(&mut self, constant: &Constant) {
        match constant {
            Constant::Word(word) => self.put(word),
            Constant::String(text) => self.put(&self.quote(text)),
            Constant::List(items) => self.list(["[", "]"], items, Self::constant),
            Constant::Message(members) => {
                self.list(["{", "}"], members, |printer, (key, value)| {
                    printer.put(&format!("{key}: "));
                    printer.constant(value);
                })
            }
        }
    }

    fn quote(&self, text: &str) -> String {
        let mut quoted = String::from('"');
        for character in text.chars() {
            match ESCAPES.iter().find(|escape| escape.1 == character) {
                Some((letter, _)) => quoted.extend(['\\', *letter]),
                // `protoc` takes a NUL for the end of the file.
                None if character == '\0' && !self.has_legacy_spelling => quoted.push_str("\\000"),
                None => quoted.push(character),
            }
        }
        quoted + "\""
    }
}
