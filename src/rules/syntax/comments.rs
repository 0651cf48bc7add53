//! The comments of `rule.proto`: the description, default and example of each message and field.
//!
//! The JSON Schema and the hints use these comments. They are parsed on first use, so a node that
//! only reads valid rules does not keep them in memory.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use prost::Message;
use prost_types::FileDescriptorSet;
use tradewind_proto::v1::DESCRIPTORS;

use crate::syntax::descriptor::{FieldDescriptor, FieldKind, MessageType};
use crate::syntax::tree::Tree;

/// The comment above a message or a field.
struct Comment {
    description: String,
    default: Option<Tree>,
    example: Option<Tree>,
}

/// Comments by message name and field position. The position is `None` for the message's own
/// comment.
type Comments = BTreeMap<(String, Option<usize>), Comment>;

static COMMENTS: LazyLock<Comments> = LazyLock::new(read);

/// The description of a message, or of one of its fields.
pub(crate) fn description(
    message: &MessageType,
    field: Option<&FieldDescriptor>,
) -> Option<&'static str> {
    comment(message, field).map(|comment| comment.description.as_str())
}

/// The value that a field has when it is omitted, if its comment states one.
pub(crate) fn field_default(
    message: &MessageType,
    field: &FieldDescriptor,
) -> Option<&'static Tree> {
    comment(message, Some(field))?.default.as_ref()
}

pub(crate) fn message_example(message: &MessageType) -> Option<Tree> {
    comment(message, None)?.example.clone()
}

/// An example value for a field: the field's own example, or else an example of its type.
pub(crate) fn field_example(message: &MessageType, field: &FieldDescriptor) -> Option<Tree> {
    if let Some(example) = comment(message, Some(field)).and_then(|it| it.example.as_ref()) {
        return Some(example.clone());
    }

    let one = match field.kind {
        FieldKind::Flag => Tree::Flag(true),
        _ => message_example(field.message()?)?,
    };
    Some(if field.repeated { Tree::List(vec![one]) } else { one })
}

fn comment(message: &MessageType, field: Option<&FieldDescriptor>) -> Option<&'static Comment> {
    COMMENTS.get(&(message.name.clone(), field.map(|field| field.position)))
}

fn read() -> Comments {
    // These are the field numbers of `FileDescriptorProto.message_type` and
    // `DescriptorProto.field`.
    const MESSAGE: i32 = 4;
    const FIELD: i32 = 2;

    let mut comments = Comments::new();
    let files = FileDescriptorSet::decode(DESCRIPTORS).unwrap_or_default().file;
    for file in files.iter().filter(|file| file.name().ends_with("/rule.proto")) {
        for location in file.source_code_info.iter().flat_map(|info| &info.location) {
            let (message, field) = match location.path[..] {
                [MESSAGE, message] => (message, None),
                [MESSAGE, message, FIELD, field] => (message, usize::try_from(field).ok()),
                _ => continue,
            };

            let message = usize::try_from(message).ok().and_then(|at| file.message_type.get(at));
            if let (Some(message), Some(text)) = (message, &location.leading_comments) {
                comments.insert((message.name().to_owned(), field), Comment::parse(text));
            }
        }
    }

    comments
}

impl Comment {
    fn parse(text: &str) -> Comment {
        let (text, example) = split_value(text, "\n Example: ");
        let (text, default) = split_value(text, "\n Default: ");

        let lines: Vec<&str> = text.lines().map(str::trim).collect();
        let paragraphs =
            Vec::from_iter(lines.split(|line| line.is_empty()).map(|lines| lines.join(" ")));

        Comment { description: paragraphs.join("\n\n"), default, example }
    }
}

/// Splits a comment into the text before a label and the YAML value after it.
fn split_value<'t>(text: &'t str, label: &str) -> (&'t str, Option<Tree>) {
    match text.split_once(label) {
        Some((before, value)) => (before, serde_saphyr::from_str(value.trim()).ok()),
        None => (text, None),
    }
}
