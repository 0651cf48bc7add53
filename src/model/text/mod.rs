//! Small conversions of the text that people write and read.

pub mod file_text;
pub mod invisible;
pub mod plural;
pub mod suggested_command;
