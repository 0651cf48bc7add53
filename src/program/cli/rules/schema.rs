//! `tradewind schema`: prints the JSON Schema of rule files, for editors.

use tradewind_rules::wire::json_schema::json_schema;

use crate::console::failure::CommandFailure;
use crate::console::output::{self, Format};

pub(crate) fn print() -> Result<(), CommandFailure> {
    output::print(Format::Json, &json_schema(), String::new)
}
