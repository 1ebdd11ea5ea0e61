//! Makes `../src/etcd/message.rs` from `etcd.proto`. Run it after each change of that file:
//! `cargo run --example generate` in this folder. Its test fails if that was forgotten.
//!
//! The messages are read and written in two forms. For protocol buffers, the types have the numbers of their
//! fields. For JSON, they get attributes of serde here, which depend only on the types of the fields.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::{Path, PathBuf};

use prost_build::{Config, Module};
use protox::prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use protox::prost_reflect::prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};

/// Fields that JSON always has. Clients need the revision to begin a watch, even that of a store without
/// changes.
const ALWAYS_WRITTEN: [&str; 3] =
    [".etcd.ResponseHeader.revision", ".etcd.HashResponse.hash", ".etcd.HashKVResponse.hash"];
/// Module with the forms of single fields.
const JSON: &str = "crate::etcd::json";

fn main() -> Result<(), Box<dyn Error>> {
    std::fs::write(target(), generate()?)?;
    Ok(())
}

fn target() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../src/etcd/message.rs")
}

/// Returns the source text of the messages.
fn generate() -> Result<String, Box<dyn Error>> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = protox::compile(["etcd.proto"], [folder])?;
    let file = files.file.into_iter().next().ok_or("the description has no messages")?;
    let mut config = Config::new();
    config.bytes(["."]);
    let (read, written) = (reachable(&file, &["Request", "Empty"]), reachable(&file, &["Response", "Done"]));
    for message in &file.message_type {
        let path = format!(".etcd.{}", message.name());
        let (is_read, is_written) = (read.contains(&path), written.contains(&path));
        if is_read {
            config.message_attribute(&path, "#[derive(serde::Deserialize)]\n#[serde(default)]");
        }
        if is_written {
            config.message_attribute(&path, "#[derive(serde::Serialize)]");
        }
        for field in &message.field {
            let path = format!("{path}.{}", field.name());
            let mut options: Vec<String> = name(field, is_read).into_iter().collect();
            options.extend(is_read.then(|| format!("deserialize_with = \"{JSON}::{}\"", reader(field))));
            if is_written {
                options.extend(writer(field).map(|writer| format!("serialize_with = \"{JSON}::{writer}\"")));
                let is_optional = !ALWAYS_WRITTEN.contains(&path.as_str());
                options.extend(is_optional.then(|| format!("skip_serializing_if = \"{JSON}::is_default\"")));
            }
            if !options.is_empty() {
                config.field_attribute(&path, format!("#[serde({})]", options.join(", ")));
            }
        }
    }
    let modules = config.generate(vec![(Module::from_protobuf_package_name("etcd"), file)])?;
    Ok(modules.into_values().collect())
}

/// Returns the messages whose names have one of the ends, with all that they contain.
fn reachable(file: &FileDescriptorProto, ends: &[&str]) -> BTreeSet<String> {
    let is_first = |message: &&DescriptorProto| ends.iter().any(|end| message.name().ends_with(end));
    let mut open: Vec<&DescriptorProto> = file.message_type.iter().filter(is_first).collect();
    let mut found = BTreeSet::new();
    while let Some(message) = open.pop() {
        if found.insert(format!(".etcd.{}", message.name())) {
            let is_part = |part: &&DescriptorProto| {
                let part = format!(".etcd.{}", part.name());
                message.field.iter().any(|field| field.type_name() == part)
            };
            open.extend(file.message_type.iter().filter(is_part));
        }
    }
    found
}

/// Returns how a field is called in JSON, if not as in Rust. Requests may also use camel case.
fn name(field: &FieldDescriptorProto, is_read: bool) -> Option<String> {
    let mut words = field.name().split('_');
    let first = words.next().unwrap_or_default().to_owned();
    let camel_case = words.fold(first, |name, word| name + &word[..1].to_uppercase() + &word[1..]);
    if field.json_name() != camel_case {
        // The description says so.
        return Some(format!("rename = \"{}\"", field.json_name()));
    }
    if field.name().contains(char::is_uppercase) {
        return Some(format!("rename = \"{}\"", field.name()));
    }
    (is_read && field.name() != camel_case).then(|| format!("alias = \"{camel_case}\""))
}

/// Returns the function that reads a field.
fn reader(field: &FieldDescriptorProto) -> String {
    match (field.r#type(), field.label()) {
        (Type::Int64 | Type::Uint64, _) => "int".to_owned(),
        (Type::Bytes, _) => "bytes".to_owned(),
        (Type::Enum, Label::Repeated) => format!("choices::<_, {}>", enumeration(field)),
        (Type::Enum, _) => format!("choice::<_, {}>", enumeration(field)),
        _ => "nullable".to_owned(),
    }
}

/// Returns the function that writes a field, if it needs one.
fn writer(field: &FieldDescriptorProto) -> Option<String> {
    match (field.r#type(), field.label()) {
        (Type::Int64 | Type::Uint64, _) => Some("text".to_owned()),
        (Type::Bytes, Label::Repeated) => Some("each_in_base64".to_owned()),
        (Type::Bytes, _) => Some("base64".to_owned()),
        (Type::Enum, _) => Some(format!("name::<_, {}>", enumeration(field))),
        _ => None,
    }
}

/// Returns the Rust type of an enumeration, which is part of the message that has the field.
fn enumeration(field: &FieldDescriptorProto) -> String {
    let mut names = field.type_name().rsplit('.');
    let (name, message) = (names.next().unwrap_or_default(), names.next().unwrap_or_default());
    let mut module = String::new();
    for (index, letter) in message.chars().enumerate() {
        if letter.is_uppercase() && index > 0 {
            module.push('_');
        }
        module.extend(letter.to_lowercase());
    }
    format!("{module}::{name}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_messages_are_those_of_the_description() {
        let present = std::fs::read_to_string(target()).unwrap();
        let command = "cargo run --example generate";
        assert!(present == generate().unwrap(), "run `{command}`, and commit its result");
    }
}
