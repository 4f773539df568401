//! Protobuf schemas, as `.proto` text or as a descriptor in base64.
//!
//! The syntax tree (`ast`) determines the stored text. `link` turns it and its imports into `tables`, which
//! payloads and compatibility checks use. No Protobuf library is involved: registries hold text that `protoc`
//! refuses, and a schema's id depends on details that a descriptor does not keep.

mod ast;
mod binary;
mod builtin;
mod compatibility;
mod decode;
mod describe;
mod descriptor;
mod encode;
mod example;
mod features;
mod indexes;
mod lexer;
mod link;
mod normalize;
mod option_syntax;
mod parse;
mod print;
mod scalar;
mod symbols;
mod tables;
mod validate;
mod well_known;

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::description::{Description, TypeId};
use crate::error::{Incompatibility, PayloadError, SchemaError};
use crate::json::Json;
use crate::options::{Import, Strictness};
use crate::value::Value;
use crate::visitor::Visitor;
use lexer::Dialect;
use normalize::Purpose;

#[derive(Debug)]
pub(crate) struct ProtobufSchema {
    file: ast::File,
    text: String,
    tables: tables::Tables,
    is_descriptor: bool,
}

impl ProtobufSchema {
    pub(crate) fn parse(
        text: &str,
        imports: &[Import<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        let source = read_file(text, Dialect::Protoc)?;
        if strictness == Strictness::New {
            check_line_endings(text, &source.file)?;
        }
        Self::link(source, imports, strictness)
    }

    pub(crate) fn legacy_forms(&self, text: &str, imports: &[Import<'_>]) -> Vec<Self> {
        let same_reading = Source { file: self.file.clone(), is_descriptor: self.is_descriptor };
        let (mut forms, mut previous) = (Vec::new(), None);
        for mut source in read_file(text, Dialect::Legacy).into_iter().chain([same_reading]) {
            source.file.has_legacy_spelling = true;
            let printed = print::print(&source.file).ok();
            if printed == previous {
                continue;
            }
            let normalized = || {
                print::print(&normalize::normalize(&source.file, &self.tables, Purpose::Storage)?)
            };
            if printed.as_ref() != Some(&self.text)
                || normalized().ok() != self.normalized_text().ok()
            {
                forms.extend(Self::link(source, imports, Strictness::Stored).ok());
            }
            previous = printed;
        }
        forms
    }

    fn link(
        Source { file, is_descriptor }: Source,
        imports: &[Import<'_>],
        strictness: Strictness,
    ) -> Result<Self, SchemaError> {
        let text = print::print(&file)?;
        let mut imported = Vec::new();
        for Import { name, text } in imports.iter().filter(|i| !builtin::replaces(i.name)) {
            let source = read_file(text, Dialect::Protoc).map_err(|error| {
                SchemaError::invalid(format!("in the reference {name:.200}: {error}"))
            })?;
            imported.push(source.file);
        }
        let tables = link::link(&file, &imported, strictness)?;
        Ok(Self { file, text, tables, is_descriptor })
    }

    pub(crate) fn text(&self) -> String {
        self.text.clone()
    }

    pub(crate) fn normalized_text(&self) -> Result<String, SchemaError> {
        print::print(&normalize::normalize(&self.file, &self.tables, Purpose::Storage)?)
    }

    pub(crate) fn lookup_text(&self) -> String {
        self.text_for(Purpose::Lookup)
    }

    pub(crate) fn descriptor_lookup_text(&self) -> String {
        self.text_for(Purpose::DescriptorLookup)
    }

    pub(crate) fn has_edition(&self) -> bool {
        self.tables.is_edition
    }

    pub(crate) fn is_descriptor(&self) -> bool {
        self.is_descriptor
    }

    fn text_for(&self, purpose: Purpose) -> String {
        normalize::normalize(&self.file, &self.tables, purpose)
            .and_then(|file| print::print(&file))
            .unwrap_or_else(|_| self.text())
    }

    pub(crate) fn formatted_text(&self, form: &str) -> Option<Result<String, SchemaError>> {
        form.eq_ignore_ascii_case("serialized")
            .then(|| Ok(BASE64_STANDARD.encode(descriptor::write(&self.file, &self.tables)?)))
    }

    pub(crate) fn incompatibilities(
        &self,
        writer: &Self,
    ) -> Result<Vec<Incompatibility>, SchemaError> {
        compatibility::compare(&self.tables, &writer.tables)
    }

    pub(crate) fn record_name(&self, message: &[u32]) -> Option<String> {
        Some(self.tables.name(indexes::find(&self.tables, message).ok()?))
    }

    pub(crate) fn messages(&self) -> Vec<(String, Vec<u32>)> {
        indexes::list(&self.tables)
    }

    pub(crate) fn validate(&self, message: &[u32], payload: &[u8]) -> Result<(), PayloadError> {
        let message = indexes::find_for_payload(&self.tables, message, payload)?;
        validate::validate(&self.tables, message, payload)
    }

    pub(crate) fn unchecked(&self) -> Vec<String> {
        let fields = self.tables.messages.iter().flat_map(|message| &message.fields);
        let unresolved = fields.filter(|field| field.kind == tables::Kind::Unresolved);
        let mut rules: Vec<_> = unresolved
            .map(|field| format!("the field {}, whose type is not defined", field.name))
            .collect();
        // The files of protovalidate and protoc-gen-validate.
        let validators =
            self.file.imports.iter().filter(|path| path.ends_with("validate/validate.proto"));
        rules.extend(validators.map(|path| format!("the options of {path:.200}")));
        rules
    }

    /// Also returns the message's full name.
    pub(crate) fn decode(
        &self,
        message: &[u32],
        payload: &[u8],
        preferred: &[String],
    ) -> Result<(Value, String), PayloadError> {
        let message = indexes::find_for_decoding(&self.tables, message, payload, preferred)?;
        Ok((decode::decode(&self.tables, message, payload)?, self.tables.name(message)))
    }

    pub(crate) fn describe(&self) -> Description {
        describe::describe(&self.tables)
    }

    pub(crate) fn root_type(
        &self,
        message: &[u32],
        payload: &[u8],
    ) -> Result<TypeId, PayloadError> {
        indexes::find_for_decoding(&self.tables, message, payload, &[]).map(TypeId)
    }

    pub(crate) fn visit(
        &self,
        message: &[u32],
        payload: &[u8],
        visitor: &mut impl Visitor,
    ) -> Result<(), PayloadError> {
        decode::visit(&self.tables, self.root_type(message, payload)?.0, payload, visitor)
    }

    pub(crate) fn is_decoded_form(&self, message: &[u32], value: &Json) -> bool {
        let decoded = indexes::find(&self.tables, message).and_then(|id| {
            decode::decode(&self.tables, id, &encode::encode(&self.tables, id, value)?)
        });
        decoded.is_ok_and(|decoded| decoded.to_json() == *value)
    }

    pub(crate) fn encode(&self, message: &[u32], value: &Json) -> Result<Vec<u8>, PayloadError> {
        encode::encode(&self.tables, indexes::find(&self.tables, message)?, value)
    }

    pub(crate) fn example(&self, message: &[u32]) -> Json {
        indexes::find(&self.tables, message)
            .map_or(Json::Null, |message| example::example(&self.tables, message))
    }
}

struct Source {
    file: ast::File,
    is_descriptor: bool,
}

/// As in `protoc`, only LF ends a comment. In a file with CR line endings, a comment hides all that follows.
fn check_line_endings(text: &str, file: &ast::File) -> Result<(), SchemaError> {
    if text.split("\r\n").any(|line| line.contains('\r'))
        && let Ok(intended) = parse::parse(&text.replace('\r', "\n"), Dialect::Protoc)
        && print::print(&intended)? != print::print(file)?
    {
        return Err(SchemaError::invalid(
            "a line ends in CR, which does not end a // comment: use LF or CRLF line endings",
        ));
    }
    Ok(())
}

fn read_file(text: &str, dialect: Dialect) -> Result<Source, SchemaError> {
    let bytes = match parse::parse(text, dialect) {
        Ok(file) => return Ok(Source { file, is_descriptor: false }),
        Err(error) => scalar::decode_base64(text.trim()).ok_or(error)?,
    };
    // Parsing the printed text ensures that the schema behaves the same once it has been stored.
    let file = parse::parse(&print::print(&descriptor::read(&bytes, dialect)?)?, dialect)?;
    Ok(Source { file, is_descriptor: true })
}
