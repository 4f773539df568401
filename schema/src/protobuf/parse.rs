//! Parses `.proto` text into a syntax tree.
//!
//! It accepts what Confluent's registry accepts, which is more than `protoc` does: field numbers and names
//! may repeat, and numbers may be out of range or reserved.

use super::ast::{
    Block, Constant, Definitions, Enum, EnumValue, FIELD_NUMBER_MAX, Field, File, Label, Message,
    Method, MethodType, Reservation, Service, Syntax, Type, VISIBILITIES,
};
use super::lexer::{Dialect, Lexer};
use super::option_syntax;
use super::scalar::Scalar;
use crate::error::SchemaError;

pub(super) fn parse(text: &str, dialect: Dialect) -> Result<File, SchemaError> {
    let mut lexer = Lexer::new(text);
    lexer.decodes_utf8 = dialect == Dialect::Protoc;
    let mut syntax = None;
    if lexer.keyword("edition") {
        lexer.require(b'=')?;
        syntax = Some(Syntax::from_edition(&lexer.string()?).map_err(|error| lexer.error(error))?);
        lexer.require(b';')?;
    } else if lexer.keyword("syntax") {
        lexer.require(b'=')?;
        syntax = Some(Syntax::from_name(&lexer.string()?).map_err(|error| lexer.error(error))?);
        lexer.require(b';')?;
    }
    Parser { lexer, syntax }.file()
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    syntax: Option<Syntax>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Parent {
    Message,
    Oneof,
    Extend,
}

impl Parser<'_> {
    fn edition(&self) -> Option<&'static str> {
        self.syntax.and_then(Syntax::edition)
    }

    fn file(&mut self) -> Result<File, SchemaError> {
        let mut file = File { syntax: self.syntax, ..File::default() };
        while self.lexer.peek().is_some() {
            if self.lexer.keyword("package") {
                file.package = self.lexer.dotted_name()?;
                self.lexer.descend(file.package.matches('.').count())?;
                self.lexer.require(b';')?;
            } else if self.lexer.keyword("import") {
                if self.lexer.keyword("public") {
                    file.public_imports.push(self.lexer.string()?);
                } else if self.edition() >= Some("2024") && self.lexer.keyword("option") {
                    file.option_imports.push(self.lexer.string()?);
                } else if self.lexer.keyword("weak") {
                    // The stored text has no weak imports.
                    self.lexer.string()?;
                } else {
                    file.imports.push(self.lexer.string()?);
                }
                self.lexer.require(b';')?;
            } else if self.lexer.keyword("option") {
                file.options.push(option_syntax::statement(&mut self.lexer)?);
            } else if self.lexer.keyword("service") {
                file.services.push(self.service()?);
            } else if !self.lexer.take(b';') && !self.definition(&mut file.definitions, 0)? {
                let keywords = "message, enum, import, package, option, service or extend";
                return Err(self.lexer.expected(keywords));
            }
        }
        Ok(file)
    }

    /// Returns whether a definition came next.
    fn definition(&mut self, into: &mut Definitions, depth: usize) -> Result<bool, SchemaError> {
        let visibility = self.visibility();
        if self.lexer.keyword("message") {
            let name = self.lexer.name()?;
            into.messages.push(Message { visibility, ..self.message(name, depth)? });
        } else if self.lexer.keyword("enum") {
            into.enums.push(Enum { visibility, ..self.enumeration()? });
        } else if self.lexer.keyword("extend") {
            let name = self.lexer.dotted_name()?;
            into.extends.push(self.block(name, Parent::Extend, depth)?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Looks ahead, because a field's type can have the same name as the keyword.
    fn visibility(&mut self) -> Option<&'static str> {
        self.edition().filter(|year| *year >= "2024")?;
        let mut ahead = self.lexer.clone();
        let word = VISIBILITIES.into_iter().find(|word| ahead.keyword(word))?;
        ((ahead.keyword("message") || ahead.keyword("enum")) && self.lexer.keyword(word))
            .then_some(word)
    }

    fn message(&mut self, name: String, depth: usize) -> Result<Message, SchemaError> {
        let depth = self.lexer.descend(depth)?;
        let mut message = Message { name, ..Message::default() };
        self.lexer.require(b'{')?;
        while self.lexer.in_block()? {
            if self.lexer.keyword("option") {
                message.options.push(option_syntax::statement(&mut self.lexer)?);
            } else if self.lexer.keyword("reserved") {
                message.reserved.push(self.reservations()?);
            } else if self.lexer.keyword("extensions") {
                message.extensions.push(self.reservations()?);
            } else if self.lexer.keyword("oneof") {
                let name = self.lexer.name()?;
                message.oneofs.push(self.block(name, Parent::Oneof, depth)?);
            } else if !self.definition(&mut message.definitions, depth)? {
                message.fields.push(self.field(Parent::Message, depth)?);
            }
        }
        Ok(message)
    }

    fn block(&mut self, name: String, kind: Parent, depth: usize) -> Result<Block, SchemaError> {
        let mut block = Block { name, ..Block::default() };
        self.lexer.require(b'{')?;
        while self.lexer.in_block()? {
            if kind == Parent::Oneof && self.lexer.keyword("option") {
                block.options.push(option_syntax::statement(&mut self.lexer)?);
            } else {
                block.fields.push(self.field(kind, depth)?);
            }
        }
        Ok(block)
    }

    fn field(&mut self, parent: Parent, depth: usize) -> Result<Field, SchemaError> {
        let label = Label::ALL.into_iter().find(|label| self.lexer.keyword(label.name()));
        let ty = self.field_type(0)?;
        let name = self.lexer.name()?;
        if let Some(problem) = self.label_problem(label, &ty, parent) {
            return Err(self.lexer.error(format_args!("field {name} {problem}")));
        }
        self.lexer.require(b'=')?;
        let mut field = Field { label, ..Field::new(ty, &name, self.lexer.integer()?) };
        field.escapes_default =
            self.lexer.decodes_utf8 && matches!(field.ty, Type::Scalar(Scalar::Bytes));
        let mut bytewise = self.lexer.clone();
        let mut options = option_syntax::bracketed(&mut self.lexer)?;
        if field.escapes_default {
            // The default is not text, unlike the other options.
            bytewise.decodes_utf8 = false;
            let pairs = options.iter_mut().zip(option_syntax::bracketed(&mut bytewise)?);
            pairs.filter(|(_, raw)| raw.name == "default").for_each(|(option, raw)| *option = raw);
        }
        for option in options {
            let text = match &option.value {
                Constant::Word(text) | Constant::String(text) if option.path.is_empty() => {
                    Some(text)
                }
                _ => None,
            };
            match (option.name.as_str(), text) {
                ("default", Some(text)) => field.default = Some(text.clone()),
                ("json_name", Some(text)) => field.json_name = Some(text.clone()),
                _ => field.options.push(option),
            }
        }
        if self.lexer.peek() == Some(b'{') && matches!(&field.ty, Type::Named(ty) if ty == "group")
        {
            field.ty = Type::Group(self.message(name, depth)?.into());
        } else {
            self.lexer.require(b';')?;
        }
        Ok(field)
    }

    fn label_problem(
        &self,
        label: Option<Label>,
        ty: &Type,
        parent: Parent,
    ) -> Option<&'static str> {
        let proto3 = self.syntax == Some(Syntax::Proto3);
        match label {
            _ if parent == Parent::Oneof => label.map(|_| "is in a oneof and cannot have a label"),
            _ if matches!(ty, Type::Map(..)) => label.map(|_| "is a map and cannot have a label"),
            Some(Label::Optional | Label::Required) if self.edition().is_some() => {
                Some("cannot have this label in an edition: use features.field_presence")
            }
            Some(Label::Required) if proto3 => Some("cannot be required in proto3"),
            None if !proto3 && self.edition().is_none() => Some(
                "must be optional, required or repeated, unless the file has syntax = \"proto3\"",
            ),
            _ => None,
        }
    }

    fn field_type(&mut self, depth: usize) -> Result<Type, SchemaError> {
        let name = self.lexer.dotted_name()?;
        if name != "map" || !self.lexer.take(b'<') {
            return Ok(Scalar::from_name(&name).map_or(Type::Named(name), Type::Scalar));
        }
        let key = Scalar::from_name(self.lexer.word("a key type")?)
            .filter(|key| key.is_map_key())
            .ok_or_else(|| self.lexer.error("a map's key must be an integer, bool or string"))?;
        self.lexer.require(b',')?;
        let value = self.field_type(self.lexer.descend(depth)?)?;
        self.lexer.require(b'>')?;
        Ok(Type::Map(key, value.into()))
    }

    fn reservations(&mut self) -> Result<Vec<Reservation>, SchemaError> {
        let mut items = vec![self.reservation()?];
        while self.lexer.take(b',') {
            items.push(self.reservation()?);
        }
        // The options of an extension range only instruct the compiler.
        option_syntax::bracketed(&mut self.lexer)?;
        self.lexer.require(b';')?;
        Ok(items)
    }

    fn reservation(&mut self) -> Result<Reservation, SchemaError> {
        if self.lexer.at_string() {
            return self.lexer.string().map(Reservation::Name);
        }
        if self.edition().is_some()
            && self.lexer.peek().is_some_and(|next| next.is_ascii_alphabetic() || next == b'_')
        {
            return self.lexer.name().map(Reservation::Name);
        }
        let first = self.lexer.integer()?;
        if !self.lexer.keyword("to") {
            return Ok(Reservation::Numbers(first, None));
        }
        let last =
            if self.lexer.keyword("max") { FIELD_NUMBER_MAX } else { self.lexer.integer()? };
        Ok(Reservation::Numbers(
            first,
            Some(if last == i32::MAX { FIELD_NUMBER_MAX } else { last }),
        ))
    }

    fn enumeration(&mut self) -> Result<Enum, SchemaError> {
        let mut enumeration = Enum { name: self.lexer.name()?, ..Enum::default() };
        self.lexer.require(b'{')?;
        while self.lexer.in_block()? {
            if self.lexer.keyword("option") {
                enumeration.options.push(option_syntax::statement(&mut self.lexer)?);
            } else if self.lexer.keyword("reserved") {
                enumeration.reserved.push(self.reservations()?);
            } else {
                let name = self.lexer.name()?;
                self.lexer.require(b'=')?;
                let number = self.lexer.integer()?;
                let options = option_syntax::bracketed(&mut self.lexer)?;
                self.lexer.require(b';')?;
                enumeration.values.push(EnumValue { name, number, options });
            }
        }
        Ok(enumeration)
    }

    fn service(&mut self) -> Result<Service, SchemaError> {
        let mut service = Service { name: self.lexer.name()?, ..Service::default() };
        self.lexer.require(b'{')?;
        while self.lexer.in_block()? {
            if self.lexer.keyword("option") {
                service.options.push(option_syntax::statement(&mut self.lexer)?);
            } else {
                service.methods.push(self.method()?);
            }
        }
        Ok(service)
    }

    fn method(&mut self) -> Result<Method, SchemaError> {
        self.require_keyword("rpc")?;
        let name = self.lexer.name()?;
        let input = self.method_type()?;
        self.require_keyword("returns")?;
        let output = self.method_type()?;
        let mut options = Vec::new();
        if self.lexer.take(b'{') {
            while self.lexer.in_block()? {
                self.require_keyword("option")?;
                options.push(option_syntax::statement(&mut self.lexer)?);
            }
        } else {
            self.lexer.require(b';')?;
        }
        Ok(Method { name, input, output, options })
    }

    fn method_type(&mut self) -> Result<MethodType, SchemaError> {
        self.lexer.require(b'(')?;
        let streaming = self.lexer.keyword("stream");
        let name = self.lexer.dotted_name()?;
        self.lexer.require(b')')?;
        Ok(MethodType { name, streaming })
    }

    fn require_keyword(&mut self, keyword: &str) -> Result<(), SchemaError> {
        if self.lexer.keyword(keyword) { Ok(()) } else { Err(self.lexer.expected(keyword)) }
    }
}
