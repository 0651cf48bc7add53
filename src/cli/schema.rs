//! `tradewind schema`: prints the JSON Schema of rule files, for editors.

use crate::console::failure::Failure;
use crate::console::output::{self, Format};
use crate::wire::rules::json_schema::json_schema;

/// Prints the schema to standard output.
pub(super) fn print() -> Result<(), Failure> {
    output::print(Format::Json, &json_schema(), String::new)
}
